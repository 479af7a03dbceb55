//! Malformed requests in every version of every API. They need only one node, but too many
//! connections for `cargo test`.

use crate::support::raw::{Raw, api_versions, assert_still_serves, request};
use crate::support::{Node, Scratch};

/// Returns every advertised API key with its lowest and highest version.
fn advertised(broker: &Node) -> Vec<(i16, i16, i16)> {
    let mut client = Raw::connect(broker.address());
    client.send_frame(&api_versions(1));
    let response = client.frame().expect("versions");
    let int16 = |at: usize| i16::from_be_bytes([response[at], response[at + 1]]);
    assert_eq!(int16(4), 0, "error code");
    (10..response.len())
        .step_by(6)
        .map(|at| (int16(at), int16(at + 2), int16(at + 4)))
        .collect()
}

#[test]
fn array_lengths_without_elements_are_rejected_in_every_api() {
    let scratch = Scratch::new("counts");
    let mut broker = Node::dev(scratch.path()).start();
    let before = broker.memory_kib();
    for (key, min, max) in advertised(&broker) {
        for version in min..=max {
            for flood in [
                &[0x7f, 0xff, 0xff, 0xff][..],
                &[0xff; 64],
                &[0x00; 3],
                &[0x80; 5],
            ] {
                for prefix in 0..24 {
                    let mut body = vec![0; prefix];
                    body.extend(flood);
                    let mut client = Raw::connect(broker.address());
                    client.send_frame(&request(key, version, 1, &body));
                    client.finish();
                    // The broker may either close the connection or return an error.
                    let _closed_or_error = client.frame();
                }
            }
        }
    }
    assert_still_serves(&mut broker);
    let after = broker.memory_kib();
    assert!(
        after < before + 64 * 1024,
        "memory went from {before} KiB to {after} KiB"
    );
}

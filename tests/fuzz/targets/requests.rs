//! Fuzzes request frames. No parser may panic, and a decoded request must survive a round trip.

#![no_main]

#[path = "../../../net/wire/tests/wire/served.rs"]
mod served;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use served::Served;
use wire::api::ApiKey;
use wire::header::RequestHeader;
use wire::messages::{fetch, produce};

thread_local! {
    static REQUESTS: Vec<Served> = served::all()
        .into_iter()
        .filter(|message| message.name.ends_with("Request"))
        .collect();
}

fuzz_target!(|frame: &[u8]| {
    let Ok((header, body)) = RequestHeader::parse(&Bytes::copy_from_slice(frame)) else {
        return;
    };
    let version = header.version;
    let read = REQUESTS.with(|requests| {
        let request = requests
            .iter()
            .find(|request| request.api.key == header.key);
        let request = request.expect("every API has a request");
        let decoded = (request.decode)(&body, version);
        if let Ok(decoded) = &decoded {
            let written = decoded
                .encoded
                .clone()
                .expect("a decoded request can be encoded");
            let again =
                (request.decode)(&written, version).expect("an encoded request can be decoded");
            assert_eq!(again.debug, decoded.debug);
        }
        decoded.is_ok()
    });
    match header.key {
        ApiKey::Produce => {
            let view = produce::RequestView::parse(body, version);
            assert!(
                view.is_ok() || !read,
                "the view rejected a request that decodes"
            );
            for topic in view.iter().flat_map(produce::RequestView::topics) {
                topic.partitions.for_each(drop);
            }
        }
        ApiKey::Fetch => {
            let view = fetch::RequestView::parse(body, version);
            assert!(
                view.is_ok() || !read,
                "the view rejected a request that decodes"
            );
            if let Ok(view) = &view {
                view.topics()
                    .for_each(|topic| topic.partitions.for_each(drop));
                view.forgotten()
                    .for_each(|topic| topic.partitions.for_each(drop));
            }
        }
        _ => {}
    }
});

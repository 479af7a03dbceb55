//! A producer that spreads its requests over many connections to get around its quota.

use std::time::Duration;

use runtime::sim::Crash;
use types::NodeId;
use wire::messages::{alter_client_quotas as alter, produce};
use wire::primitive::Float64;

use super::{Run, TOPIC, plain_produce};
use crate::checkers::Checked;
use crate::harness::driver::Driver as _;
use crate::harness::link::Link;

/// In bytes per second. A request has 92 bytes.
const RATE: u32 = 200;

/// The most records that 1.3 times the rate allows in 30 seconds.
const RECORDS_MAX: i64 = 84;

const CONNECTIONS: i64 = 50;
const REQUESTS: i64 = 4;

impl Run {
    fn with_quota(seed: u64) -> Checked<Self> {
        let run = Self::with_seed(seed, 3, &[1, 2, 3])?;
        run.create(TOPIC, &[1, 2, 3])?;
        let entry = alter::Entry {
            entity: vec![alter::EntityPart {
                entity_type: "client-id".to_owned(),
                entity_name: None,
            }],
            ops: vec![alter::Change {
                key: "producer_byte_rate".to_owned(),
                value: Float64(RATE.into()),
                remove: false,
            }],
        };
        let request = alter::Request {
            entries: vec![entry],
            validate_only: false,
        };
        assert_eq!(run.call(1, &request).entries[0].error_code, 0);
        run.heal()?;
        Ok(run)
    }

    /// Sends all requests at once, on connections of their own.
    fn flood(&self, acks: i16) -> Vec<Link> {
        let (context, mut request) = (&self.cluster.context, plain_produce());
        request.acks = acks;
        let mut links: Vec<Link> = (0..CONNECTIONS).map(|_| self.dial(1)).collect();
        self.simulation().block_on(async {
            for link in &mut links {
                for _ in 0..REQUESTS {
                    let sent = match acks {
                        0 => link.send_without_response(context, &request).await,
                        _ => link.send(context, &request).await,
                    };
                    sent.unwrap();
                }
            }
        });
        links
    }

    fn stored_after(&self, seconds: u64) -> i64 {
        self.simulation().run_for(Duration::from_secs(seconds));
        self.replica(1).unwrap().log().positions().end.get()
    }
}

#[test]
fn records_without_acknowledgement_keep_to_the_quota_and_all_arrive() -> Checked {
    for seed in 0..3 {
        let run = Run::with_quota(seed)?;
        for link in run.flood(0) {
            let (_, _reader, writer) = link.into_parts();
            run.simulation().block_on(writer.close()).unwrap();
        }
        let stored = run.stored_after(30);
        assert!(
            (RECORDS_MAX / 2..=RECORDS_MAX).contains(&stored),
            "{stored}"
        );
        assert_eq!(run.stored_after(150), CONNECTIONS * REQUESTS);
    }
    Ok(())
}

#[test]
fn only_acknowledged_records_are_stored_while_connections_give_up() -> Checked {
    for seed in 0..3 {
        let run = Run::with_quota(seed)?;
        let links = run.flood(-1);
        run.cluster.crash(NodeId(3), Crash::Process);
        assert!(run.stored_after(30) <= RECORDS_MAX);
        let stored = run.stored_after(150);
        let responses = links.into_iter().map(|mut link| {
            let mut receive = || {
                let receive = link.receive::<produce::Request>(&run.cluster.context);
                run.simulation().block_on(receive).is_ok()
            };
            (0..REQUESTS).take_while(|_| receive()).count()
        });
        assert_eq!(i64::try_from(responses.sum::<usize>()), Ok(stored));
    }
    Ok(())
}

#[test]
fn the_requests_of_a_client_that_has_gone_are_not_executed() -> Checked {
    for seed in 0..3 {
        let run = Run::with_quota(seed)?;
        let links = run.flood(-1);
        let stored = run.stored_after(5);
        drop(links);
        // One request may pass while the end of its connection is on the way.
        assert!((stored..=stored + 1).contains(&run.stored_after(60)));
    }
    Ok(())
}

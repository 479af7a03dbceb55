//! An idempotent producer.

use std::time::Duration;

use bytes::Bytes;
use record::{Batch, BatchBuilder, Compression, NewRecord, Producer};
use storage::{AppendContext, AppendError, Duplicate, FirstSequence, Log};
use types::limits::PRODUCER_BATCHES_MAX;
use types::{ProducerEpoch, ProducerId, Sequence};

use super::hand::{Hand, append};
use super::model::Stored;

/// Acts as an idempotent producer that retries its last batches and then sends new ones. A log must
/// recognize the last five batches as duplicates, even after a truncation.
pub(super) async fn produce(mut hand: Hand) {
    while !hand.is_over() {
        hand.pause(Duration::from_millis(3)).await;
        // Reserve the log, so that it is not truncated in the meantime.
        let Some((number, log)) = hand.take() else {
            continue;
        };
        let last: Vec<(Stored, Bytes)> = hand.ledger.with(number, |model| {
            let newest_first = model.idempotent().iter().rev();
            newest_first.take(PRODUCER_BATCHES_MAX).cloned().collect()
        });
        let start = log.positions().start;
        for (stored, bytes) in last.iter().filter(|(stored, _)| stored.first >= start) {
            let Some(judged) = send_again(&log, stored, bytes).await else {
                return;
            };
            hand.ledger.judge(number, judged);
        }
        for _ in 0..hand.rng.between(1, 8) {
            let sequence = hand.ledger.with(number, |model| model.idempotent().len());
            let bytes = batch(sequence, hand.rng.between(0, u64::from(u32::MAX)));
            let Some(stored) = append(&hand.ledger, number, &log, &bytes).await else {
                return;
            };
            hand.ledger
                .with(number, |model| model.idempotent().push((stored, bytes)));
        }
        hand.give_back(number);
    }
}

/// Retries a batch and checks the result. Returns `None` if the log no longer accepts appends.
async fn send_again(log: &Log, stored: &Stored, bytes: &Bytes) -> Option<Result<(), String>> {
    let batch = record::check_stored(Batch::parse(bytes).ok()?).ok()?;
    loop {
        let context = AppendContext {
            now: runtime::wall_clock(),
            leader_epoch: log.latest_epoch(),
            first_sequence: FirstSequence::Any,
        };
        return match log.append(&batch, context) {
            Err(AppendError::Busy) => {
                log.until_writable().await.ok()?;
                continue;
            }
            Err(AppendError::Offline(_) | AppendError::Full) => None,
            Ok(it) if it.duplicate == Duplicate::Yes && it.first == stored.first => Some(Ok(())),
            other => Some(Err(format!(
                "responds to a retry of {stored:?} with {other:?}"
            ))),
        };
    }
}

fn batch(sequence: usize, value: u64) -> Bytes {
    let sequence = i32::try_from(sequence).ok().and_then(Sequence::new);
    let producer = Producer {
        id: ProducerId(1),
        epoch: ProducerEpoch(0),
        base_sequence: sequence.expect("a life is short"),
    };
    let mut builder = BatchBuilder::new(Compression::None).with_producer(producer);
    let record = NewRecord {
        timestamp: runtime::wall_clock(),
        key: None,
        value: Some(&value.to_le_bytes()),
        headers: &[],
    };
    builder.push(&record).expect("a record fits a batch");
    builder.build().expect("a batch of one record can be built")
}

//! Sets the start offsets of a share group in the source, and checks those in the target.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::{self, PartitionKey};
use mirror::Side;
use wire::messages::alter_share_group_offsets as alter;

use super::ledger::OFFSETS;
use super::plan::PLAIN;
use super::run::Run;
use crate::checkers::{Checked, fail};
use crate::harness::caller::Route;
use crate::harness::driver::Driver;

pub(super) const QUEUE: &str = "queue";

const RETRY_PAUSE: Duration = Duration::from_millis(50);

type Starts = BTreeMap<PartitionKey, i64>;

impl Run {
    /// Lets [`QUEUE`] finish every job that the source has now.
    pub(super) fn finish_queue(&mut self) -> Checked {
        self.heal(Side::Source)?;
        let leaders = self.leaders(Side::Source);
        let mut partitions = Vec::new();
        for key in self.state.source.partitions() {
            let bounds = (self.state.source.log(&key)).and_then(|it| leaders.get(&it));
            partitions.extend(
                bounds
                    .filter(|_| key.0 == PLAIN)
                    .map(|it| alter::Partition {
                        partition_index: key.1,
                        start_offset: it.high_watermark,
                    }),
            );
        }
        let request = alter::Request {
            group_id: QUEUE.to_owned(),
            topics: vec![alter::Topic {
                topic_name: PLAIN.to_owned(),
                partitions,
                ..Default::default()
            }],
        };
        let succeeds = |it: &alter::Response| {
            let mut partitions = it.responses.iter().flat_map(|it| &it.partitions);
            it.error_code == 0 && partitions.all(|it| it.error_code == 0)
        };
        let mut caller = self.caller(Side::Source);
        self.finish("a reset of a share group", async {
            let route = || Route::Group(QUEUE.to_owned());
            while (caller
                .call_route(route(), (&request, i16::MAX), succeeds)
                .await)
                .is_none()
            {
                runtime::sleep(RETRY_PAUSE).await;
            }
        })
    }

    pub(super) fn starts(&mut self, side: Side, group: &str) -> Checked<Starts> {
        let request = admin::describe_share_offsets(group);
        let mut caller = self.caller(side);
        self.finish("reading start offsets", async {
            loop {
                let route = Route::Group(group.to_owned());
                let response = caller.call_route(route, (&request, i16::MAX), |it| {
                    it.groups.iter().all(|it| it.error_code == 0)
                });
                if let Some(Ok(all)) = response.await.map(admin::share_offsets) {
                    let all = all.into_iter();
                    let start = |(key, it): (_, Result<admin::GroupOffset, _>)| {
                        Some((key, it.ok()?.start.get()))
                    };
                    return all.filter_map(start).collect();
                }
                runtime::sleep(RETRY_PAUSE).await;
            }
        })
    }

    /// Waits until the target has a start offset of a group in a partition.
    pub(super) fn await_start(&mut self, group: &str, key: &PartitionKey) -> Checked {
        let deadline = self.simulation().now().after(Self::PATIENCE);
        while !self.starts(Side::Target, group)?.contains_key(key) {
            if self.simulation().now() > deadline {
                return fail(
                    OFFSETS,
                    format!("share group {group} never starts in {key:?}"),
                );
            }
            self.wait(100, 400)?;
        }
        self.check_no_job_skipped(group)
    }

    /// Checks that a group whose start offsets never fall is not further in the target.
    pub(super) fn check_no_job_skipped(&mut self, group: &str) -> Checked {
        let copied = self.starts(Side::Target, group)?;
        let source = self.starts(Side::Source, group)?;
        let is_ahead =
            |(key, start): &(&PartitionKey, &i64)| **start > *source.get(*key).unwrap_or(&0);
        match copied.iter().find(is_ahead) {
            Some(ahead) => fail(
                OFFSETS,
                format!("share group {group} is at {ahead:?}, not {source:?}"),
            ),
            None => Ok(()),
        }
    }

    /// Checks that [`QUEUE`] continues after a planned promotion where it has stopped.
    pub(super) fn check_queue_moved(&mut self) -> Checked {
        let copied = self.starts(Side::Target, QUEUE)?;
        let source = self.starts(Side::Source, QUEUE)?;
        if copied == source {
            return Ok(());
        }
        fail(
            OFFSETS,
            format!("the share group has moved from {source:?} to {copied:?}"),
        )
    }
}

//! The script of a node run. A run consists of epochs, each of which lasts from the start of a
//! process to its end.

use std::time::Duration;

use crate::harness::clients::tenant::TenantPlan;
use crate::harness::fault::{Class, Fault};
use crate::harness::selection::{Exclusion, Faults};
use crate::history::Durability;
use crate::rng::Rng;

/// An epoch ends with a fault of [`Class::Exit`], and may have one of the others before.
pub(crate) const FAULTS: Faults<()> = Faults {
    weights: &[
        (Fault::PowerFailure, 45),
        (Fault::Kill, 20),
        (Fault::Stop, 20),
        (Fault::InterruptedStop, 10),
        (Fault::SlowDisk, 30),
        (Fault::DiskError, 20),
        (Fault::FailingDisk, 30),
        (Fault::FullDisk, 10),
        (Fault::FlakyNetwork, 30),
        (Fault::FewDescriptors, 20),
    ],
    exclusions: &[Exclusion {
        faults: Fault::needs_peer,
        when: None,
        reason: "The fault needs a second node.",
    }],
};

/// The script for one process.
#[derive(Clone, Debug)]
pub(super) struct Epoch {
    pub(super) shards: u16,
    pub(super) length: Duration,
    pub(super) fault: Option<Fault>,
    /// The time after which the fault begins.
    pub(super) onset: Duration,
    /// The time from then on after which all connections are reset, if any.
    pub(super) reset_after: Option<Duration>,
    pub(super) ending: Fault,
}

pub(super) fn epochs(rng: &mut Rng) -> Vec<Epoch> {
    let count = rng.between(2, 6);
    (0..count).map(|_| epoch(&mut rng.fork())).collect()
}

fn epoch(rng: &mut Rng) -> Epoch {
    let length_us = match rng.between(1, 10) {
        // Short enough to crash during startup.
        1..=2 => rng.between(0, 30_000),
        3..=8 => rng.between(20_000, 300_000),
        _ => rng.between(300_000, 900_000),
    };
    let fault = FAULTS.draw(&(), rng, |it| it.class() != Class::Exit);
    // These are present from the start, so that they also hit the recovery.
    let is_early = fault.class() == Class::Disk || fault == Fault::FlakyNetwork;
    let onset_us = rng.between(0, if is_early { 0 } else { length_us });
    let reset_after = Duration::from_micros(rng.between(0, length_us - onset_us));
    Epoch {
        shards: shards(rng),
        length: Duration::from_micros(length_us),
        fault: rng.percent(75).then_some(fault),
        onset: Duration::from_micros(onset_us),
        reset_after: rng.percent(30).then_some(reset_after),
        ending: FAULTS.draw(&(), rng, |it| it.class() == Class::Exit),
    }
}

/// Draws the number of shards for a process.
pub(super) fn shards(rng: &mut Rng) -> u16 {
    rng.pick(&[1, 1, 2, 2, 3, 4])
}

pub(super) fn tenants(rng: &mut Rng) -> Vec<TenantPlan> {
    let count = rng.between(1, 3);
    let mut tenants = Vec::new();
    for number in 0..count {
        let durability = match rng.between(1, 8) {
            1 => Durability::Os,
            _ => Durability::Group,
        };
        let is_lasting = number == 0 || rng.percent(40);
        tenants.push(TenantPlan {
            name: format!("topic-{number}"),
            partitions: rng.pick(&[1, 1, 2, 3, 6]),
            producers: rng.between(1, 2),
            consumers: rng.between(0, 2),
            groups: rng.pick(&[0, 1, 1, 2]),
            topic_lifetime_ms: (!is_lasting).then(|| rng.between(5, 400)),
            durability,
        });
    }
    tenants
}

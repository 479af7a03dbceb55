//! Decides at startup whether a recovered replica may stay in the ISR and the eligible leader
//! replicas (ELR).

use types::{BrokerEpoch, Offset};

use crate::model::Durability;
use crate::mutants::{self, Mutant};

/// The way in which the previous process on a data directory ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// A clean shutdown with all data synced. The marker file holds the broker epoch of that
    /// process. It is removed before the node registers or writes to a log, so it cannot survive a
    /// later process.
    Clean(BrokerEpoch),
    /// A process crash or a power failure. Unsynced writes survive only if the machine has not
    /// rebooted.
    Unclean { is_same_boot: bool },
}

/// The state of one replica after log recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovered {
    pub log_end: Offset,
    /// The high watermark stored with the log.
    pub high_watermark: Offset,
    /// Whether some records are unreadable.
    pub is_damaged: bool,
    pub durability: Durability,
    /// Whether an earlier start detected a loss that the controller has not acknowledged yet.
    pub has_unreported_loss: bool,
}

/// The reason why a replica may have lost records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    #[error("the log is missing")]
    Missing,
    #[error("the log is damaged")]
    Damaged,
    #[error("the log ends at {log_end}, below its high watermark {high_watermark}")]
    Short {
        log_end: Offset,
        high_watermark: Offset,
    },
    #[error("a power failure may have lost unsynced records")]
    PowerFailure,
    #[error(
        "the data directory is an older copy: its clean shutdown marker has broker epoch {}, not {}",
        copied.0,
        replaced.0
    )]
    OldCopy {
        copied: BrokerEpoch,
        replaced: BrokerEpoch,
    },
    #[error("an earlier start found a loss that was not reported yet")]
    Unreported,
}

/// Checks a replica for data loss before its node registers. `recovered` is `None` if the metadata
/// assigns the replica to this node but its log is missing. `replaced` is the broker epoch that the
/// registration supersedes.
///
/// On a [`Loss`], the controller removes the replica from the ISR and the ELR, even if it is the
/// last member. Otherwise it could be elected, and the other replicas would truncate their logs to
/// match it.
///
/// The caller must durably record a loss before writing anything else, and report it in every
/// registration until one is acknowledged. A node that crashes in between would otherwise find a
/// log that looks intact.
pub fn check_recovered_log(
    shutdown: Shutdown,
    replaced: BrokerEpoch,
    recovered: Option<&Recovered>,
) -> Result<(), Loss> {
    let found = recovered.ok_or(Loss::Missing)?;
    if found.is_damaged {
        return Err(Loss::Damaged);
    }
    let lost_power = shutdown
        == Shutdown::Unclean {
            is_same_boot: false,
        };
    if lost_power
        && found.durability == Durability::Written
        && !mutants::is_on(Mutant::PowerFailureIgnored)
    {
        return Err(Loss::PowerFailure);
    }
    let (log_end, high_watermark) = (found.log_end, found.high_watermark);
    if log_end < high_watermark && !mutants::is_on(Mutant::ShortLogKeepsPlace) {
        return Err(Loss::Short {
            log_end,
            high_watermark,
        });
    }
    if found.has_unreported_loss && !mutants::is_on(Mutant::LossForgotten) {
        return Err(Loss::Unreported);
    }
    match shutdown {
        Shutdown::Clean(copied) if copied != replaced => Err(Loss::OldCopy { copied, replaced }),
        Shutdown::Clean(_) | Shutdown::Unclean { .. } => Ok(()),
    }
}

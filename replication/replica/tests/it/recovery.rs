//! The check for data loss at startup.

use replica::{BrokerEpoch, Durability, Loss, Recovered, Shutdown, check_recovered_log};

use crate::support::offset;

const KILLED: Shutdown = Shutdown::Unclean { is_same_boot: true };
const LOST_POWER: Shutdown = Shutdown::Unclean {
    is_same_boot: false,
};
const REPLACED: BrokerEpoch = BrokerEpoch(7);

/// Returns an intact log.
fn recovered(durability: Durability) -> Recovered {
    Recovered {
        log_end: offset(100),
        high_watermark: offset(100),
        is_damaged: false,
        durability,
        has_unreported_loss: false,
    }
}

#[test]
fn an_intact_log_passes_unless_a_power_failure_hit_unsynced_data() {
    let (synced, written) = (Durability::Synced, Durability::Written);
    let check = |shutdown, durability| {
        check_recovered_log(shutdown, REPLACED, Some(&recovered(durability)))
    };
    let clean = Shutdown::Clean(REPLACED);
    for shutdown in [clean, KILLED, LOST_POWER] {
        assert_eq!(check(shutdown, synced), Ok(()));
    }
    assert_eq!(check(clean, written), Ok(()));
    assert_eq!(check(KILLED, written), Ok(()));
    assert_eq!(check(LOST_POWER, written), Err(Loss::PowerFailure));
}

#[test]
fn missing_damaged_and_short_logs_are_losses() {
    let intact = recovered(Durability::Synced);
    let check =
        |recovered: Option<Recovered>| check_recovered_log(KILLED, REPLACED, recovered.as_ref());
    assert_eq!(check(None), Err(Loss::Missing));
    let is_damaged = true;
    assert_eq!(
        check(Some(Recovered {
            is_damaged,
            ..intact
        })),
        Err(Loss::Damaged)
    );
    let (log_end, high_watermark) = (offset(99), offset(100));
    let short = Loss::Short {
        log_end,
        high_watermark,
    };
    assert_eq!(check(Some(Recovered { log_end, ..intact })), Err(short));
    let has_unreported_loss = true;
    let unreported = Recovered {
        has_unreported_loss,
        ..intact
    };
    assert_eq!(check(Some(unreported)), Err(Loss::Unreported));
}

#[test]
fn a_marker_with_an_older_broker_epoch_reveals_an_old_copy() {
    let intact = recovered(Durability::Synced);
    let copied = BrokerEpoch(5);
    let verdict = check_recovered_log(Shutdown::Clean(copied), REPLACED, Some(&intact));
    let replaced = REPLACED;
    assert_eq!(verdict, Err(Loss::OldCopy { copied, replaced }));
}

//! The check for data loss at startup.

use replica::{BrokerEpoch, Durability, Loss, Recovered, Shutdown, keeps_place};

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
fn a_whole_log_keeps_its_place_and_a_written_one_only_without_a_power_failure() {
    let (synced, written) = (Durability::Synced, Durability::Written);
    let judge =
        |shutdown, durability| keeps_place(shutdown, REPLACED, Some(&recovered(durability)));
    let clean = Shutdown::Clean(REPLACED);
    for shutdown in [clean, KILLED, LOST_POWER] {
        assert_eq!(judge(shutdown, synced), Ok(()));
    }
    assert_eq!(judge(clean, written), Ok(()));
    assert_eq!(judge(KILLED, written), Ok(()));
    assert_eq!(judge(LOST_POWER, written), Err(Loss::PowerFailure));
}

#[test]
fn a_log_that_lost_something_loses_its_place() {
    let whole = recovered(Durability::Synced);
    let judge = |recovered: Option<Recovered>| keeps_place(KILLED, REPLACED, recovered.as_ref());
    assert_eq!(judge(None), Err(Loss::Missing));
    let is_damaged = true;
    assert_eq!(
        judge(Some(Recovered {
            is_damaged,
            ..whole
        })),
        Err(Loss::Damaged)
    );
    let (log_end, high_watermark) = (offset(99), offset(100));
    let short = Loss::Short {
        log_end,
        high_watermark,
    };
    assert_eq!(judge(Some(Recovered { log_end, ..whole })), Err(short));
    let has_unreported_loss = true;
    let unreported = Recovered {
        has_unreported_loss,
        ..whole
    };
    assert_eq!(judge(Some(unreported)), Err(Loss::Unreported));
}

#[test]
fn a_marker_of_an_earlier_registration_shows_an_old_copy() {
    let whole = recovered(Durability::Synced);
    let copied = BrokerEpoch(5);
    let verdict = keeps_place(Shutdown::Clean(copied), REPLACED, Some(&whole));
    let replaced = REPLACED;
    assert_eq!(verdict, Err(Loss::OldCopy { copied, replaced }));
}

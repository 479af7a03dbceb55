//! A model of a fetch that parks while two owners change its partitions. The simulator checks that
//! the broker takes these steps in this order.

#[path = "../../../net/broker/src/partition/signals.rs"]
mod signals;

use std::os::fd::OwnedFd;
use std::sync::Arc;

use signals::{Bell, SharedSlot, Wants};

pub fn a_fetch_sees_every_change() {
    let shared = Arc::new((Bell::default(), <[SharedSlot; 2]>::default()));
    let message = OwnedFd::default();
    for owner in 0..2 {
        let (shared, message) = (Arc::clone(&shared), message.clone());
        loom::thread::spawn(move || {
            let (bell, slots) = &*shared;
            slots[owner].count_change();
            if bell.ring().is_some() {
                message.signal();
            }
        });
    }
    let (bell, slots) = &*shared;
    loop {
        bell.clear();
        if slots.iter().all(|slot| slot.changes() == 1) {
            return;
        }
        if bell.park(Wants::Wakeup) {
            message.wait();
        }
    }
}

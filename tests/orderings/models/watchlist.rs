//! A model of a fetch that parks while two owners change its partitions. The simulator checks that
//! the broker takes these steps in this order.

#[path = "../../../net/broker/src/partition/signals.rs"]
mod signals;

use std::os::fd::OwnedFd;
use std::sync::Arc;

use signals::{Bell, News, SharedSlot, Wants};

/// It looks only at the slots that have news.
pub fn a_fetch_sees_every_change() {
    let news = News::default();
    let shared = Arc::new((Bell::default(), [0, 1].map(|bit| news.slot(bit))));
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
    let mut seen = [0; 2];
    loop {
        bell.clear();
        let bits = news.take();
        for bit in (0..2).filter(|bit| bits >> bit & 1 == 1) {
            seen[bit] = slots[bit].changes();
        }
        if seen == [1, 1] {
            return;
        }
        if bell.park(Wants::Wakeup) {
            message.wait();
        }
    }
}

/// Each owner makes one byte visible, and the fetch needs both.
pub fn a_fetch_gets_its_minimum() {
    let shared = Arc::new((Bell::default(), <[SharedSlot; 2]>::default()));
    let message = OwnedFd::default();
    for owner in 0..2 {
        let (shared, message) = (Arc::clone(&shared), message.clone());
        loom::thread::spawn(move || {
            let (bell, slots) = &*shared;
            slots[owner].count_change();
            let ends_wait = !bell.has_minimum() || bell.supply(slots[owner].take_room(1));
            if ends_wait && bell.ring().is_some() {
                message.signal();
            }
        });
    }
    let (bell, slots) = &*shared;
    loop {
        bell.set_lacking(2);
        for slot in slots {
            slot.set_room(1);
        }
        bell.clear();
        let found = [0, 1].map(|owner| slots[owner].changes());
        if found == [1, 1] {
            return;
        }
        for (slot, size) in slots.iter().zip(found).filter(|it| it.1 > 0) {
            if bell.supply(slot.take_room(size)) {
                bell.ring();
            }
        }
        if bell.park(Wants::Wakeup) {
            message.wait();
        }
    }
}

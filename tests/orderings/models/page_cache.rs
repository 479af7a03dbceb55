//! A model of two threads that fill the page cache while a shard looks for a page to send.

#[path = "../../../engine/runtime/src/uring/filling.rs"]
mod filling;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use filling::Filling;

/// A page of one byte, as the kernel sees it.
#[derive(Default)]
struct Page {
    is_cached: AtomicBool,
    is_read: AtomicBool,
}

pub fn no_page_is_sent_while_it_is_read() {
    let shared = Arc::new((Filling::new(), Page::default()));
    let (first, second) = (Arc::clone(&shared), Arc::clone(&shared));
    // This fill reads the page, which is at position 1, and goes on to the next.
    loom::thread::spawn(move || {
        let (filling, page) = &*first;
        if filling.try_begin(1, 2) {
            page.is_cached.store(true, Release);
            page.is_read.store(true, Relaxed);
            filling.advance(2);
            filling.end();
        }
    });
    // This one covers only what lies before the page.
    loom::thread::spawn(move || {
        if second.0.try_begin(0, 1) {
            second.0.end();
        }
    });
    loom::thread::spawn(move || {
        let (filling, page) = &*shared;
        if page.is_cached.load(Acquire) && !filling.overlaps(1, 1, 1) {
            assert!(page.is_read.load(Relaxed));
        }
    });
}

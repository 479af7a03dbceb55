//! Checks the product's lock-free code with loom, which tries the interleavings and stale reads
//! that the memory model allows and x86 hides.
//!
//! ```text
//!   orderings                      runs every model, and checks that every weakening is caught
//!   orderings MODEL                runs one model
//!   orderings MODEL INDEX LINE     runs it with that row of `WEAKENINGS` applied to a line
//! ```

#![allow(
    dead_code,
    unused_imports,
    reason = "the models use only part of the product's files"
)]

// The product's files find their imports under these names.
extern crate self as types;
mod stubs;
use stubs::{Monotonic, ShardId, contract, limits, mutants, scheduling};

#[path = "../../../engine/runtime/src/semaphore.rs"]
mod semaphore;
#[path = "../../../engine/runtime/src/waiters.rs"]
mod waiters;

mod journal;
mod page_cache;
mod uring;
mod watchlist;

use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::Ordering::{self, AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{WEAKENED, Weakened};
use std::{env, fs};

/// The default of `LOOM_MAX_PREEMPTIONS`.
const PREEMPTIONS_MAX: usize = 2;

const MODELS: &[(&str, fn())] = &[
    ("calls", uring::every_call_is_answered),
    ("full", uring::a_full_queue_wakes_its_sender),
    ("senders", uring::two_senders_wake_one_shard),
    ("stop", uring::a_stop_fails_only_unanswered_calls),
    ("fetch", watchlist::a_fetch_sees_every_change),
    ("minimum", watchlist::a_fetch_gets_its_minimum),
    ("fill", page_cache::no_page_is_sent_while_it_is_read),
    (
        "offers",
        journal::every_chunk_is_synced_before_it_is_acknowledged,
    ),
    (
        "leftover",
        journal::a_chunk_that_does_not_fit_gets_another_writer,
    ),
    ("hung", journal::a_hung_shard_stops_no_other),
    ("overdue", journal::a_hung_write_gives_up_its_copies),
];

const DOORBELL: &str = "engine/runtime/src/uring/mesh/doorbell.rs";
const END: &str = "engine/runtime/src/uring/mesh/end.rs";
const FILLING: &str = "engine/runtime/src/uring/filling.rs";
const SIGNALS: &str = "net/broker/src/partition/signals.rs";

/// Each model must fail if, on any one line of the file with this text, the operation has the
/// weaker ordering.
const WEAKENINGS: &[(&str, &str, &str, &str, Ordering)] = &[
    ("calls", DOORBELL, "asleep.store(true", "store", Release),
    ("calls", DOORBELL, "asleep.load(", "load", Acquire),
    ("calls", DOORBELL, "word.fetch_or(", "fetch_or", AcqRel),
    ("calls", DOORBELL, "|word| word.load(", "load", Acquire),
    ("senders", DOORBELL, "word.swap(", "swap", Relaxed),
    ("stop", DOORBELL, "gone.store(", "store", Relaxed),
    ("stop", DOORBELL, "gone.load(", "load", Relaxed),
    ("full", END, "fence(", "fence", AcqRel),
    ("fetch", SIGNALS, "swap(CLEAR", "swap", Release),
    ("fetch", SIGNALS, "swap(RUNG", "swap", Acquire),
    ("fetch", SIGNALS, "swap(0, Acquire", "swap", Relaxed),
    ("fetch", SIGNALS, ".fetch_or(", "fetch_or", Relaxed),
    ("fill", FILLING, "exchange(", "compare_exchange", Relaxed),
    ("fill", FILLING, ".store(", "store", Relaxed),
    ("fill", FILLING, ".load(", "load", Relaxed),
];

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let Some((model, weakening)) = arguments.split_first() else {
        return ExitCode::from(u8::from(!check_all()));
    };
    if let [index, line] = weakening {
        let (_, file, _, operation, ordering) = WEAKENINGS[index.parse::<usize>().unwrap()];
        WEAKENED.get_or_init(|| Weakened {
            file,
            line: line.parse().unwrap(),
            operation,
            ordering,
        });
    }
    let (_, model) = MODELS
        .iter()
        .find(|it| it.0 == model)
        .expect("no such model");
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound.get_or_insert(PREEMPTIONS_MAX);
    builder.check(model);
    ExitCode::SUCCESS
}

fn check_all() -> bool {
    let mut is_right = true;
    for (model, _) in MODELS {
        let passed = passes(&[model], Stdio::inherit());
        println!("{model}: {}", if passed { "passes" } else { "FAILS" });
        is_right &= passed;
    }
    for (index, (model, file, text, _, ordering)) in WEAKENINGS.iter().enumerate() {
        let path = format!("{}/../../{file}", env!("CARGO_MANIFEST_DIR"));
        let source = fs::read_to_string(path).unwrap();
        let lines = (1..).zip(source.lines()).filter(|it| it.1.contains(text));
        let lines: Vec<u32> = lines.map(|it| it.0).collect();
        assert!(!lines.is_empty(), "{file} has no `{text}`");
        for line in lines {
            let passed = passes(
                &[model, &index.to_string(), &line.to_string()],
                Stdio::null(),
            );
            let outcome = if passed { "NOT CAUGHT" } else { "caught" };
            println!("{file}:{line} with {ordering:?}: {outcome}");
            is_right &= !passed;
        }
    }
    is_right
}

/// Runs a model in its own process, because loom may abort when one fails.
fn passes(arguments: &[&str], errors: Stdio) -> bool {
    let mut command = Command::new(env::current_exe().unwrap());
    let status = command.args(arguments).stderr(errors).status();
    status.unwrap().success()
}

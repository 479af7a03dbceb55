//! A data directory remembers a power failure until it has been reported.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

use runtime::sim::{Crash, Simulation};
use storage::DataDirs;
use types::NodeId;

/// The way a run of the node ends.
#[derive(Clone, Copy)]
enum End {
    Clean,
    Crash(Crash),
}

/// Opens the directory and returns whether it may have lost power since the previous run.
async fn start(reports: bool, is_clean: bool) -> bool {
    let first = DataDirs::open_first(Path::new("/data"), &[], NodeId(1)).await;
    let mut dirs = DataDirs::open(first.unwrap(), &[]).await.unwrap();
    let has_lost_power = dirs.first().has_lost_power();
    if reports {
        dirs.clear_power_failure().await.unwrap();
        assert!(!dirs.first().has_lost_power());
    }
    if is_clean {
        dirs.close_clean(&[true]).await.unwrap();
    }
    has_lost_power
}

#[test]
fn only_a_power_failure_is_flagged_and_only_until_it_is_reported() {
    let (kill, power) = (End::Crash(Crash::Process), End::Crash(Crash::Power));
    // Each case lists how the previous run ended, whether a power failure is expected, and whether
    // this run reports it.
    let runs = [
        (End::Clean, false, false),
        (kill, false, false),
        (power, true, false),
        (kill, true, false),
        (power, true, true),
        (kill, false, false),
        (power, true, true),
        (End::Clean, false, false),
    ];
    let simulation = Simulation::new(1);
    let node = simulation.spawn_node("node", 1, |_: runtime::Mesh<(), ()>| async {
        start(false, true).await;
    });
    simulation.join(&node);
    let ends = runs.iter().map(|run| run.0).skip(1).chain([kill]);
    for (number, ((before, expected, reports), end)) in runs.into_iter().zip(ends).enumerate() {
        // Losing power after a clean shutdown must not count.
        simulation.crash(
            &node,
            match before {
                End::Clean => Crash::Power,
                End::Crash(crash) => crash,
            },
        );
        let found = Rc::new(Cell::new(None));
        let main = {
            let found = Rc::clone(&found);
            move |_: runtime::Mesh<(), ()>| {
                let found = Rc::clone(&found);
                async move { found.set(Some(start(reports, matches!(end, End::Clean)).await)) }
            }
        };
        simulation.restart(&node, main);
        simulation.join(&node);
        assert_eq!(found.get(), Some(expected), "run {number}");
    }
}

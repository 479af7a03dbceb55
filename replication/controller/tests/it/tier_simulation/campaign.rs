//! Runs the simulation with many seeds, and checks that it detects mutants.

use super::world::{Counts, World, index_of};

type Action = fn(&mut World, usize);

const SEEDS: std::ops::Range<u64> = 0..150;
const STEPS: usize = 1_000;
const HEALING_ROUNDS_MAX: usize = 400;

/// The actions of a healthy cluster, with their weights. The first two need the network.
const WORK: &[(Action, u64)] = &[
    (World::apply, 140),
    (World::fetch, 140),
    (World::take_lead, 60),
    (World::advance, 80),
    (World::change_isr, 30),
    (World::check_claim, 40),
    (World::upload, 80),
    (World::sweep, 40),
    (World::deliver, 160),
    (World::delete_local, 40),
    (World::renew_claim, 10),
];

const FAULTS: &[(Action, u64)] = &[
    (World::produce, 80),
    (World::crash, 8),
    // A restored cluster runs none of the following.
    (World::elect, 6),
    (World::replace_disk, 10),
    (World::trim, 4),
    (World::expire, 8),
    (World::change_topics, 4),
    // Each of the following is left out of some runs, so that acknowledged records are checked.
    (World::elect_unclean, 8),
    (World::recover, 2),
    (World::swap_disk, 4),
    (World::restore_backup, 4),
];

impl World {
    fn run(&mut self) {
        let actions = [WORK, FAULTS].concat();
        let mut choices = Vec::new();
        for (number, &(_, weight)) in actions.iter().enumerate() {
            let is_left_out = number >= WORK.len() + 7 && self.rng.percent(45);
            let factor = if is_left_out {
                0
            } else {
                self.rng.choose(&[1, 2, 2, 4])
            };
            choices.extend((0..weight * factor).map(|_| number));
        }
        let mut isolated = None;
        for _ in 0..STEPS {
            let (number, index) = (self.rng.choose(&choices), self.rng.below(self.nodes.len()));
            if !self.is_sole() && self.rng.percent(2) {
                let leader = self.partition().leader.map(index_of);
                isolated = self.rng.choose(&[None, leader, Some(index)]);
            }
            if self.is_restored && number >= WORK.len() + 2 {
                if self.rng.percent(30) {
                    self.recover(index);
                }
            } else if number >= 2 || isolated != Some(index) {
                self.act(actions[number].0, index);
            }
            if self.rng.once_in(8) {
                self.check();
            }
        }
    }

    fn act(&mut self, action: Action, index: usize) {
        self.clock += 1;
        action(self, index);
    }

    fn heal(&mut self) {
        self.is_healing = true;
        if self.is_restored {
            self.recover(0);
        }
        for _ in 0..HEALING_ROUNDS_MAX {
            for &(action, _) in WORK {
                for index in 0..self.nodes.len() {
                    self.catch_up(index);
                    self.act(action, index);
                    self.drain();
                }
            }
            self.check();
            let leader = index_of(self.partition().leader.unwrap());
            self.catch_up(leader);
            if self.is_settled() {
                return;
            }
            // The operator repeats a deletion that a recovery has undone.
            let (log, to) = (&self.nodes[leader].log, self.truth.deleted_below);
            let (is_short, reached) = (log.end < to, to.min(log.high_watermark));
            self.delete_records(leader, reached);
            if is_short {
                self.produce(leader);
            }
            self.drain();
        }
        panic!("records stay untiered, or garbage stays in the store");
    }

    fn drain(&mut self) {
        while !self.in_flight.is_empty() {
            self.deliver(0);
        }
    }
}

fn run(seed: u64) -> Counts {
    println!("seed {seed}"); // The test harness shows this only if the run fails.
    let mut world = World::new(seed);
    world.run();
    world.heal();
    world.counts
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_an_invariant() {
    let all: Vec<Counts> = SEEDS.map(run).collect();
    let sum = |count: fn(&Counts) -> u64| all.iter().map(count).sum::<u64>();
    let sums = [
        sum(|it| it.objects),
        sum(|it| it.pages),
        sum(|it| it.adoptions),
        sum(|it| it.restarts),
        sum(|it| it.expiries),
    ];
    assert!(sums.iter().all(|&it| it >= 30), "too little: {sums:?}");
}

#[test]
fn a_seed_reproduces_its_run() {
    assert_eq!(run(7), run(7));
}

mod mutants {
    use std::panic;

    use tier::mutants::{Mutant, choose};

    /// Each mutant must be detected within this many runs.
    const SEEDS_MAX: u64 = 2_000;

    /// Random runs rarely or never reach these. The tests of `tier` catch every mutant.
    const DIRECTED_ONLY: &[Mutant] = &[
        Mutant::DeleteLocalWithoutMatch,
        Mutant::SweepDeletesHeadSequence,
        Mutant::LostCommitsSwept,
        Mutant::SuspectLogTrusted,
        Mutant::ClaimMovesInCluster,
        Mutant::EvictionExpires,
    ];

    #[test]
    #[ignore = "it runs many seeds, so it belongs to the gate"]
    fn every_mutant_is_detected() {
        for &mutant in Mutant::ALL.iter().filter(|it| !DIRECTED_ONLY.contains(it)) {
            // The chosen mutant is thread-local, so other tests are not affected.
            choose(Some(mutant));
            let fails = |&seed: &u64| panic::catch_unwind(|| super::run(seed)).is_err();
            let detected = (0..SEEDS_MAX).find(fails);
            choose(None);
            let seed = detected.unwrap_or_else(|| panic!("{mutant:?} was not detected"));
            super::run(seed);
        }
    }
}

//! The network between the leaders and the coordinator, and the faults.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::{
    AppendFailure, Request, RequestId, Response, ShareDelete, ShareOpen, ShareReset, ShareStore,
};
use rng::Rng;
use share::{Opened, Refusal};
use types::Monotonic;

use super::checks::{Checks, Entry};
use super::leader::{ACCEPT, ANY_TYPE, Body, Call, Leader, Replica, WORKERS, offset};
use crate::share_groups::{beat, jobs};
use crate::support::{Harness, group};

const STEP_MS: u64 = 10;
const FAULTY_STEPS: usize = 800;
const HEALING_STEPS_MAX: usize = 3_000;

/// The number of deposed leaders that go on running.
const DEPOSED_MAX: usize = 2;

#[derive(Clone)]
enum Payload {
    Call(Body),
    /// Has the era in which the response was sent.
    Response(usize, Result<Option<Opened>, Refusal>),
}

struct World {
    rng: Rng,
    harness: Harness,
    checks: Checks,
    /// The last is the current one.
    leaders: Vec<Leader>,
    /// Each message has its time of arrival, and the leader and call that it belongs to.
    network: Vec<(Monotonic, (u64, Call), Payload)>,
    requests: BTreeMap<RequestId, (u64, Call)>,
    next_id: u64,
    is_faulty: bool,
    /// Whether the partition is a sole replica with `durability=os`.
    is_sole: bool,
    is_latest: bool,
    /// Each seed has its own rates, in permille, so that rare combinations are common in some.
    rates: Rates,
}

struct Rates {
    work: u64,
    network: u64,
    election: u64,
    loss: u64,
    failover: u64,
    operator: u64,
}

/// Runs a seed, and returns the number of records with a successful acknowledgement.
pub(super) fn run(seed: u64) -> usize {
    let mut rng = Rng::new(seed);
    let mut world = World {
        harness: Harness::new(),
        checks: Checks::default(),
        leaders: vec![Leader::new(0, Replica::default())],
        network: Vec::new(),
        requests: BTreeMap::new(),
        next_id: 1,
        is_faulty: true,
        is_sole: rng.once_in(4),
        is_latest: rng.once_in(2),
        rates: Rates {
            work: rng.choose(&[100, 400, 900]),
            network: rng.choose(&[20, 100, 250]),
            election: rng.choose(&[3, 10, 30]),
            loss: rng.choose(&[0, 0, 500]),
            failover: rng.choose(&[0, 5, 30]),
            operator: rng.choose(&[0, 2, 8]),
        },
        rng,
    };
    world.harness.topics.create("t", 1);
    world.harness.call(beat("m", 0));
    for _ in 0..FAULTY_STEPS {
        world.inject_faults();
        world.step();
    }
    world.heal();
    world.checks.eras.iter().map(|it| it.confirmed.len()).sum()
}

impl World {
    fn now(&self) -> Monotonic {
        self.harness.now().monotonic
    }

    fn replica(&mut self) -> &mut Replica {
        &mut self.leaders.last_mut().unwrap().replica
    }

    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn step(&mut self) {
        self.harness.stall(STEP_MS);
        let now = self.now();
        if !self.is_sole || self.rng.percent(10) {
            let replica = self.replica();
            replica.durable = replica.entries.len();
        }
        for at in 0..self.leaders.len() {
            if let Some((call, body)) = self.leaders[at].poll(now, self.is_latest) {
                self.send((self.leaders[at].id, call), &Payload::Call(body));
            }
            self.work(at);
        }
        let due: Vec<_> = self.network.extract_if(.., |it| it.0 <= now).collect();
        for (_, key, payload) in due {
            self.receive(key, payload);
        }
        while self.rng.percent(50) && !self.harness.appends.is_empty() {
            self.complete_append();
            self.collect_responses();
        }
        self.collect_responses();
    }

    fn work(&mut self, at: usize) {
        let (now, worker) = (self.now(), self.rng.choose(&WORKERS));
        let (leader, checks) = (&mut self.leaders[at], &mut self.checks);
        if !self.is_faulty {
            leader.fetch(now, worker, checks);
            return leader.acknowledge(now, worker, (&mut self.rng, &[ACCEPT]), checks);
        } else if !self.rng.permille(self.rates.work) {
            return;
        }
        match self.rng.below(100) {
            0..55 => leader.fetch(now, worker, checks),
            55..96 => leader.acknowledge(now, worker, (&mut self.rng, ANY_TYPE), checks),
            _ => leader.end_session(now, worker),
        }
    }

    fn send(&mut self, key: (u64, Call), payload: &Payload) {
        let rate = if self.is_faulty {
            self.rates.network
        } else {
            0
        };
        let copies =
            1 + usize::from(self.rng.permille(rate)) - usize::from(self.rng.permille(rate / 2));
        for _ in 0..copies {
            let longest = if self.rng.permille(rate) { 800 } else { 20 };
            let delay = Duration::from_millis(self.rng.between(0, longest));
            (self.network).push((self.now().after(delay), key, payload.clone()));
        }
    }

    fn receive(&mut self, key: (u64, Call), payload: Payload) {
        let request = match payload {
            Payload::Call(Body::Open(open)) => Request::ShareOpen(ShareOpen {
                group: group(),
                partition: jobs(0),
                open,
                random: self.rng.bits().cast_signed(),
            }),
            Payload::Call(Body::Store(store)) => Request::ShareStore(ShareStore {
                group: group(),
                stores: vec![(jobs(0), store)],
            }),
            Payload::Response(era, result) => {
                let now = self.now();
                if let Some(leader) = self.leaders.iter_mut().find(|it| it.id == key.0) {
                    leader.respond(now, (key.1, era), result, &mut self.checks);
                }
                return;
            }
        };
        let request_id = self.harness.send(request);
        self.requests.insert(request_id, key);
    }

    fn collect_responses(&mut self) {
        for (request_id, response) in std::mem::take(&mut self.harness.responses) {
            let result = match response {
                Response::ShareOpen(Ok(result)) => result.map(Some),
                Response::ShareStore(Ok(results)) => results[0].map(|()| None),
                _ => Err(Refusal::Unavailable),
            };
            if let Some(key) = self.requests.remove(&request_id) {
                self.send(key, &Payload::Response(self.checks.era(), result));
            }
        }
    }

    fn complete_append(&mut self) {
        if self.is_faulty && self.rng.percent(4) {
            return self.harness.fail_one(AppendFailure::Unavailable);
        }
        let records = self.harness.appends[0].1.clone();
        for record in &records {
            self.checks.observe(record);
        }
        // If the ISR shrinks after the append, the driver waits only for a certain outcome.
        if self.is_faulty
            && self.rng.percent(10)
            && !self.harness.coordinator.needs_certain_outcome()
        {
            for record in records {
                self.harness.log.push(record);
            }
            self.harness.fail_one(AppendFailure::Unavailable);
        } else {
            self.harness.sync_one();
        }
    }

    fn inject_faults(&mut self) {
        if self.rng.percent(15) {
            let (id, is_marker) = (self.new_id(), self.rng.percent(10));
            let replica = self.replica();
            let epoch = replica.epoch;
            (replica.entries).push(Entry {
                id,
                epoch,
                is_marker,
            });
        }
        if self.rng.permille(2) {
            let (count, replica) = (self.rng.below(10), self.replica());
            replica.start = replica.durable.min(replica.start + count);
        }
        if self.rng.permille(self.rates.election) {
            self.replace_leader();
        }
        if self.rng.permille(self.rates.failover) {
            self.replace_coordinator();
        }
        if self.rng.permille(self.rates.operator) {
            self.operate();
        } else if self.rng.percent(2) {
            self.harness.send(beat("m", 0));
        }
    }

    fn replace_leader(&mut self) {
        let mut replica = self.replica().clone();
        if self.is_sole {
            replica.entries.truncate(replica.durable);
        } else if self.rng.permille(self.rates.loss) {
            replica.durable =
                (replica.durable.saturating_sub(self.rng.below(12))).max(replica.start);
            replica.entries.truncate(replica.durable);
            self.checks.has_lost_records = true;
        }
        // Without a new epoch, this is a restart, or the leader has dropped its window.
        let is_same = replica.entries.len() == self.replica().entries.len() && self.rng.percent(25);
        if !self.is_sole && !is_same {
            replica.epoch = replica.epoch.next();
        }
        if self.is_sole || is_same || self.rng.percent(30) {
            self.leaders.pop();
        } else if self.leaders.len() > DEPOSED_MAX {
            self.leaders.remove(0);
        }
        let id = self.new_id();
        self.leaders.push(Leader::new(id, replica));
    }

    /// Starts a coordinator from the compacted log, which has some of the appends in flight.
    fn replace_coordinator(&mut self) {
        let harness = &mut self.harness;
        let loaded = harness.log.load(&harness.settings);
        assert_eq!(loaded.persistent(), harness.coordinator.persistent()); // guarantee 7
        let kept = self.rng.below(harness.appends.len() + 1);
        for record in harness.appends.drain(..kept).flat_map(|it| it.1) {
            self.checks.observe(&record);
            harness.log.push(record);
        }
        let end = self.rng.below(harness.log.len() + 1);
        harness.log.compact(end, harness.log.len());
        harness.restart();
    }

    fn operate(&mut self) {
        let length = self.replica().entries.len();
        let start = (length + 3).saturating_sub(self.rng.below(20));
        let request = match self.rng.below(4) {
            0 => Request::DeleteGroup(group()),
            1 => Request::ShareDelete(ShareDelete {
                group: group(),
                topics: vec![jobs(0).topic],
            }),
            _ => Request::ShareReset(ShareReset {
                group: group(),
                starts: vec![(jobs(0), offset(start))],
            }),
        };
        for request in [beat("m", -1), request, beat("m", 0)] {
            self.harness.send(request);
        }
    }

    /// Ends the faults, and checks that the workers finish all records.
    fn heal(&mut self) {
        self.is_faulty = false;
        self.leaders.drain(..self.leaders.len() - 1);
        self.harness.send(beat("m", 0));
        for step in 0..HEALING_STEPS_MAX {
            // A session that has stayed through a reset learns of it only with the next Store.
            if step == 100 {
                let now = self.now();
                for worker in WORKERS {
                    self.leaders[0].end_session(now, worker);
                }
            }
            self.step();
            let replica = &self.leaders[0].replica;
            let stored = self.harness.coordinator.persistent().group(&group());
            let snapshot = stored.and_then(|it| it.share.as_ref()?.snapshots().next());
            let is_drained =
                snapshot.is_some_and(|it| it.1.lag(offset(replica.entries.len())) == 0);
            if step > 130 && is_drained {
                let era = self.checks.eras.last().unwrap();
                for (at, entry) in replica.entries.iter().enumerate().skip(replica.start) {
                    era.passed(offset(at), *entry);
                }
                return self.replace_coordinator();
            }
        }
        panic!("the group still has a lag"); // guarantee 3
    }
}

//! Injects network, disk and power faults and stalls, and simulates an operator who changes the
//! membership.

use std::collections::BTreeMap;

use types::VoterId;

use crate::simulation::life::Life;
use crate::simulation::network::{Event, FAST_SYNC, MILLISECOND, SECOND};

impl Life {
    /// Replaces the current faults with a new random set.
    pub(crate) fn strike(&mut self) {
        let ids: Vec<VoterId> = self.nodes.keys().copied().collect();
        let network = &mut self.network;
        network.cut.clear();
        let sides: BTreeMap<VoterId, u64> = ids
            .iter()
            .map(|&id| (id, network.chance.bits() % 2))
            .collect();
        let kind = network.chance.within(0..10);
        for (&from, &to) in ids
            .iter()
            .flat_map(|from| ids.iter().map(move |to| (from, to)))
        {
            let is_cut = match kind {
                // A symmetric partition, a one-way partition, or random link failures.
                0..3 => sides[&from] != sides[&to],
                3 => sides[&from] < sides[&to],
                4 => network.chance.percent(30),
                _ => false,
            };
            if is_cut {
                network.cut.insert((from, to));
            }
        }
        network.loss_percent = network.chance.pick_of([0, 0, 2, 20]).unwrap();
        let is_slow = network.chance.percent(20);
        network.sync = if is_slow {
            500..300 * MILLISECOND
        } else {
            FAST_SYNC
        };
        let is_everyone = network.chance.percent(5);
        for id in ids {
            let time = self.network.chance.within(MILLISECOND..2 * SECOND);
            match self.network.chance.within(0..100) {
                _ if is_everyone => self.power_loss(id, time / 4),
                0..15 => {
                    self.power_loss(id, time);
                    self.refuse(id);
                }
                15..25 => {
                    let until = self.network.now + time / 4;
                    self.nodes.get_mut(&id).unwrap().stalled_until = until;
                }
                _ => {}
            }
        }
        let pause = self.network.chance.within(50 * MILLISECOND..SECOND);
        self.network.after(pause, Event::Faults);
    }

    /// In half of all cases, notifies the other members that a host refuses connections.
    fn refuse(&mut self, whom: VoterId) {
        if self.network.chance.percent(50) {
            for &id in self.nodes.keys().filter(|&&id| id != whom) {
                let delay = self.network.chance.within(MILLISECOND..6 * MILLISECOND);
                self.network.after(delay, Event::Refused(id, whom));
            }
        }
    }
}

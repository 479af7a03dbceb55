//! Delays and limits on the bandwidth between nodes, which keep many batches in flight at a fault.

use std::time::Duration;

use types::ByteCount;

use super::cluster::Cluster;

impl Cluster {
    /// In one run of three, gives each link a delay of up to 50 ms and a limited bandwidth, in each
    /// direction. Returns the bound of the delays.
    pub(crate) fn draw_distances(&self) -> Duration {
        let mut rng = self.fork_rng();
        if !rng.percent(33) {
            return Duration::ZERO;
        }
        let delay_max_us = rng.pick(&[2_000, 10_000, 50_000]);
        for near in self.ids() {
            for far in self.ids().into_iter().filter(|&it| it > near) {
                let delay = Duration::from_micros(rng.between(0, delay_max_us));
                let mib = rng.pick(&[4, 16, 128]);
                self.trace(&format!(
                    "nodes {near} and {far} are {delay:?} apart, at {mib} MiB/s"
                ));
                let ends = [self.host(near), self.host(far)];
                self.simulation.set_latency(ends, delay);
                self.simulation.set_bandwidth(ends, ByteCount::mib(mib));
            }
        }
        Duration::from_micros(delay_max_us)
    }
}

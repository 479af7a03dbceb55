//! Judges the CPUs of the shards. A node runs on any of them, so none of these checks fails.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use config::NodeConfig;
use runtime::{Check, Cpu, Outcome};
use rustix::fs::{major, minor};

use super::interrupts::{self, Counts};
use crate::failure::Failure;
use crate::output::counted;
use crate::start::launch_options;

const DISK_ADVICE: &str = "give the disk more queues";
const NETWORK_ADVICE: &str = "add queues with ethtool -L and spread them with irqbalance";

/// Where the shards of a node would run.
pub(super) struct Shards {
    /// The CPUs of the affinity mask, in pinning order.
    pub(super) cpus: Vec<Cpu>,
    pub(super) count: usize,
    pub(super) are_pinned: bool,
}

/// Checks a node with this configuration and with the affinity mask of this process.
pub(crate) fn checks(config: &NodeConfig, directories: &[PathBuf]) -> Result<Vec<Check>, Failure> {
    let launch = launch_options(config)?;
    let mask = runtime::affinity()?;
    let shards = Shards {
        cpus: Cpu::in_pinning_order(Path::new("/sys"), &mask),
        count: launch.cpus.len(),
        are_pinned: launch.pinning.applies(launch.cpus.len(), mask.len()),
    };
    let disks = directories.iter().filter_map(|it| it.metadata().ok());
    let disks = disks.map(|it| format!("{}:{}", major(it.dev()), minor(it.dev())));
    Ok(shards.checks(Path::new("/"), &disks.collect::<Vec<_>>()))
}

impl Shards {
    /// `root` contains `sys` and `proc`, and `disks` are device numbers.
    pub(super) fn checks(&self, root: &Path, disks: &[String]) -> Vec<Check> {
        let hidden = || Outcome::ok("not checked, because the kernel does not show them here");
        let topology =
            |it: &Cpu| root.join(format!("sys/devices/system/cpu/cpu{}/topology", it.id));
        let is_known = self.cpus.iter().all(|it| topology(it).exists());
        let mut checks = vec![
            Check::new("NUMA nodes", if is_known { self.numa() } else { hidden() }),
            Check::new("SMT siblings", if is_known { self.smt() } else { hidden() }),
        ];
        let counts = Counts::read(root);
        for (name, devices, advice) in [
            (
                "disk interrupts",
                interrupts::disks(root, disks),
                DISK_ADVICE,
            ),
            (
                "network interrupts",
                interrupts::interfaces(root),
                NETWORK_ADVICE,
            ),
        ] {
            let outcomes = devices.iter().filter_map(|(device, numbers)| {
                self.interrupts(root, device, &counts.cpus(root, numbers), advice)
            });
            let mut outcomes: Vec<Outcome> = outcomes.collect();
            if outcomes.is_empty() {
                outcomes.push(hidden());
            }
            checks.extend(outcomes.into_iter().map(|it| Check::new(name, it)));
        }
        checks
    }

    /// Returns the CPUs on which a shard can run.
    fn used(&self) -> impl Iterator<Item = &Cpu> {
        let count = if self.are_pinned {
            self.count
        } else {
            usize::MAX
        };
        self.cpus.iter().take(count)
    }

    fn numa(&self) -> Outcome {
        let nodes: BTreeSet<usize> = self.used().map(|it| it.numa_node).collect();
        let first = nodes.first().unwrap_or(&0);
        if nodes.len() == 1 {
            return Outcome::ok(format!("all shards run in NUMA node {first}"));
        }
        Outcome::warning(format!(
            "the shards run in {} NUMA nodes, between which memory is slower; if the CPUs of one \
             are enough, start the node with numactl --cpunodebind={first} --preferred={first}",
            nodes.len()
        ))
    }

    fn smt(&self) -> Outcome {
        let cores = self
            .cpus
            .iter()
            .map(|it| it.core)
            .collect::<BTreeSet<_>>()
            .len();
        let cpus = counted(self.cpus.len(), "CPU");
        if cores == self.cpus.len() {
            return Outcome::ok(format!("none among {cpus}"));
        }
        let found = format!("{cpus} on {}", counted(cores, "physical core"));
        // Sharing is the default on most machines and adds throughput, so it is no warning.
        Outcome::ok(if self.count > cores {
            format!(
                "{found}, so shards share cores; if latency matters more than throughput, set \
                 cores={cores} and shards.pinned=true"
            )
        } else if self.are_pinned {
            format!("{found}, and each shard has a core of its own")
        } else {
            format!("{found}; set shards.pinned=true to give each shard a core of its own")
        })
    }

    /// Returns `None` if no CPU is known to handle the device.
    fn interrupts(
        &self,
        root: &Path,
        device: &str,
        cpus: &BTreeSet<usize>,
        advice: &str,
    ) -> Option<Outcome> {
        let cpu = *cpus.first()?;
        if cpus.len() > 1 {
            return Some(Outcome::ok(format!(
                "{device}: spread over {} CPUs",
                cpus.len()
            )));
        }
        let found = format!("{device}: all on CPU {cpu}");
        // SMT siblings share a core, even if the affinity mask has only one of them.
        let core = Cpu::in_pinning_order(&root.join("sys"), &[cpu])
            .first()?
            .core;
        let shard = self.used().position(|it| it.id == cpu);
        let shard = shard.or_else(|| self.used().position(|it| it.core == core));
        Some(match shard.filter(|_| self.are_pinned) {
            None => Outcome::ok(format!("{found}, to which no shard is pinned")),
            Some(_) if self.cpus.iter().all(|it| it.id == cpu) => {
                Outcome::ok(format!("{found}, the node's only one"))
            }
            Some(shard) => Outcome::warning(format!(
                "{found}, where they delay shard {shard}; {advice}, or keep the node off that core \
                 with taskset or systemd's CPUAffinity"
            )),
        })
    }
}

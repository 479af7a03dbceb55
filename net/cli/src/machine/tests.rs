//! Tests on copies of `/sys` and `/proc`. The first line of a fixture says where it comes from. Each
//! other line is a link, `PATH -> TARGET`, or one line of a file, `PATH = TEXT`.

use std::fs;
use std::path::PathBuf;

use proptest::prelude::*;
use runtime::{Cpu, Outcome};

use super::advice::Shards;
use super::interrupts::Counts;

const VM: &str = include_str!("fixtures/recorded-vm.txt");
const SERVER: &str = include_str!("fixtures/constructed-server.txt");
const SERVER_CPUS: &[usize] = &[0, 1, 2, 3, 4, 5, 6, 7];

struct Machine(PathBuf);

impl Machine {
    fn unpack(name: &str, fixture: &str) -> Self {
        let name = format!("riverrun-machine-{name}-{}", std::process::id());
        let root = std::env::temp_dir().join(name);
        fs::create_dir(&root).unwrap();
        for line in fixture.lines().filter(|it| !it.starts_with('#')) {
            let (path, rest) = line.split_once(' ').unwrap();
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            if let Some(target) = rest.strip_prefix("-> ") {
                std::os::unix::fs::symlink(target, path).unwrap();
            } else {
                let earlier = fs::read_to_string(&path).unwrap_or_default();
                fs::write(path, earlier + rest.strip_prefix("= ").unwrap() + "\n").unwrap();
            }
        }
        Self(root)
    }

    fn pinned(&self, count: usize, mask: &[usize]) -> Shards {
        let cpus = Cpu::in_pinning_order(&self.0.join("sys"), mask);
        Shards {
            cpus,
            count,
            are_pinned: true,
        }
    }

    fn order(&self, mask: &[usize]) -> Vec<usize> {
        self.pinned(1, mask).cpus.iter().map(|it| it.id).collect()
    }

    /// Compares the start of each check with a line of `wanted`.
    fn assert_checks(&self, shards: &Shards, wanted: &[&str]) {
        let checks = shards.checks(&self.0, &["253:0".into(), "254:0".into()]);
        assert_eq!(checks.len(), wanted.len(), "{checks:#?}");
        for (check, start) in checks.into_iter().zip(wanted) {
            let found = match check.outcome {
                Outcome::Ok { detail } => detail,
                Outcome::Warning { detail } => format!("warning: {detail}"),
                other => panic!("{other:?}"),
            };
            assert!(found.starts_with(start), "{found}");
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).unwrap();
    }
}

#[test]
fn shards_take_physical_cores_first_and_one_numa_node_after_another() {
    let machine = Machine::unpack("order", SERVER);
    assert_eq!(machine.order(SERVER_CPUS), [0, 4, 2, 6, 1, 5, 3, 7]);
    assert_eq!(machine.order(&[0, 1, 3]), [0, 3, 1], "3 has its core alone");
    let machine = Machine::unpack("commas", &SERVER.replace("0-1", "0,1"));
    assert_eq!(machine.order(&[0, 1, 4]), [0, 4, 1]);
}

#[test]
fn a_virtual_disk_with_one_queue_delays_a_shard() {
    let machine = Machine::unpack("vm", VM);
    let wanted = [
        "all shards run in NUMA node 0",
        "none among 2 CPUs",
        "warning: vda: all on CPU 1, where they delay shard 1; give the disk more queues",
        "eth0: spread over 2 CPUs",
    ];
    machine.assert_checks(&machine.pinned(2, &[0, 1]), &wanted);
}

#[test]
fn the_findings_on_a_server_end_once_the_advice_is_followed() {
    let machine = Machine::unpack("server", SERVER);
    let before = [
        "warning: the shards run in 2 NUMA nodes",
        "8 CPUs on 4 physical cores, so shards share cores",
        "nvme0: spread over 2 CPUs",
        "warning: sda: all on CPU 3, where they delay shard 6",
        "warning: eno1: all on CPU 4, where they delay shard 1; add queues",
    ];
    machine.assert_checks(&machine.pinned(8, SERVER_CPUS), &before);
    fs::write(machine.0.join("proc/irq/32/effective_affinity_list"), "5").unwrap();
    let after = [
        "all shards run in NUMA node 0",
        "4 CPUs on 2 physical cores, and each shard has a core of its own",
        "nvme0: spread over 2 CPUs",
        "sda: all on CPU 3, to which no shard is pinned",
        "eno1: spread over 2 CPUs",
    ];
    machine.assert_checks(&machine.pinned(2, &[0, 1, 4, 5]), &after);
}

#[test]
fn interrupts_on_an_smt_sibling_delay_a_shard() {
    let machine = Machine::unpack("sibling", SERVER);
    let wanted = [
        "all shards run in NUMA node 0",
        "none among 2 CPUs",
        "nvme0: spread",
        "sda: all on CPU 3, to which no shard is pinned",
        "warning: eno1: all on CPU 4, where they delay shard 1",
    ];
    machine.assert_checks(&machine.pinned(2, &[0, 5]), &wanted);
}

#[test]
fn unpinned_shards_can_run_on_any_cpu_of_the_mask() {
    let machine = Machine::unpack("unpinned", SERVER);
    let mut shards = machine.pinned(2, SERVER_CPUS);
    shards.are_pinned = false;
    let wanted = [
        "warning: the shards run in 2 NUMA nodes",
        "8 CPUs on 4 physical cores; set shards.pinned=true",
        "nvme0: spread",
        "sda: all on CPU 3, to which no shard is pinned",
        "eno1: all on CPU 4, to which no shard is pinned",
    ];
    machine.assert_checks(&shards, &wanted);
}

#[test]
fn without_sysfs_the_order_is_ascending_and_nothing_is_claimed() {
    let machine = Machine::unpack("empty", "");
    assert_eq!(machine.order(SERVER_CPUS), SERVER_CPUS);
    machine.assert_checks(&machine.pinned(2, &[0, 1]), &["not checked"; 4]);
}

proptest! {
    #[test]
    fn a_count_belongs_to_the_cpu_that_heads_its_column(cpu: usize, count in 1_u64.., name: String) {
        let table = format!(" CPU0 CPU{cpu}\n 7: 0 {count} 5 {name}\nERR: {name}");
        prop_assert_eq!(Vec::from_iter(Counts::parse(&table).0), [(7, vec![(cpu, count)])]);
    }
}

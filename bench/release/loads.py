"""The loads with which a release is compared with Kafka."""

from dataclasses import dataclass

RIVERRUN, UNSYNCED, KAFKA, SYNCING = ("riverrun", "riverrun unsynced", "Kafka", "Kafka syncing")
BOTH, NEITHER, DEFAULTS = "both sync", "neither syncs", "defaults"
# The sides of each comparison.
GROUPS = {BOTH: (RIVERRUN, SYNCING), NEITHER: (UNSYNCED, KAFKA), DEFAULTS: (RIVERRUN, KAFKA)}
# Sides run in this order and in reverse, so the two runs of every pair are adjacent.
EVERY_SIDE = (SYNCING, RIVERRUN, KAFKA, UNSYNCED)
# The interval is Kafka's default. Without it, riverrun would still sync every 50 ms.
TOPIC_CONFIGS = {SYNCING: ("flush.messages=1",), UNSYNCED: ("durability=os", f"flush.ms={2**63 - 1}")}
# The label that the generator must derive from the topic's configs.
DURABILITY = {RIVERRUN: "synced", SYNCING: "synced", KAFKA: "unsynced", UNSYNCED: "unsynced"}

CONSUMERS = "--groups --fetch-max 50MiB --commit-interval-ms 5000"
# The OpenMessaging Benchmark's 1-topic-16-partitions-1kb, with the defaults of Kafka 4's Java clients.
OPENMESSAGING = (
    "run latency --partitions 16 --record-size 1KiB --style java --adaptive --idempotent --linger-ms 5 "
    f"--batch-size 16KiB --in-flight 5 {CONSUMERS}"
)
SINGLES = "run latency --partitions 16 --producers"
BATCHES = "run batches --partitions 16 --record-size 1KiB --batch-size 128KiB"
CATCH_UP_GROUPS = 3
# No latency is taken from this load, so its producer may be late.
CATCH_UP = (
    f"{BATCHES} --style java --producers 2 --linger-ms 200 --subscriptions {CATCH_UP_GROUPS} {CONSUMERS} --slip-max 1s"
)
CURVE_RATES = (1000, 2000, 4000, 8000, 16000)


@dataclass(frozen=True)
class Load:
    title: str
    command: str
    # None is a closed loop.
    rate: int | None
    unit: str = "GiB"
    sides: tuple[str, ...] = (RIVERRUN, KAFKA)
    nodes: int = 1
    has_tls: bool = False
    has_curve: bool = False
    # The consumers pause for the length of a run, and then catch up.
    has_backlog: bool = False

    @property
    def peers(self) -> list[str]:
        return [it for it in (KAFKA, SYNCING) if it in self.sides]


# Adjacent loads share their brokers if they can, which shortens the warm-up. The last one writes the most, after which
# a disk may be slow.
LOADS = {
    "replicated": Load("OpenMessaging shape, 3 replicas", OPENMESSAGING, 4000, sides=EVERY_SIDE[:3], nodes=3),
    "tls": Load("OpenMessaging shape, TLS", OPENMESSAGING, 20000, has_tls=True),
    "openmessaging": Load("OpenMessaging shape", OPENMESSAGING, 10000, sides=EVERY_SIDE),
    "singles-64": Load("single records, 64 connections", f"{SINGLES} 64", 2000, "record"),
    "singles-16": Load(
        "single records, 16 connections", f"{SINGLES} 16", 1000, "record", EVERY_SIDE[:3], has_curve=True
    ),
    "singles-1": Load("single records, 1 connection", f"{SINGLES} 1", 1000, "record"),
    "commits": Load("offset commits", "groups commit", 2000, "commit"),
    "more-commits": Load("offset commits", "groups commit", 5000, "commit"),
    "catch-up": Load("three groups catch up", CATCH_UP, 40000, sides=EVERY_SIDE, has_backlog=True),
    "throughput": Load("batches of 128 KiB", f"{BATCHES} --producers 16", None, sides=EVERY_SIDE),
}
# Every group has these loads, and the tables begin with them.
MAIN_LOADS = ("throughput", "openmessaging", "catch-up")

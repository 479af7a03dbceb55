"""The loads with which a release is compared with Kafka."""

from dataclasses import dataclass

RIVERRUN, KAFKA, SYNCING = "riverrun", "Kafka", "Kafka syncing"
RIVERRUN_AGAIN, KAFKA_AGAIN = "riverrun again", "Kafka again"
# Sides run in these orders and in reverse, so the two runs of every pair are adjacent.
BOTH_DURABILITIES = (KAFKA, RIVERRUN, SYNCING)
WITH_THEMSELVES = (RIVERRUN_AGAIN, RIVERRUN, KAFKA, KAFKA_AGAIN)

# The OpenMessaging Benchmark's 1-topic-16-partitions-1kb, with the defaults of Kafka 4's Java clients.
OPENMESSAGING = (
    "run latency --partitions 16 --record-size 1KiB --style java --adaptive --idempotent --linger-ms 5 "
    "--batch-size 16KiB --in-flight 5 --groups --fetch-max 50MiB --commit-interval-ms 5000"
)
SINGLES = "run latency --partitions 16 --producers"
BATCHES = "run batches --partitions 16 --producers 4 --batch-size 512KiB"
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

    @property
    def peers(self) -> list[str]:
        return [it for it in (KAFKA, SYNCING) if it in self.sides]

    @property
    def has_curve(self) -> bool:
        return self.command.startswith(SINGLES)


# Adjacent loads share their brokers if they can, which shortens the warm-up. The last one writes the most, after which
# a disk may be slow.
LOADS = {
    "openmessaging": Load("OpenMessaging shape", OPENMESSAGING, 20000, sides=WITH_THEMSELVES),
    "synced": Load("OpenMessaging shape", OPENMESSAGING, 10000, sides=(RIVERRUN, SYNCING)),
    "singles-64": Load("single records, 64 connections", f"{SINGLES} 64", 2000, "record"),
    "singles-16": Load("single records, 16 connections", f"{SINGLES} 16", 1000, "record", BOTH_DURABILITIES),
    "singles-1": Load("single records, 1 connection", f"{SINGLES} 1", 1000, "record"),
    "commits": Load("offset commits of 100 groups", "groups commit", 2000, "commit"),
    "more-commits": Load("offset commits of 100 groups", "groups commit", 5000, "commit"),
    "fetch": Load("cached fetches, 1 connection", "fetch --topic history", None),
    "tls": Load("OpenMessaging shape, TLS", OPENMESSAGING, 20000, has_tls=True),
    "replicated": Load("OpenMessaging shape, 3 replicas", OPENMESSAGING, 4000, sides=BOTH_DURABILITIES, nodes=3),
    "throughput": Load("batches of 512 KiB, 3 replicas", BATCHES, None, nodes=3),
}

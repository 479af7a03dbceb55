"""The rows that measure latency. They need a quiet machine."""

from .session import SINGLES


def latency(session):
    def at(rate):
        return session.on_new_node(lambda cluster: session.workload(cluster, {**SINGLES, "rate": rate}))

    quiet, busy = session.alternate(at(1000), at(5000))
    for rate, results in (("1,000", quiet), ("5,000", busy)):
        show(session, f"end-to-end p50 in us at {rate} records a second", results, "end_to_end")
    ratio = busy["end_to_end"]["p50_us"] / quiet["end_to_end"]["p50_us"]
    session.show("p50 at 5,000 records a second against that at 1,000", ratio)


def commit(session):
    def load(cluster):
        return session.load(cluster, "groups", "commit", "--rate", 5000)

    [results] = session.alternate(session.on_new_node(load, "--set", "group.initial.rebalance.delay.ms=0"))
    show(session, "p50 in us of 5,000 offset commits a second", results, "latency")
    session.show("CPU-us per commit", results["broker"]["cpu_us_per_request"])


def capacity(session):
    def load(cluster):
        return session.generate(cluster, "capacity", "--rate", 20_000, "--seconds", session.options.seconds)

    [results] = session.alternate(session.on_new_node(load))
    session.show("highest rate of single records with a p99 of at most 10 ms", results["rate_per_second"])


def show(session, title, results, field):
    floor = session.floor(lambda it: it["round_trip"]["p50_us"] + it["synced_write"]["p50_us"])
    session.show(title, results[field]["p50_us"], floor)
    if late := sum(each.count(False) for each in results["slip"]["valid"].lists):
        print(f"  {late} of these runs are invalid: the generator was late")

"""Tests the console in a real browser during incidents, and its record browser.

usage: incidents.py RIVERRUN [FOLDER]   saves a light and a dark screenshot of each incident in FOLDER

It mounts a small file system, so run it in a mount namespace of its own.
"""

import contextlib
import json
import os
import re
import shlex
import subprocess
import tempfile
import time

from common import CHROMIUM, dev, incident, kill, screenshot
from kafka import KafkaProducer
from playwright.sync_api import expect, sync_playwright

EXACT = '{"id":9007199254740993,"2":1.10,"1":"\\u00e9 , : [","id":1e400,"e":[ ]}'
# The name of a transaction, whose white space must survive in the commands on the page.
SPACED = "two  spaces"


def shows(page, title, *texts):
    """Waits for an incident, and checks that the rest of the page is still there."""
    incident(page, title, *texts)
    expect(page.locator("dl")).to_contain_text("Produce, p99")


def check_restart_commands(page):
    """The nodes of `riverrun dev` are its children, so none of them can find that systemd has started it."""
    for manager, *commands in [
        ("container", "docker logs", "docker restart"),
        ("systemd", "journalctl -u riverrun", "systemctl restart riverrun"),
    ]:
        page.route(
            "**/api/live", lambda route: route.fulfill(json={**route.fetch().json(), "service_manager": manager})
        )
        shows(page, "Node 3 is down", *commands)
        screenshot(page, f"node-killed-{manager}")
        page.unroute_all(behavior="wait")


def check_cluster(page, data):
    with dev(data, nodes=3) as (run, admin):
        run("topic create orders -p 6 -r 3 -c min.insync.replicas=2")
        page.goto(admin)
        expect(page.get_by_text("All is well")).to_be_visible()
        for node in [1, 2, 3]:
            expect(page.locator(".chart").first).to_contain_text(re.compile(rf"node {node}: \d"))

        old = {"value": "v", "timestamp": int(time.time() - 3600) * 1000}
        run("produce orders -f json", [json.dumps(old)] * 1200)
        run("group reset billing --topic orders --to-earliest --execute")
        shows(
            page, "Group billing lags by 1,200 records", re.compile(r"6\d min ago"), "no running", "group lag billing"
        )
        screenshot(page, "lag")
        run("group delete billing")
        expect(page.get_by_text("All is well")).to_be_visible()

        kill(data, 3)
        shows(page, "Node 3 is down", "under-replicated", "orders", "Read its log", "Start it again")
        expect(page.locator("main")).not_to_contain_text(re.compile("systemctl|journalctl"))
        expect(page.locator(".chart").first).to_contain_text("node 3: no response")
        screenshot(page, "node-killed")
        check_restart_commands(page)

        kill(data, 2)
        for _ in ["open", "new"]:
            shows(page, "The controller quorum is lost", "2 of the voters 1, 2, 3", "from 2, 3", "recover-quorum")
            expect(page.get_by_text("Old data:")).to_be_visible()
            screenshot(page, "quorum-lost")
            page.reload()

        kill(data, 1)
        shows(page, "This node is not responding", "Everything below is old")


def check_records(page, run, admin):
    def search(field, text):
        for name in ["key", "value", "header"]:
            page.locator(f"#{name}").fill(text if name == field else "")
        page.keyboard.press("Enter")

    run("topic create events -p 2")
    run("produce events -p 0 -K :", (f"user-{number}:visit {number}" for number in range(300)))
    run("produce events -p 1 -H trace=abc", [EXACT])
    page.goto(f"{admin}/#/topic/events")
    records = page.get_by_role("article")
    expect(records).to_have_count(50)
    search("header", "TRACE=ab")
    expect(records).to_have_count(1)
    page.locator("#format").select_option("json")
    expect(records.locator("pre")).to_contain_text('"id": 9007199254740993,')
    assert "".join(records.locator("pre").inner_text().split()) == "".join(EXACT.split())
    expect(records.locator("pre")).to_contain_text('"\\u00e9 , : ["')
    search("key", "user-29")
    expect(page.get_by_text("11 found in 301 records. The search reached the end.")).to_be_visible()
    search("value", "visit")
    expect(records).to_have_count(50)
    page.route("**/api/search*", lambda route: None)
    page.get_by_role("button", name="Continue").click()
    page.get_by_role("button", name="Cancel").click()
    page.unroute("**/api/search*")
    page.get_by_role("button", name="Continue").click()
    expect(records).to_have_count(100)
    expect(records.last).to_contain_text("visit 99")

    # After compaction, the oldest keys are far more than a page of offsets before the end.
    run("topic create state -c cleanup.policy=compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0.01")
    run("produce state -K :", ["first:kept", *(f"hot:{number}" for number in range(500))])
    deadline = time.monotonic() + 60
    while run("consume state --exit").count("\n") > 40:
        assert time.monotonic() < deadline, "the topic was not compacted"
        run("produce state -K :", ["hot:again"])
        time.sleep(0.3)
    page.goto(f"{admin}/#/topic/state")
    expect(records.last).to_contain_text("kept")


def open_transaction(run):
    """Leaves a transaction open in more partitions than the console looks up, and returns its producer."""
    run("topic create wide -p 50")
    producer = KafkaProducer(bootstrap_servers=run.broker, transactional_id=SPACED, transaction_timeout_ms=900_000)
    producer.init_transactions()
    producer.begin_transaction()
    for partition in [*range(50)] * 2:
        producer.send("wide", b"v", partition=partition, timestamp_ms=int(time.time() - 3600) * 1000)
    producer.flush(30)
    return producer


def check_held_group(page, run, admin):
    # The last stable offset is then after the start of the transaction.
    run("topic trim wide --before 1 --execute")
    run("group reset stuck --topic wide --to-earliest --execute")
    page.goto(admin)
    card = incident(page, "Group stuck lags by 50 records", "no running", f"the transaction {SPACED} is open")
    expect(card).not_to_contain_text(re.compile("held back|txn abort"))
    run.start("consume wide --group stuck --isolation read-committed")
    card = incident(page, f"Group stuck lags by 50 records, held back by the transaction {SPACED}", "txn abort")
    expect(card).not_to_contain_text("do not keep up")
    abort = shlex.split(card.locator("code", has_text="txn abort").inner_text())
    assert abort[:4] == ["riverrun", "txn", "abort", SPACED], abort
    page.goto(f"{admin}/#/group/stuck")
    expect(page.locator("main")).to_contain_text("the 20 largest of 50 partitions, in which 50 records are held back")


def check_blame(page):
    """A transaction is the cause only if it has lasted, and holds most of what a running group has to read."""
    script = """async (group) => {
      const { incidents, liveOf } = await import("/incidents.js");
      const live = liveOf(1, { brokers: [], health: { problems: [] } });
      return incidents({ live, problems: [], nodes: [], groups: [group], session: { user: null } });
    }"""
    for members, readable, held, open_ms, is_cause, is_slow in [
        (1, 0, 5, 31_000, True, False),
        (1, 0, 5, 20, False, False),
        (1, 1_000_000, 1, 31_000, False, True),
        (0, 1_000_000, 1, 31_000, False, False),
        (0, 5, 1, 20, False, False),
    ]:
        transaction = {"transactional_id": "-t", "producer_id": 1, "state": "Ongoing", "open_ms": open_ms}
        group = {
            "group": "g",
            "members": [{}] * members,
            "lag_seconds": 86_400,
            "partitions": [{"lag": readable + held}, {"lag": None}],
            "held_back": [{"topic": "t", "readable": readable, "held": held, **transaction}],
            "held_back_records": held,
        }
        [found] = page.evaluate(script, group)
        assert ("held back" in found["title"]) == ("txn abort -- '-t'" in str(found["steps"])) == is_cause, found
        assert ("do not keep up" in found["risk"]) == is_slow, found


def check_full_disk(page, data, admin):
    page.goto(admin)
    expect(page.get_by_text("All is well")).to_be_visible()
    with contextlib.suppress(OSError), open(f"{data}/filler", "wb", buffering=0) as filler:
        while True:
            filler.write(bytes(1 << 20))
    shows(page, "The disk of node 1 is full", "rejects writes", f"df -h {data}/data", "topic trim")
    screenshot(page, "disk-full")
    os.remove(f"{data}/filler")
    expect(page.get_by_text("All is well")).to_be_visible()


def main():
    expect.set_options(timeout=70_000)
    with tempfile.TemporaryDirectory() as folder, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        page = browser.new_page(viewport={"width": 1280, "height": 900})
        faults = []
        page.on("pageerror", lambda error: faults.append(str(error)))
        small = f"{folder}/small"
        os.mkdir(small)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=192m", "tmpfs", small], check=True)
        try:
            # The log must not be on the disk that fills up.
            with dev(f"{small}/data", "--set", "log.cleaner.backoff.ms=200", log=f"{small}.log") as (run, admin):
                # The transaction ages during the other checks.
                producer = open_transaction(run)
                check_records(page, run, admin)
                check_full_disk(page, small, admin)
                check_held_group(page, run, admin)
                check_blame(page)
                producer.close()
            check_cluster(page, f"{folder}/cluster")
        finally:
            print(*faults, sep="\n", end="")
            browser.close()
            subprocess.run(["umount", small], check=True)
        assert faults == []
    print("the console during incidents: as expected")


main()

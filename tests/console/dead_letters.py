"""Tests in a real browser how the console shows dead letters, and those that cannot be copied.

usage: dead_letters.py RIVERRUN [FOLDER]   saves a light and a dark screenshot of each page in FOLDER
"""

import json
import tempfile

from common import CHROMIUM, HOSTILE, dev, screenshot
from confluent_kafka import AcknowledgeType, ShareConsumer
from playwright.sync_api import expect, sync_playwright

KEY = "errors.deadletterqueue"


def prepare(run):
    """Rejects one job, and lets the other fail twice."""
    run("topic create jobs -p 1")
    configs = "share.auto.offset.reset=earliest share.delivery.count.limit=2"
    run(f"config set --group workers {configs} {KEY}.topic.name=dlq.jobs {KEY}.copy.record.enable=true")
    run("produce jobs -k order-7 -H trace=a1", ["malformed", "crashes"])
    settings = {"bootstrap.servers": run.broker, "group.id": "workers", "share.acknowledgement.mode": "explicit"}
    consumer, deliveries = ShareConsumer(settings), 0
    consumer.subscribe(["jobs"])
    while deliveries < 3:
        for job in consumer.poll(1.0):
            deliveries += 1
            consumer.acknowledge(job, AcknowledgeType.RELEASE if job.offset() else AcknowledgeType.REJECT)
        consumer.commit_sync()
    consumer.close()


def check(page, run, admin):
    main = page.locator("main")
    page.goto(f"{admin}/#/group/workers")
    expect(main).to_contain_text("Records that cannot be copied to the dead-letter topic: 2.")
    screenshot(page, "group-blocked")
    run(f"topic create dlq.jobs -p 1 --config {KEY}.group.enable=true")
    expect(main).to_contain_text("Records copied to the dead-letter topic since the nodes started: 2.")
    expect(main).not_to_contain_text("cannot be copied")

    page.goto(f"{admin}/#/topic/dlq.jobs")
    sources = [
        "delivery limit from jobs, partition 0, offset 1, in group workers, at attempt 2",
        "rejected from jobs, partition 0, offset 0, in group workers, at attempt 1",
    ]
    expect(page.locator(".dead-letter")).to_have_text(sources)
    expect(page.locator(".record").first).to_contain_text("trace: a1")
    expect(main).not_to_contain_text("__dlq")
    screenshot(page, "topic-dead-letters")

    # Any producer can write these headers.
    names = ["topic", "partition", "offset", "group", "delivery.count", "message"]
    headers = [{"key": f"__dlq.errors.{name}", "value": HOSTILE} for name in names]
    run("produce dlq.jobs -f json", [json.dumps({"value": "forged", "headers": headers})])
    page.reload()
    expect(page.locator(".dead-letter").first).to_contain_text(HOSTILE)
    assert page.evaluate("window.hacked") is None
    page.locator(".dead-letter").last.get_by_role("link", name="jobs").click()
    expect(page).to_have_url(f"{admin}/#/topic/jobs")


def main():
    expect.set_options(timeout=70_000)
    with tempfile.TemporaryDirectory() as folder, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        page = browser.new_page(viewport={"width": 1280, "height": 900})
        faults = []
        page.on("pageerror", lambda error: faults.append(str(error)))
        try:
            with dev(f"{folder}/data") as (run, admin):
                prepare(run)
                check(page, run, admin)
        finally:
            print(*faults, sep="\n", end="")
            browser.close()
        assert faults == []
    print("the console's dead letters: as expected")


main()

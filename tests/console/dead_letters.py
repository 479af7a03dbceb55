"""Tests in a real browser how the console shows dead letters, and those that cannot be copied.

usage: dead_letters.py RIVERRUN [FOLDER]   saves a light and a dark screenshot of each page in FOLDER
"""

import json
import socket
import struct
import tempfile

from common import CHROMIUM, HOSTILE, dev, screenshot
from playwright.sync_api import expect, sync_playwright

KEY = "errors.deadletterqueue"
# The key and the version of each API.
METADATA, SHARE_FETCH, SHARE_ACKNOWLEDGE = (3, 12), (78, 2), (79, 2)
RELEASE, REJECT = 2, 3


def prepare(run):
    """Rejects one job, and lets the other fail twice."""
    run("topic create jobs -p 1")
    configs = "share.auto.offset.reset=earliest share.delivery.count.limit=2"
    run(f"topic create dlq.jobs -p 1 --config {KEY}.group.enable=true")
    run(f"config set --group workers {configs} {KEY}.topic.name=dlq.jobs {KEY}.copy.record.enable=true")
    run("topic delete dlq.jobs")
    run("produce jobs", ["fine"])
    run("consume jobs --share-group workers -n 1")
    run("produce jobs -k order-7 -H trace=a1", ["malformed", "crashes"])
    host, port = run.broker.rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=30) as connection:
        # The group's ID and the member's, and then partition 0 of the topic.
        names = b"\x08workers\x02a"
        metadata = call(connection, METADATA, b"\2" + bytes(16) + b"\5jobs\0\0\0\0")
        topic = b"\2" + metadata.partition(b"\5jobs")[2][:16] + b"\2" + bytes(4)
        for step, (offset, verdict) in enumerate([(1, REJECT), (2, RELEASE), (2, RELEASE)]):
            limits = struct.pack(">iiiiiib?", 2 * step, 20_000, 1, 1 << 20, 1, 1, 1, False)
            call(connection, SHARE_FETCH, names + limits + topic + b"\1\0\0\1\0")
            batch = b"\2" + struct.pack(">qqBb", offset, offset, 2, verdict) + bytes(4)
            call(connection, SHARE_ACKNOWLEDGE, names + struct.pack(">i?", 2 * step + 1, False) + topic + batch)


def call(connection, api, body):
    """Sends a request in a flexible version. The Python client of these tests has no share consumer."""
    frame = struct.pack(">hhihb", *api, 1, 0, 0) + body
    connection.sendall(struct.pack(">i", len(frame)) + frame)
    with connection.makefile("rb") as stream:
        (size,) = struct.unpack(">i", stream.read(4))
        return stream.read(size)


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
        "delivery limit from jobs, partition 0, offset 2, in group workers, at attempt 2",
        "rejected from jobs, partition 0, offset 1, in group workers, at attempt 1",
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

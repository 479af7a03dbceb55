"""Tests the pages of topics and groups, and the charts, in a real browser.

usage: topics.py RIVERRUN [FOLDER]   saves a light and a dark screenshot of each page in FOLDER
"""

import base64
import json
import re
import tempfile
from pathlib import Path
from typing import Any

from common import CHROMIUM, HOSTILE, dev, incident, screenshot
from kafka import KafkaConsumer
from playwright.sync_api import Page, Route, expect, sync_playwright

MIB = 1 << 20


def report(page: Page, figures: dict[str, int]) -> None:
    """Replaces figures that depend on timing. The tests of `topic describe` check their values."""

    def replace(route: Route) -> None:
        document = route.fetch().json()
        for topic in document if isinstance(document, list) else [document]:
            topic |= {key: value for key, value in figures.items() if key in topic}
        route.fulfill(json=document)

    page.route("**/api/topic*", replace)


def check_records(page: Page, run: Any, admin: str) -> None:
    run("topic create orders -p 50")
    page.goto(f"{admin}/#/topic/orders")
    expect(page.get_by_text("There are no records.")).to_be_visible()
    values = [b"\0\0\0\0\x07\x04hi\x02", b'\0\0\0\x01\x90{"id":1}', b"\x01\x02", "\ufeffé".encode()]
    run("produce orders -p 0 -f json", [json.dumps({"value_base64": base64.b64encode(it).decode()}) for it in values])
    records = page.get_by_role("article")
    expect(records.locator("pre")).to_contain_text(["é", "01 02", '{"id":1}', "00 00 00 00 07 04 68 69 02"])
    expect(records.locator(".mark")).to_have_text(["value schema ID 400", "value schema ID 7"])
    expect(records.first).to_be_in_viewport()
    expect(page.locator("#settings")).to_contain_text("retention.ms=604800000 (7 days)")
    expect(page.locator("#refresh")).to_have_count(0)
    screenshot(page, "topic")

    page.locator("#settings").press("Enter")
    page.get_by_text("50 partitions").click()
    run("produce orders -p 1", ["x" * 20_000])
    expect(page.get_by_text("There are newer records.")).to_be_visible()
    expect(page.get_by_role("row", name="segment.bytes")).to_contain_text("default")
    expect(page.get_by_role("region", name="Partitions").get_by_role("row")).to_have_count(51)
    page.locator("#refresh").click()
    expect(records).to_have_count(5)
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    *whole, large = map(json.loads, Path(download.value.path()).read_text().splitlines())
    assert whole == [json.loads(it) for it in run("consume orders -p 0 -e -f json").splitlines()], whole
    assert large["truncated"]


def check_groups(page: Page, run: Any, admin: str) -> None:
    run("produce jobs", ["a", "b", "c"])
    run("group reset idle --topic jobs --topic orders --to-earliest --execute")
    run("group reset elsewhere --topic orders --to-earliest --execute")
    run.start("consume jobs --share-group workers")
    options = {"group_id": "uncommitted", "client_id": HOSTILE, "enable_auto_commit": False}
    consumer = KafkaConsumer("jobs", bootstrap_servers=run.broker, auto_offset_reset="earliest", **options)
    next(consumer)
    page.goto(f"{admin}/#/topic/jobs")
    groups = page.get_by_role("region", name="Groups")
    expect(groups.get_by_role("link")).to_have_text(["idle", "uncommitted", "workers"])
    expect(groups.locator("td.number").first).to_have_text("3")
    screenshot(page, "topic-groups")
    groups.get_by_role("link", name="uncommitted").click()
    members = page.get_by_role("region", name="Members").get_by_role("cell")
    expect(members).to_contain_text([HOSTILE, "127.0.0.1", "jobs: 0"])
    expect(page.locator("main")).to_contain_text("Consumer group with the classic protocol")
    consumer.close()
    page.goto(f"{admin}/#/group/workers")
    expect(page.locator("main")).to_contain_text("Share group")
    expect(members).to_contain_text(["127.0.0.1", "jobs: 0"])
    screenshot(page, "group")
    assert page.evaluate("window.hacked") is None


def check_charts(page: Page, admin: str) -> None:
    """One sample is enough to draw them."""
    page.route("**/api/nodes", lambda route: None)
    page.route("**/api/nodes", lambda route: route.continue_(), times=1)
    page.goto(admin)
    written = page.locator(".chart").first
    expect(written.locator("path.average")).to_have_attribute("d", re.compile(r"^M0\.00 [12]?\d\.\d+L100"))
    expect(written.locator(".axis span")).to_have_text([re.compile(r"^[1-9][\d.]* \w+/s$")] * 2 + ["0 B/s"])
    page.unroute_all()
    page.reload()
    expect(written.locator("path:not(.average)")).to_have_attribute("d", re.compile("L100"))


def check_tier_and_stale_mirror(page: Page, run: Any, admin: str) -> None:
    incident(page, "A copier has stopped or lags", "copied")
    screenshot(page, "overview")
    run("topic create events -c remote.storage.enable=true")
    report(page, {"size_bytes": 2 * MIB, "tiered_bytes": 9 * MIB, "total_bytes": 10 * MIB, "mirror_lag_seconds": 600})
    page.goto(f"{admin}/#/topics")
    expect(page.get_by_role("row", name="events").get_by_role("cell")).to_contain_text(["2 MiB", "10 MiB"])
    expect(page.get_by_role("row", name="copied").locator(".warn")).to_have_text("mirror, 10 min behind")
    screenshot(page, "topics")
    page.get_by_role("link", name="events").click()
    expect(page.locator("main")).to_contain_text("10 MiB (2 MiB local, 9 MiB in the object store)")
    screenshot(page, "topic-tiered")
    page.goto(f"{admin}/#/topic/copied")
    expect(page.locator(".warning")).to_contain_text(re.compile(r"has stopped or lags.*\(10 min ago\)"))
    screenshot(page, "topic-mirror")
    page.unroute_all(behavior="wait")


def main() -> None:
    expect.set_options(timeout=70_000)
    with tempfile.TemporaryDirectory() as folder, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM)
        page = browser.new_page(viewport={"width": 1280, "height": 720})
        faults: list[str] = []
        page.on("pageerror", lambda error: faults.append(str(error)))
        try:
            with dev(f"{folder}/data", "--set", "remote.log.storage.system.enable=true") as (run, admin):
                with dev(f"{folder}/source") as (source, _):
                    source("produce copied", ["a"])
                    copier = run.start(f"mirror run --source PLAINTEXT://{source.broker}")
                    page.goto(f"{admin}/#/topics")
                    expect(page.locator(".good", has_text="read-only mirror")).to_be_visible()
                    # The mirror becomes stale during the other checks.
                    copier.kill()
                check_records(page, run, admin)
                check_groups(page, run, admin)
                check_charts(page, admin)
                check_tier_and_stale_mirror(page, run, admin)
        finally:
            print(*faults, sep="\n", end="")
            browser.close()
        assert faults == []
    print("the console's topics and groups: as expected")


main()

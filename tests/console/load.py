"""Tests the console's percentiles, phases and shards, and the partitions that a lag omits, in a real browser.

usage: load.py RIVERRUN [FOLDER]   saves a light and a dark screenshot of each page in FOLDER
"""

import itertools
import json
import re
import tempfile
from typing import Any

from common import CHROMIUM, screenshot, start_dev
from playwright.sync_api import Page, Route, expect, sync_playwright


def check_real_figures(page: Page, node: Any) -> None:
    admin = node.admins[0]
    node.run_ok("topic", "create", "orders", "-p", "4")
    for partition in range(3):
        node.run_ok("produce", "orders", "-p", str(partition), given="x\n" * 10)
    page.goto(f"{admin}/#/latency")
    page.locator("#period").select_option("all")
    produce = page.get_by_role("row", name=re.compile("^Produce"))
    expect(produce.locator("b")).to_have_text(re.compile(r"^[\d.]+ [µm]?s$"))
    screenshot(page, "latency")

    described = json.loads(node.run_ok("topic", "describe", "orders", "-o", "json"))
    shards = [str(it["shard"]) for it in described["partitions"]]
    page.goto(f"{admin}/#/topic/orders")
    links = page.get_by_role("region", name="Partitions").get_by_role("link")
    expect(links).to_have_text(shards)
    screenshot(page, "topic-shards")
    links.first.click()
    for shard in "01":
        page.locator("#search").fill(f"shard {shard}")
        cells = ["1", shard, re.compile(r"^\d+ %"), *[str(shards.count(shard))] * 2, re.compile(r"^\d+$")]
        expect(page.get_by_role("cell")).to_have_text(cells)

    node.run_ok("group", "reset", "partial", "--topic", "orders:0", "--to-offset", "7", "--execute")
    page.goto(f"{admin}/#/group/partial")
    expect(page.locator("main")).to_contain_text("has 3 records to read")
    expect(page.locator("p.warn")).to_contain_text("The lag omits 2 partitions with 20 records")
    screenshot(page, "group-omitted")


def check_known_figures(page: Page, admin: str) -> None:
    """In each 10 s, 95 requests take 1 ms and 5 take 4.2 ms. Before the first sample, a thousand took 66 ms."""
    steps = itertools.count(1)
    [real] = page.request.get(f"{admin}/api/nodes").json()

    def replace(route: Route) -> None:
        step, old = next(steps), [65536, 73728, 1000]
        produce = {
            "buckets": [[960, 1024, 95 * step], [4096, 4608, 5 * step], old],
            "phases": {
                "disk": [[896, 960, 100 * step], old],
                "followers": [[0, 1, 1000 + 95 * step], [3072, 3328, 5 * step]],
            },
        }
        node = real | {"started_at_ms": 1, "time_ms": 1 + 10_000 * step, "apis": {"Produce": produce}}
        node["shards"] = [it | {"busy_seconds": 1 + busy * step} for it, busy in zip(real["shards"], [2, 8])]
        older = node | {"node": 2, "shards": [], "apis": {"Fetch": {"buckets": [[64, 128, 1]], "phases": {}}}}
        route.fulfill(json=[node, older, {"node": 3, "error": "timed out", "down": True}])

    page.route("**/api/nodes", replace)
    page.goto(f"{admin}/#/latency")
    cells = page.get_by_role("row", name="Produce").get_by_role("cell")
    expect(cells).to_have_text(["Produce", "1", "10", "992 µs", "4.35 ms", "followers", "928 µs", "3.2 ms"])
    expect(page.locator("p.warn")).to_contain_text(["Node 2 runs an older release", "no metrics of node 3"])
    page.locator("#period").select_option("all")
    expect(cells).to_contain_text(["69.6 ms", "disk"])

    page.get_by_role("link", name="Shards").click()
    expect(page.locator("td:nth-child(3)")).to_have_text(["80 %", "20 %"])
    expect(page.locator("p.warn")).to_have_text(["There are no metrics of node 3: timed out"])
    screenshot(page, "shards")

    page.get_by_role("link", name="Overview").click()
    expect(page.locator(".chart", has_text="Produce requests")).to_contain_text("node 1: 4.35 ms")
    expect(page.locator(".tile", has_text="Produce, p99")).to_contain_text("4.35 ms")
    screenshot(page, "overview-p99")
    page.unroute_all(behavior="wait")


def main() -> None:
    expect.set_options(timeout=70_000)
    with tempfile.TemporaryDirectory() as folder, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM)
        page = browser.new_page(viewport={"width": 1280, "height": 720})
        faults: list[str] = []
        page.on("pageerror", lambda error: faults.append(str(error)))
        try:
            with start_dev(f"{folder}/data", "--cores", 2, "--set", "shards.pinned=false") as node:
                check_real_figures(page, node)
                check_known_figures(page, node.admins[0])
        finally:
            print(*faults, sep="\n", end="")
            browser.close()
        assert faults == []
    print("the console's latencies and shards: as expected")


main()

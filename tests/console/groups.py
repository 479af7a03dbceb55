"""Tests in a real browser how the console shows groups whose offsets are not in their logs.

usage: groups.py RIVERRUN [FOLDER]   saves a light and a dark screenshot of each page in FOLDER
"""

import tempfile

from common import CHROMIUM, dev, incident, screenshot
from kafka import KafkaConsumer, OffsetAndMetadata, TopicPartition
from playwright.sync_api import expect, sync_playwright


def prepare(run):
    run("topic create clicks -p 1")
    run("produce clicks", ["click"] * 510)
    run("group reset sink --topic clicks --to-offset 10 --execute")
    run("group reset done --topic clicks --to-latest --execute")
    # `group reset` would move this offset into the log.
    consumer = KafkaConsumer(bootstrap_servers=run.broker, group_id="early", enable_auto_commit=False)
    consumer.commit({TopicPartition("clicks", 0): OffsetAndMetadata(517, "", -1)})
    consumer.close()
    run("topic trim clicks --before 510 --execute")


def cells(page, name):
    return page.get_by_role("row", name=name).get_by_role("cell")


def check(page, run, admin):
    main = page.locator("main")
    page.goto(admin)
    incident(page, "Group sink has lost 500 records of clicks", "group lag sink", "config set --topic clicks")
    incident(page, "Group early is 7 records beyond the end of clicks", "group reset --topic clicks")
    expect(page.locator(".incident")).to_have_count(2)
    screenshot(page, "overview-lost")

    page.goto(f"{admin}/#/groups")
    expect(cells(page, "sink")).to_have_text(["sink", "Empty", "classic", "0", "500", "0", "clicks"], ignore_case=True)
    expect(cells(page, "early").nth(5)).to_have_text("7")
    screenshot(page, "groups-lost")

    page.goto(f"{admin}/#/topic/clicks")
    expect(cells(page, "sink").last).to_have_text("500")
    screenshot(page, "topic-lost")

    for group, text in [("sink", "500 records lost"), ("early", "7 records beyond the end of the log")]:
        page.goto(f"{admin}/#/group/{group}")
        expect(main).to_contain_text(text)
        expect(main).not_to_contain_text("has read everything")
        screenshot(page, f"group-{group}")
    page.goto(f"{admin}/#/group/done")
    expect(main).to_contain_text("has read everything")
    expect(page.get_by_role("columnheader", name="Lost")).to_have_count(0)

    for group in ["sink", "early"]:
        run(f"consume clicks --group {group} --exit")
    page.goto(f"{admin}/#/group/sink")
    expect(main).to_contain_text("has read everything")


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
    print("the console's lost records: as expected")


main()

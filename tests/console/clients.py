"""Tests the console's page of clients, and its report of rejected requests, in a real browser.

usage: clients.py RIVERRUN [FOLDER]   saves a light and a dark screenshot of each page in FOLDER
"""

import re
import socket
import struct
import tempfile
import threading

from common import CHROMIUM, HOSTILE, incident, screenshot, start_dev
from playwright.sync_api import expect, sync_playwright


def connect_in_a_loop(broker, stop):
    """Opens a connection for each ApiVersions request."""
    host, port = broker.rsplit(":", 1)
    frame = struct.pack(">hhih", 18, 0, 1, len(HOSTILE)) + HOSTILE.encode()
    while not stop.wait(0.02):
        with socket.create_connection((host, int(port)), timeout=30) as connection:
            connection.sendall(struct.pack(">i", len(frame)) + frame)
            connection.recv(65536)


def check_clients(page, node):
    stop = threading.Event()
    looping = threading.Thread(target=connect_in_a_loop, args=(node.bootstrap, stop))
    looping.start()
    try:
        page.goto(f"{node.admins[0]}/#/clients")
        cells = page.locator("tbody tr").first.get_by_role("cell")
        expect(cells.nth(0)).to_have_text(HOSTILE)
        expect(cells.nth(2)).to_contain_text("127.0.0.1")
        expect(cells.nth(4)).to_have_text(re.compile(r"^[1-9]"))
        expect(page.get_by_role("row", name="INVALID_RECORD")).to_have_count(1)
        assert page.evaluate("window.hacked") is None
        screenshot(page, "clients")
        page.locator("#grouping").select_option("user")
        expect(page.locator("tbody tr")).to_have_text([re.compile("^ANONYMOUS")])
    finally:
        stop.set()
        looping.join()


def check_rejections(page, node):
    node.run_ok("topic", "create", "profiles", "--config", "cleanup.policy=compact")
    page.goto(f"{node.admins[0]}/")
    expect(page.get_by_text("All is well")).to_be_visible()
    assert node.run("produce", "profiles", given="no key\n").returncode == 1
    page.reload()
    incident(page, "Produce requests for profiles are rejected with INVALID_RECORD", "needs keys", "riverrun clients")
    cells = page.get_by_role("region", name="Rejected requests").get_by_role("cell")
    expect(cells).to_have_text(["profiles", "Produce", "INVALID_RECORD", "1", re.compile(r"^\d+ s ago$")])
    screenshot(page, "overview-rejected")


def main():
    expect.set_options(timeout=70_000)
    with tempfile.TemporaryDirectory() as folder, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM)
        page = browser.new_page(viewport={"width": 1280, "height": 720})
        faults = []
        page.on("pageerror", lambda error: faults.append(str(error)))
        try:
            with start_dev(f"{folder}/data", "--cores", 2, "--set", "shards.pinned=false") as node:
                check_rejections(page, node)
                check_clients(page, node)
        finally:
            print(*faults, sep="\n", end="")
            browser.close()
        assert faults == []
    print("the console's clients and rejected requests: as expected")


main()

"""What the browser tests share: a development node, screenshots and incidents."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys

from playwright.sync_api import expect

CHROMIUM = "/usr/bin/chromium"
HOSTILE = '<img src=x onerror="window.hacked=1">\'`&lt;%3Cb%3E'
RIVERRUN = sys.argv[1]
SCREENSHOTS = sys.argv[2] if len(sys.argv) > 2 else None


@contextlib.contextmanager
def dev(data, *arguments, variables="", log=subprocess.DEVNULL):
    """Runs `riverrun dev`, and yields a function that runs commands against it and its first console's address.

    `variables` are assignments in the syntax of the shell. The function has the attributes `broker`, `process` and
    `start`, which runs a command in the background.
    """
    command = [RIVERRUN, "dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--cores", "1", "--data", data]
    shell = ["sh", "-c", f'exec env -u KUBERNETES_SERVICE_HOST {variables} "$@"', "sh"]
    process = subprocess.Popen([*shell, *command, *arguments], stdout=subprocess.PIPE, stderr=log, text=True)
    login = ["--command-config", f"{data}/client.properties"] if "--secure" in arguments else []
    started = [process]
    try:
        banner = ""
        while not (broker := re.search(r"listening on ([^\s,]+)", banner)):
            line = process.stdout.readline()
            assert line, f"the node did not start: {banner}"
            banner += line

        def run(words, lines=()):
            text = "".join(f"{line}\n" for line in lines)
            command = [RIVERRUN, *shlex.split(words), "-b", broker[1], *login]
            return subprocess.run(command, input=text, text=True, check=True, stdout=subprocess.PIPE).stdout

        def start(words):
            command = [RIVERRUN, *shlex.split(words), "-b", broker[1], *login]
            started.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            return started[-1]

        run.broker, run.process, run.start = broker[1], process, start
        yield run, re.search(r"admin (http://[^\s,]+)", banner)[1]
    finally:
        for command in started[1:]:
            command.kill()
            command.wait()
        process.terminate()
        process.wait()


def screenshot(page, name):
    for scheme in ["dark", "light"] if SCREENSHOTS else []:
        page.emulate_media(color_scheme=scheme)
        page.screenshot(path=f"{SCREENSHOTS}/{name}-{scheme}.png", full_page=True)


def incident(page, title, *texts):
    """Waits for an incident with its start and the given texts, and returns it."""
    card = page.locator(".incident").filter(has=page.get_by_role("heading", name=title))
    for text in ["since", *texts]:
        expect(card).to_contain_text(text)
    expect(page.get_by_text("All is well")).to_have_count(0)
    return card


def kill(data, node):
    with open(f"{data}/{node}/pid") as file:
        os.kill(int(file.read()), signal.SIGKILL)

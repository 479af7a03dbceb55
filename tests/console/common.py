"""What the browser tests share: a development node, screenshots and incidents."""

import contextlib
import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

from playwright.sync_api import expect

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from launcher import Dev

CHROMIUM = "/usr/bin/chromium"
HOSTILE = '<img src=x onerror="window.hacked=1">\'`&lt;%3Cb%3E'
RIVERRUN = sys.argv[1]
SCREENSHOTS = sys.argv[2] if len(sys.argv) > 2 else None


def start_dev(data, *arguments, **options):
    """Starts `riverrun dev` with a console. Its log is the file DATA.log, unless `log` names another."""
    log = Path(options.pop("log", f"{data}.log"))
    return Dev(RIVERRUN, data, log, "--admin", "127.0.0.1:0", *arguments, **options)


@contextlib.contextmanager
def dev(data, *arguments, variables="", **options):
    """Runs `riverrun dev`, and yields a function that runs commands against it and its first console's address.

    `variables` are assignments in the syntax of the shell. The function has the attributes `broker`, `process` and
    `start`, which runs a command in the background.
    """
    shell = ["sh", "-c", f'exec env -u KUBERNETES_SERVICE_HOST {variables} "$@"', "sh"]
    with start_dev(data, "--cores", 1, *arguments, prefix=shell, **options) as node, contextlib.ExitStack() as started:
        started.callback(node.stop)
        if "--secure" in arguments:
            node.client_options = ["--command-config", f"{data}/client.properties"]

        def run(words, lines=()):
            return node.run_ok(*shlex.split(words), given="".join(f"{line}\n" for line in lines))

        def start(words):
            quiet = subprocess.DEVNULL
            process = subprocess.Popen(node.command(*shlex.split(words)), stdout=quiet, stderr=quiet)
            started.enter_context(process)
            started.callback(process.kill)
            return process

        run.broker, run.process, run.start = node.bootstrap, node, start
        yield run, node.admins[0]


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

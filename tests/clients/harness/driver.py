"""The harness's side of a driver process: requests, replies and group member events."""

import json
import os
import queue
import signal
import subprocess
import threading
import time

from launcher import Failed


def expect(condition, what):
    if not condition:
        raise Failed(what)


class Driver:
    """One driver process. Its events are passed to the function `listener`, if that is set."""

    def __init__(self, client, bootstrap, log):
        self.client = client
        self.replies = queue.Queue()
        self.listener = None
        self.log = log
        self.process = subprocess.Popen(
            [*client.command, bootstrap],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=open(log, "ab"),
            env=os.environ | client.environment,
            text=True,
            start_new_session=True,
        )
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self):
        for line in self.process.stdout:
            message = json.loads(line)
            if "event" not in message:
                self.replies.put(message)
            elif self.listener:
                self.listener(message)
        self.replies.put({"error": "the driver's process ended"})

    def call(self, do, **fields):
        self.send(do, **fields)
        return self.receive(do)

    def send(self, do, **fields):
        try:
            self.process.stdin.write(json.dumps({"do": do, **fields}) + "\n")
            self.process.stdin.flush()
        except BrokenPipeError:
            raise Failed(f"{self.client.name}'s driver is gone{self.log_tail()}") from None

    def receive(self, do, seconds=40):
        """Returns the reply to the oldest pending request. `do` names that request in errors."""
        try:
            reply = self.replies.get(timeout=seconds)
        except queue.Empty:
            raise Failed(f"{self.client.name} did not {do} within {seconds} s{self.log_tail()}") from None
        if "error" in reply:
            raise Failed(f"{self.client.name}, request {do}: {reply['error']}{self.log_tail()}")
        return reply["reply"]

    def log_tail(self):
        with open(self.log, errors="replace") as log:
            lines = log.read().splitlines()[-8:]
        return "".join(f"\n      | {line}" for line in lines)

    def kill(self):
        """Kills the driver's process group, and returns the time in Unix microseconds."""
        try:
            os.killpg(self.process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        self.process.wait()
        return time.time_ns() // 1000

    def stop(self):
        """Stops a driver that has no group member."""
        self.process.stdin.close()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.kill()


class Drivers:
    """A pool of drivers for one client. A process is reused after its member has left."""

    def __init__(self, client, bootstrap, scratch):
        self.client, self.bootstrap, self.scratch = client, bootstrap, scratch
        self.idle, self.all = [], []

    def take(self):
        if self.idle:
            return self.idle.pop()
        log = self.scratch / f"{self.client.name}-{len(self.all)}.log"
        driver = Driver(self.client, self.bootstrap, log)
        self.all.append(driver)
        return driver

    def release(self, driver):
        self.idle.append(driver)

    def call(self, do, **fields):
        """Sends a request to an idle driver."""
        driver = self.take()
        reply = driver.call(do, **fields)
        self.release(driver)
        return reply

    def stop(self):
        for driver in self.idle:
            driver.stop()
        for driver in self.all:
            driver.kill()

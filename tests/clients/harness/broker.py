"""The broker under test: a node or cluster of the built binary, or a broker that is already running."""

from launcher import Dev, program

# Run the log cleaner often, so that no case has to wait for it.
SETTINGS = ("--set", "log.cleaner.backoff.ms=100")
STOP_SECONDS_MAX = 30


class Broker:
    def __init__(self, scratch, bootstrap=None, nodes=1):
        self.dev = None
        if bootstrap is None:
            self.dev = Dev(program(), scratch / "data", scratch / "broker.log", *SETTINGS, nodes=nodes)
        self.bootstrap = self.dev.bootstrap if self.dev else bootstrap

    def stop(self):
        """Shuts the broker down and returns its exit code."""
        return self.dev.stop(STOP_SECONDS_MAX) if self.dev else 0

"""Starts riverrun nodes for the test suites and benchmarks. It needs Python's standard library and `setpriv`.

    with Dev(program(), scratch / "data", scratch / "log") as node:
        node.run_ok("topic", "create", "orders")

    with Nodes(program(), scratch, 3, REPLICATED) as nodes:
        nodes.start_all()
        nodes.await_health()
        nodes.crash()

`Dev` runs `riverrun dev`, `Node` runs one `riverrun serve`, and `Nodes` configures a cluster of them. `Process` runs any
other server. They all wait for conditions instead of fixed times, put the end of the log into their errors, and end
with the script, even if that is killed. `reserve_port` lets several suites run at the same time.

A Python script needs the directory `tests` in its module path. A shell script sources `tests/launcher/functions.sh`.
"""

from .commands import Commands, program
from .nodes import REPLICATED, Dev, Node, Nodes
from .ports import reserve_address, reserve_port
from .process import Process
from .waiting import SECONDS, Failed, holds_within, until

__all__ = [
    "REPLICATED",
    "SECONDS",
    "Commands",
    "Dev",
    "Failed",
    "Node",
    "Nodes",
    "Process",
    "holds_within",
    "program",
    "reserve_address",
    "reserve_port",
    "until",
]

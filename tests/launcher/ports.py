"""Reserves loopback ports.

A port that is found by binding and closing a socket can go to another program before the server binds it, or while the
server restarts. So the socket stays bound, but never listens. The kernel then gives the port neither to a bind to port 0
nor to an outgoing connection, and refuses connections to it. A server can still listen there if it sets SO_REUSEADDR,
as riverrun and the servers of Java and Go do.
"""

import socket
from contextlib import ExitStack

HOST = "127.0.0.1"
_UNTIL_EXIT = ExitStack()


def reservation() -> socket.socket:
    """Returns a socket that reserves its port until it is closed."""
    holder = socket.socket()
    holder.bind((HOST, 0))
    # With this option, the bind could have shared the port of another reservation.
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return holder


def reserve_port(owner: ExitStack = _UNTIL_EXIT) -> int:
    """Reserves a port until `owner` is closed, or else until this process exits."""
    return int(owner.enter_context(reservation()).getsockname()[1])


def reserve_address(owner: ExitStack = _UNTIL_EXIT) -> str:
    """Like `reserve_port`, but returns HOST:PORT."""
    return f"{HOST}:{reserve_port(owner)}"

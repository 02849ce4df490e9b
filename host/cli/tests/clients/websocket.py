"""Checks a host's WebSockets with the client `websockets`. The argument is the URL of the guest `pusher`."""

import os
import sys
from collections.abc import Callable

from websockets.exceptions import ConnectionClosed
from websockets.sync.client import ClientConnection, connect

LIMIT = 1 << 20
WAIT = 60


def opened() -> ClientConnection:
    return connect(sys.argv[1], proxy=None, max_size=None, open_timeout=WAIT, close_timeout=WAIT)


def close_code_after(action: Callable[[ClientConnection], object]) -> int | None:
    with opened() as socket:
        try:
            action(socket)
            raise AssertionError(f"the connection stays open: {socket.recv(WAIT)!r:.80}")
        except ConnectionClosed as closed:
            return closed.rcvd.code if closed.rcvd else None


with opened() as socket:
    for message in ["", "Größe 🧶", b"", *(os.urandom(length) for length in (125, 126, 65_535, 65_536, LIMIT))]:
        socket.send(message)
        assert socket.recv(WAIT) == message
    socket.send([b"frag\xc3", b"", b"\xa9ments"], text=True)
    assert socket.recv(WAIT) == "fragéments"
    assert socket.ping(b"x" * 125).wait(WAIT)

assert close_code_after(lambda socket: socket.close(4321, "bye")) == 4321
assert close_code_after(lambda socket: socket.send(b"\xed\xa0\x80", text=True)) == 1007
assert close_code_after(lambda socket: socket.send(bytes(LIMIT + 1))) == 1009
assert close_code_after(lambda socket: socket.send([bytes(LIMIT), b"1"])) == 1009
assert close_code_after(lambda socket: socket.send("trap")) == 1011
assert close_code_after(lambda socket: socket.send(b"raw:CLOSE 2\r\n\x0f\xa0\r\n")) == 4000

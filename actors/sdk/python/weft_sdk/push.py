"""WebSockets and event streams on a route with `push`.

The host holds the connection, and delivers the messages that any actor of the app publishes to the subjects that the
connection follows. The functions take the headers of a request, so they work with any framework.
"""

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, Literal

from ._host import Data, to_bytes
from .http import Response

_EVENTS = "application/websocket-events"

Format = Literal["grip"] | None
"""With `grip`, the subject's messages are GRIP items, such as the results of `event` and `closing`."""


def _checked(subject: str) -> str:
    # A comma or a semicolon in a user's input would add subjects or options to the header.
    if not re.fullmatch("[!-~]{1,255}", subject) or re.search("[*>,;]", subject) or "" in subject.split("."):
        raise ValueError("a subject has up to 255 printable ASCII characters, without empty parts or any of * > , ;")
    return subject


def _check_route(headers: Mapping[str, str]) -> None:
    if "grip-sig" not in headers:
        raise RuntimeError("the route of this request needs `push: true` in the manifest")


def _event_text(data: str, event: str | None = None, id: str | int | None = None) -> str:
    if re.search("[\r\n]", f"{event}{id}"):
        raise ValueError("the type and the id of an event must be single lines")
    fields = [("event", event), ("id", id), *(("data", line) for line in re.split("\r\n|\r|\n", data))]
    return "".join(f"{name}: {value}\n" for name, value in fields if value is not None) + "\n"


def event_stream(
    headers: Mapping[str, str], *subjects: str, format: Format = None, first: Iterable[Mapping[str, Any]] = ()
) -> Response:
    """Returns the response that begins an event stream. Each event in `first` has the arguments of `event`."""
    _check_route(headers)
    channels = ", ".join(_checked(subject) + ("; format=grip" if format else "") for subject in subjects)
    # Some browsers and proxies report a stream as open only after its first byte.
    body = ":\n" + "".join(_event_text(**fields) for fields in first)
    return Response(body, 200, {"content-type": "text/event-stream", "grip-hold": "stream", "grip-channel": channels})


def event(data: str, *, event: str | None = None, id: str | int | None = None) -> str:
    """Returns a GRIP item to publish. Event streams get an event with these fields, and WebSockets get only `data`."""
    stream = {"content": _event_text(data, event, id)}
    return json.dumps(
        {"formats": {"http-stream": stream, "ws-message": {"content": data}, "http-response": {"body": data}}}
    )


def closing(code: int = 1000, reason: str = "") -> str:
    """Returns a GRIP item that closes all connections which follow the subject that it is published to."""
    close = {"action": "close", "code": code, "reason": reason}
    return json.dumps({"formats": dict.fromkeys(["http-stream", "ws-message", "http-response"], close)})


class WebSocket:
    """One event of a WebSocket. The host sends each event as a POST request to the WebSocket's URL.

    Return `response()` to accept the connection and to carry out the calls of the other methods. To reject the
    connection, return a response with a status such as 401 instead.
    """

    event: Literal["open", "message", "close"] | None = None
    """What has happened, or `None` if the request does not belong to a WebSocket."""
    data: str | bytes = ""
    """The message, or the reason of a close."""
    code: int | None = None
    """The close code. It is 1005 if the close frame had no code, and 1006 if the connection broke."""
    protocol: str | None = None
    """The subprotocol with which the connection is accepted. It must be one that the client has offered."""

    def __init__(self, headers: Mapping[str, str], body: bytes) -> None:
        _check_route(headers)
        self.id: str = headers.get("connection-id", "")
        self.state: Any = json.loads(headers.get("meta-state", "null"))
        """A small JSON value that the host keeps until the next event of this connection."""
        self._events: list[bytes] = []
        if headers.get("content-type") != _EVENTS:
            return
        line, _, rest = body.partition(b"\r\n")
        kind, content = line.partition(b" ")[0], rest[:-2]
        if kind == b"OPEN":
            self.event = "open"
            self._events.append(b"OPEN\r\n")
        elif kind in (b"TEXT", b"BINARY"):
            self.event, self.data = "message", content.decode() if kind == b"TEXT" else content
        else:
            self.event, self.data = "close", content[2:].decode()
            self.code = 1006 if kind == b"DISCONNECT" else int.from_bytes(content[:2], "big") or 1005

    def _add(self, kind: bytes, content: bytes) -> None:
        self._events.append(b"%b %x\r\n%b\r\n" % (kind, len(content), content))

    def _control(self, **message: str | None) -> None:
        self._add(b"TEXT", b"c:" + json.dumps(message).encode())

    def send(self, data: Data) -> None:
        """Sends a string as a text message, and bytes as a binary message."""
        self._add(b"TEXT" if isinstance(data, str) else b"BINARY", b"m:" + to_bytes(data))

    def subscribe(self, subject: str, *, format: Format = None) -> None:
        self._control(type="subscribe", channel=_checked(subject), format=format)

    def unsubscribe(self, subject: str) -> None:
        self._control(type="unsubscribe", channel=subject)

    def close(self, code: int = 1000, reason: str = "") -> None:
        self._add(b"CLOSE", code.to_bytes(2, "big") + reason.encode())

    def response(self) -> Response:
        if self.event is None:
            return Response("Open a WebSocket here.\n", 426)
        headers = {
            "content-type": _EVENTS,
            "sec-websocket-extensions": "grip",
            "set-meta-state": json.dumps(self.state),
        }
        if self.protocol:
            headers["sec-websocket-protocol"] = self.protocol
        return Response(b"".join(self._events), 200, headers)

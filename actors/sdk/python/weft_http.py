"""Requests and responses as plain values, on top of wasi:http. Bodies are held in memory."""

import json
import traceback
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qsl, unquote

from componentize_py_types import Err, Ok
from wit_world import exports
from wit_world.imports import http_types as http
from wit_world.imports.streams import StreamError_Closed

# The most that a stream of WASI takes at once.
CHUNK = 4096


@dataclass
class Request:
    method: str
    path: str
    query: dict[str, str]
    headers: dict[str, str]
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass
class Response:
    """A body that is neither text nor bytes is sent as JSON."""

    body: Any = b""
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)


class Handler(exports.IncomingHandler):
    def respond(self, request: Request) -> Response:
        raise NotImplementedError

    def handle(self, request: http.IncomingRequest, response_out: http.ResponseOutparam) -> None:
        try:
            head, content = _encode(self.respond(_read(request)))
        except Exception:  # noqa: BLE001 (the client gets an answer in any case)
            traceback.print_exc()
            head, content = _encode(Response("Internal Server Error\n", 500))
        body = head.body()
        http.ResponseOutparam.set(response_out, Ok(head))
        with body.write() as stream:
            for at in range(0, len(content), CHUNK):
                stream.blocking_write_and_flush(content[at : at + CHUNK])
        http.OutgoingBody.finish(body, None)


def _read(request: http.IncomingRequest) -> Request:
    method = request.method()
    name = getattr(method, "value", type(method).__name__.removeprefix("Method_").upper())
    path, _, query = (request.path_with_query() or "/").partition("?")
    with request.headers() as fields:
        headers = {key.lower(): value.decode("latin-1") for key, value in fields.entries()}
    content = bytearray()
    with request.consume() as body, body.stream() as stream:
        try:
            while True:
                content += stream.blocking_read(16 * CHUNK)
        except Err as error:
            if not isinstance(error.value, StreamError_Closed):
                raise
    return Request(name, unquote(path), dict(parse_qsl(query, keep_blank_values=True)), headers, bytes(content))


def _encode(response: Response) -> tuple[http.OutgoingResponse, bytes]:
    match response.body:
        case str(text):
            content, kind = text.encode(), "text/plain; charset=utf-8"
        case bytes(content):
            kind = "application/octet-stream"
        case value:
            content, kind = json.dumps(value).encode(), "application/json"
    headers = {"content-type": kind} | {key.lower(): value for key, value in response.headers.items()}
    head = http.OutgoingResponse(http.Fields.from_list([(key, value.encode()) for key, value in headers.items()]))
    head.set_status_code(response.status)
    return head, content

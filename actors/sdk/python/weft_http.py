"""The class-based form of a handler, which the templates of Weft 0.2 used. Newer apps define a function `app`."""

from typing import Any

from weft_sdk._server import Server
from weft_sdk.http import Request, Response

__all__ = ["Handler", "Request", "Response"]


class Handler:
    """The base class of `IncomingHandler` in app.py."""

    _server: Server

    def __new__(cls) -> "Handler":
        # A subclass need not call `__init__` of this class.
        handler = super().__new__(cls)
        handler._server = Server(handler.respond)
        return handler

    def respond(self, request: Request) -> Response:
        raise NotImplementedError

    def handle(self, request: Any, response_out: Any) -> None:
        self._server.handle(request, response_out)

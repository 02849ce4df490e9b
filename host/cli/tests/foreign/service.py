"""Returns the body of a request, by WASI 0.3."""

import wit_world
from componentize_py_types import Ok
from wit_world import exports
from wit_world.imports.wasi_http_types import Fields, Request, Response


class Handler(exports.Handler):
    async def handle(self, request: Request) -> Response:
        _, done = wit_world.result_unit_wasi_http_types_error_code_future(lambda: Ok(None))
        body, trailers = Request.consume_body(request, done)
        return Response.new(Fields(), body, trailers)[0]

"""A component for Spin's SDK 4 or 5. It imports all of Spin's interfaces."""

from spin_sdk import http, key_value


class HttpHandler(http.Handler):
    async def handle_request(self, request: http.Request) -> http.Response:
        with await key_value.open_default() as store:
            await store.set("key", b"stored")
            return http.Response(200, {}, await store.get("key"))

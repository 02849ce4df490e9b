"""A component for Spin's SDK 3. It imports all of Spin's interfaces."""

from spin_sdk import http, key_value


class IncomingHandler(http.IncomingHandler):
    def handle_request(self, request: http.Request) -> http.Response:
        with key_value.open_default() as store:
            store.set("key", b"stored")
            return http.Response(200, {}, store.get("key"))

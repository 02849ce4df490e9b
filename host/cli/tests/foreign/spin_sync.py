"""A component for Spin's SDK 3. It imports all of Spin's interfaces."""

from spin_sdk import http, key_value
from spin_sdk.wit.imports import batch, wasi_keyvalue_store


class IncomingHandler(http.IncomingHandler):
    def handle_request(self, request: http.Request) -> http.Response:
        with key_value.open_default() as store:
            store.set("key", b"stored")
        found = dict(batch.get_many(wasi_keyvalue_store.open("default"), ["key", "missing"]))
        assert found["missing"] is None
        return http.Response(200, {}, found["key"])

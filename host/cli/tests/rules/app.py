"""The actor in Python for the table in tests/it/project/rules.rs."""

import asyncio
import logging
import os
import random
from typing import Any

from weft_sdk import kv
from weft_sdk.http import fetch_async

TOKEN = os.environ["TOKEN"]
print("the actor starts")
if os.environ["MODE"] == "fail":
    raise ValueError("a setting is missing")
if os.environ["MODE"] == "write":
    kv.open().set("a", "b")


async def app(scope: dict[str, Any], receive: Any, send: Any) -> None:
    if scope["type"] != "http":
        return
    path, text, head = scope["path"], "", {"type": "http.response.start", "status": 200}
    while (message := await receive())["more_body"]:
        text += message["body"].decode()

    if path == "/later":
        asyncio.get_running_loop().call_later(int(text) / 1000, print, f"fired after {text}")
    if path == "/endless":
        asyncio.create_task(asyncio.Event().wait())
    if path == "/request":
        asyncio.create_task(fetch_async(text))
    if path == "/recover":
        try:
            await fetch_async(text)
        except Exception:
            logging.exception("the request failed")

    if path == "/stream":
        await send(head)
    if path in ("/ask", "/stream"):
        asked = asyncio.create_task(fetch_async(text))
        if (await receive())["type"] == "http.disconnect":
            asked.cancel()
            print(f"the client of {path} has left")
    if path != "/stream":
        await send(head)
    await send({"type": "http.response.body", "body": f"{TOKEN} {random.random()}".encode()})

"""The actor in Python for the table in tests/it/project/rules.rs."""

import asyncio
import os
import random

from weft_sdk import kv
from weft_sdk.http import Request, Response, fetch_async

TOKEN = os.environ["TOKEN"]
print("the actor starts")
if os.environ["MODE"] == "fail":
    raise ValueError("a setting is missing")
if os.environ["MODE"] == "write":
    kv.open().set("a", "b")


async def app(request: Request) -> Response:
    text = request.body.decode()
    if request.path == "/later":
        asyncio.get_running_loop().call_later(int(text) / 1000, print, f"fired after {text}")
    if request.path == "/endless":
        asyncio.create_task(asyncio.Event().wait())
    if request.path == "/request":
        asyncio.create_task(fetch_async(text))
    return Response(f"{TOKEN} {random.random()}")

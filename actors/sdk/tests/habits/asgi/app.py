"""An ASGI app that leaves tasks behind, reads unusual types, and asks a Flask app with a limiter."""

import asyncio
from typing import Any

import flask
import flask_limiter
import limiter_store  # noqa: F401
import psycopg
import psycopg_pool

from weft_sdk import kv

inner = flask.Flask(__name__)
limiter = flask_limiter.Limiter(lambda: "all", app=inner, default_limits=["2/minute"], storage_uri="weft://")
inner.add_url_rule("/", "index", lambda: "")
pool = psycopg_pool.ConnectionPool(max_size=5)


async def write(key: str) -> None:
    await asyncio.sleep(0.2)
    kv.open().set(key, "written")


async def fail() -> None:
    raise ValueError("the mail was refused")


async def read_queue(queue: asyncio.Queue[str]) -> None:
    while True:
        await write(await queue.get())


async def lifespan(state: dict[str, Any], receive: Any, send: Any) -> None:
    await receive()
    state["queue"] = asyncio.Queue()
    reader = asyncio.create_task(read_queue(state["queue"]))
    await send({"type": "lifespan.startup.complete"})

    await receive()
    reader.cancel()
    await send({"type": "lifespan.shutdown.complete"})


async def remind() -> None:
    await asyncio.sleep(3600)


async def app(scope: dict[str, Any], receive: Any, send: Any) -> None:
    if scope["type"] == "lifespan":
        return await lifespan(scope["state"], receive, send)

    status, body = 200, ""
    if scope["path"].endswith("/limited"):
        status = inner.test_client().get("/").status_code
    elif scope["path"].endswith("/types"):
        with pool.connection() as connection:
            body = repr(connection.execute("SELECT point(1, 2), '12:30+00'::timetz").fetchone())
    elif scope["path"].endswith("/hiding"):
        try:
            pool.getconn().execute("SELECT * INTO TEMP wide FROM wide")
        except psycopg.NotSupportedError as error:
            body = str(error)
    elif scope["path"].endswith("/queue"):
        scope["state"]["queue"].put_nowait("queue")
    else:
        asyncio.create_task(write("asgi"))
        asyncio.create_task(fail())
        _ = asyncio.create_task(remind())

    await send({"type": "http.response.start", "status": status})
    await send({"type": "http.response.body", "body": body.encode()})

"""A plain handler that leaves work behind, and uses a package that hashes through other packages."""

import asyncio
import os

import requests
from fastapi_users.password import PasswordHelper
from requests.adapters import HTTPAdapter, Retry

from weft_sdk import kv
from weft_sdk.http import Request, Response

os.environ.setdefault("GREETING", "none")


async def write(key: str) -> None:
    """Waits until the client has shown that it got the response."""
    while kv.open().get(f"go{key}") is None:
        await asyncio.sleep(0.02)
    kv.open().set(key, "written")


def ask(method: str, port: str, retries: int) -> str:
    session = requests.Session()
    session.mount("http://", HTTPAdapter(max_retries=Retry(retries, status_forcelist=[503])))
    try:
        return str(session.request(method, f"http://127.0.0.1:{port}").status_code)
    except requests.RequestException as error:
        return type(error).__name__


def ask_with_authorities(file: str) -> str:
    try:
        return str(requests.get("http://127.0.0.1:1", verify=requests.certs.where() if file == "public" else file))
    except (ValueError, requests.RequestException) as error:
        return type(error).__name__


async def app(request: Request) -> Response:
    if port := request.query.get("port"):
        return Response(ask(request.query["method"], port, int(request.query["retries"])))
    if file := request.query.get("verify"):
        return Response(ask_with_authorities(file))
    if request.query.get("hash"):
        return Response(PasswordHelper().hash("secret"))
    if key := request.query.get("read"):
        kv.open().set(f"go{key}", "")
        return Response(kv.open().get(key) or "")

    asyncio.create_task(write("task"))
    asyncio.get_running_loop().call_later(0.05, kv.open().set, "timer", "written")
    _ = asyncio.get_running_loop().call_later(3600, print)
    return Response("accepted")

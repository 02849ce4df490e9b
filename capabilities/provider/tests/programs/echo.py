"""Serves the interface of the test actor `callee` as a provider, in the same way as `echo.rs`."""

import asyncio
import builtins
import os
import time

from bindings import echo
from weft_provider import Context, Err, run


class Echo(echo.Handler):
    def bytes(self, _: Context, value: builtins.bytes) -> builtins.bytes:
        return value

    def text(self, _: Context, value: str) -> str:
        return value + os.environ["VERSION"]

    async def mix(self, context: Context, value: echo.Everything) -> echo.Everything:
        return await echo.mix(context.actor("callee"), value)

    def sum(self, _: Context, first: int, rest: list[int], more: int | None) -> int:
        return first + sum(rest) + (more or 0)

    def nothing(self, _: Context) -> None:
        check()

    def refuse(self, _: Context, reason: str) -> echo.Point:
        raise Err(echo.Shape_Named(reason))

    def trap(self, _: Context) -> None:
        raise StopIteration("the provider was asked to fail")

    async def burn(self, _: Context) -> None:
        await asyncio.Event().wait()

    def hoard(self, _: Context) -> None:
        os._exit(3)

    def wait(self, _: Context, milliseconds: int) -> int:
        with open(os.environ["CALLS"], "a") as calls:
            calls.write("\n")
        time.sleep(milliseconds / 1000)
        return milliseconds

    def deep(self, context: Context, n: int) -> int:
        return asyncio.run(echo.deep(context.actor("callee"), n))

    def repeat(self, _: Context, n: int, length: int) -> list[int]:
        raise RuntimeError("only actors measure calls")

    def calls_before(self, _: Context) -> int:
        # The value does not fit the type, which must fail the call.
        return -1


def check() -> None:
    assert os.environ["VERSION"] != "unhealthy", "this version is unhealthy"
    assert not os.path.exists("broken"), "the backend is broken"


run(*([] if os.environ["VERSION"] == "empty" else [Echo()]), check=check)

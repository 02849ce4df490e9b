"""Reads and writes the streams of WASI."""

from collections.abc import Iterator
from typing import Any

from componentize_py_types import Err
from wit_world.imports.streams import StreamError_Closed

# The most bytes that `blocking_write_and_flush` accepts.
_SHORT_LEN = 4096
_READ_LEN = 1 << 20


def read_chunks(stream: Any) -> Iterator[bytes]:
    """Reads `stream` to its end, and then closes it."""
    with stream:
        while True:
            try:
                chunk = stream.blocking_read(_READ_LEN)
            except Err as error:
                if isinstance(error.value, StreamError_Closed):
                    return
                failure = error.value.value.to_debug_string()
                break
            yield chunk
    raise OSError(f"failed to read a body: {failure}")


def write_all(stream: Any, data: bytes) -> None:
    if len(data) <= _SHORT_LEN:
        stream.blocking_write_and_flush(data)
        return
    at = 0
    while at < len(data):
        room = stream.check_write()
        stream.write(data[at : at + room])
        stream.blocking_flush()
        at += room


async def read_all_async(stream: Any) -> bytes:
    """Like `read_chunks`, but lets other tasks run meanwhile."""
    from ._loop import ready

    chunks = []
    with stream:
        try:
            while True:
                await ready(stream.subscribe())
                chunks.append(stream.read(_READ_LEN))
        except Err as error:
            if isinstance(error.value, StreamError_Closed):
                return b"".join(chunks)
            failure = error.value.value.to_debug_string()
    raise OSError(f"failed to read a body: {failure}")


async def write_all_async(stream: Any, data: bytes) -> None:
    from ._loop import ready

    at = 0
    while at < len(data):
        if room := stream.check_write():
            stream.write(data[at : at + room])
            stream.flush()
            at += room
        await ready(stream.subscribe())

"""The actor in Python for tests/it/project/streams.rs."""

import asyncio
from collections.abc import AsyncIterator

from fastapi import BackgroundTasks, FastAPI
from fastapi.responses import StreamingResponse
from opentelemetry import trace

app = FastAPI()


async def answer(pause: float) -> AsyncIterator[str]:
    try:
        while True:
            yield "token\n"
            await asyncio.sleep(pause)
    finally:
        await asyncio.sleep(0.02)
        print("the usage is stored")


@app.get("/stream")
async def stream(tasks: BackgroundTasks, pause: float = 0.02) -> StreamingResponse:
    tasks.add_task(print, f"the task has run after a pause of {pause}")
    return StreamingResponse(answer(pause))


@app.get("/mark")
async def mark() -> str:
    trace.get_current_span().set_status(trace.StatusCode.ERROR)
    return "sorry"

"""The handler of the Python template, as a FastAPI app."""

from fastapi import FastAPI
from fastapi.responses import PlainTextResponse

app = FastAPI()


@app.get("/{path:path}")
async def hello(path: str) -> PlainTextResponse:
    return PlainTextResponse(f"Hello from /{path}\n")

"""Replaces the server uvicorn, which apps import to start themselves. The host serves an actor."""

from typing import NoReturn


def run(*_: object, **options: object) -> NoReturn:
    raise RuntimeError('the host serves the app: call uvicorn.run only under `if __name__ == "__main__"`')

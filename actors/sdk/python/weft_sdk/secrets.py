"""The actor's `secrets` in the manifest."""

from wit_world.imports import reveal, secrets

from ._host import call, text, to_bytes
from .errors import StoreError


def get_bytes(key: str) -> bytes:
    """Raises `StoreError` if the secret is missing."""
    try:
        return to_bytes(call(lambda: reveal.reveal(secrets.get(text(key)))).value)
    except StoreError as error:
        if error.code != "not-found":
            raise
    raise StoreError(f"the actor has no secret `{key}`: add that key to its `secrets` in the manifest", "not-found")


def get(key: str) -> str:
    """Like `get_bytes`, but returns text."""
    return get_bytes(key).decode()

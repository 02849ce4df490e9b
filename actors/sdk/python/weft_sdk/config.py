"""The actor's `config` in the manifest."""

from wit_world.imports import config

from ._host import call, text


def get(key: str, default: str | None = None) -> str | None:
    value = call(lambda: config.get(text(key)))
    return default if value is None else value


def all() -> dict[str, str]:
    """Returns the whole `config`, without the keys in which the host describes the actor's links."""
    return {key: value for key, value in call(config.get_all) if not key.startswith("weft.link.")}

"""Message brokers."""

from typing import TYPE_CHECKING

from wit_world.imports import consumer
from wit_world.imports.messaging_types import BrokerMessage

from ._host import Data, call, text, to_bytes, whole

if TYPE_CHECKING:
    from .links import Link

_INTERFACES = ("wasmcloud:messaging/consumer",)

Message = BrokerMessage
"""A message has a `subject`, a `body` of bytes, and `reply_to`, which is the subject for a reply or `None`."""


def publish(subject: str, body: Data, *, link: "Link | None" = None) -> None:
    call(lambda: consumer.publish(Message(text(subject), to_bytes(body), None)), link, _INTERFACES)


def request(subject: str, body: Data, *, timeout: float = 5, link: "Link | None" = None) -> bytes:
    """Publishes a message, and returns the body of the first reply. `timeout` is in seconds."""
    timeout_ms = whole(round(timeout * 1000), 32)
    return call(lambda: consumer.request(text(subject), to_bytes(body), timeout_ms), link, _INTERFACES).body

"""A messaging provider whose broker is in its own memory."""

import random
import re

from weft_provider import run
from weft_provider.messaging import Broker, Message, Subscription


class Memory(Broker):
    def __init__(self) -> None:
        self.groups: dict[tuple[str, str], list[Subscription]] = {}

    async def publish(self, message: Message) -> bool:
        found = [members for (pattern, _), members in self.groups.items() if re.fullmatch(pattern, message.subject)]
        for members in filter(None, found):
            random.choice(members).deliver(message)
        return any(found)

    async def subscribe(self, subscription: Subscription) -> None:
        pattern = re.escape(subscription.pattern).replace(r"\*", "[^.]+").replace(">", ".+")
        members = self.groups.setdefault((pattern, subscription.group), [])
        members.append(subscription)
        subscription.ready()
        await subscription.ending.wait()
        members.remove(subscription)


run(Memory())

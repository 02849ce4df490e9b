"""The context of a provider's function or task, and calls from a provider to actors."""

import asyncio
import secrets
import time
from dataclasses import dataclass, field
from typing import Any

import cbor2
import nats.errors
from nats.aio.client import Client

from .wit import Function, Mismatch

# The time limit of a call from a task, which equals the default timeout of actors.
TIMEOUT_S = 30.0
# How often a call is offered to the hosts, and the pause between two offers. A host that drains rejects calls, and a
# host may start the provider shortly before it has loaded the actor.
OFFERS_MAX = 20
OFFER_PAUSE_S = 0.1


class CallError(Exception):
    """A call returned no result. If `may_have_run` is false, the call is safe to repeat."""

    def __init__(self, kind: str, detail: str, *, may_have_run: bool = False) -> None:
        super().__init__(detail)
        self.kind = kind
        self.may_have_run = may_have_run


@dataclass
class Lattice:
    """The state that all contexts of a provider share."""

    client: Client
    name: str
    provider: str
    stopping: asyncio.Event = field(default_factory=asyncio.Event)
    # Is set by a failed call, and starts the next health check early.
    call_failed: asyncio.Event = field(default_factory=asyncio.Event)
    # The event loop in which `client` runs.
    loop: asyncio.AbstractEventLoop | None = None
    # The calls and subscriptions for which a stopping process waits.
    work: set["asyncio.Future[Any]"] = field(default_factory=set)

    def track(self, work: "asyncio.Future[Any]") -> None:
        self.work.add(work)
        work.add_done_callback(self.work.discard)


@dataclass(frozen=True)
class Context:
    """Describes the call that a function is serving, and lets a function or a task call actors."""

    _lattice: Lattice
    caller: str | None = None
    """The full name of the calling actor, or None in a task."""
    _trace: dict[str, Any] = field(default_factory=dict)
    _deadline: float | None = None

    @property
    def traceparent(self) -> str | None:
        """The W3C `traceparent` of the call, if the call belongs to a distributed trace."""
        return self._trace.get("trace") or None

    @property
    def stopping(self) -> asyncio.Event:
        """Is set when the process is told to stop. A task should then finish its current event and return."""
        return self._lattice.stopping

    def actor(self, name: str, timeout: float | None = None) -> "Actor":
        """Names an actor of the provider's app as the target of calls, which take at most `timeout` seconds.

        The default limit is the deadline of the call that is being served, or 30 s in a task.
        """
        if not (name.isascii() and name.replace("-", "").isalnum()):
            raise ValueError(f"{name!r} is not the name of an actor in the provider's app")
        return Actor(self, name, timeout)


@dataclass(frozen=True)
class Actor:
    """An actor that the provider calls. Pass it to a function of an imported interface."""

    _context: Context
    name: str
    timeout: float | None

    async def _call(self, function: Function, *args: Any) -> Any:
        loop = self._context._lattice.loop
        if loop and loop is not asyncio.get_running_loop():
            # A plain method has called `asyncio.run` in its thread.
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self._call(function, *args), loop))
        encoded = cbor2.dumps(function.parameters.write(args))
        deadline = time.monotonic() + (TIMEOUT_S if self.timeout is None else self.timeout)
        if self.timeout is None:
            deadline = self._context._deadline or deadline
        for _ in range(OFFERS_MAX):
            reply = await self._offer(function, encoded, max(0, deadline - time.monotonic()))
            is_rejected = reply.get("err") in ("unavailable", "not-found") and reply.get("started") is False
            if not is_rejected or time.monotonic() + OFFER_PAUSE_S >= deadline:
                break
            await asyncio.sleep(OFFER_PAUSE_S)
        if "ok" in reply:
            try:
                return function.read_result(reply["ok"])
            except Mismatch as error:
                reply = {"err": "trap", "detail": f"`{function.name}` returned a value of another type: {error}"}
        detail = f"the call of the actor {self.name} failed: {reply.get('detail')}"
        raise CallError(reply["err"], detail, may_have_run=reply.get("started", True))

    async def _offer(self, function: Function, args: bytes, seconds: float) -> dict[str, Any]:
        lattice = self._context._lattice
        if not lattice.client.is_connected:
            # The client would buffer the request, and might send it after its deadline.
            return {"err": "unavailable", "started": False, "detail": "the provider is not connected to NATS"}
        target = f"{lattice.provider.rpartition('/')[0]}/{self.name}"
        request = self._context._trace | {
            "v": 1,
            "id": secrets.token_bytes(16),
            "to": target,
            "if": function.interface,
            "fn": function.name,
            "args": args,
            "ttl": int(seconds * 1000),
            "sent": 0,
            "hops": 0,
            "by": lattice.provider,
        }
        subject = f"weft.{lattice.name}.front.{target.replace('/', '.')}"
        try:
            return cbor2.loads((await lattice.client.request(subject, cbor2.dumps(request), seconds)).data)
        except nats.errors.NoRespondersError:
            return {"err": "unavailable", "started": False, "detail": "no host is connected to NATS"}
        except nats.errors.MaxPayloadError:
            return {"err": "denied", "started": False, "detail": "the arguments do not fit into a NATS message"}
        except nats.errors.TimeoutError:
            detail = "it timed out; if no call ever arrives, check that the provider's NATS user may call this actor"
            return {"err": "deadline", "detail": detail}
        except nats.errors.Error as error:
            return {"err": "unavailable", "detail": str(error)}

"""The tracer that `opentelemetry-api` uses unless the app registers a provider."""

import contextlib
import json
import os
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import componentize_py_runtime
from opentelemetry import context as contexts
from opentelemetry import trace
from opentelemetry.trace import propagation
from wit_world.imports import otel_tracing as host
from wit_world.imports import otel_types as types
from wit_world.imports.wall_clock import Datetime

from weft_boot import image

SCOPE = types.InstrumentationScope("", None, None, [])
_NO_FLAGS = host.TraceFlags(0)
_SAMPLED = trace.TraceFlags(trace.TraceFlags.SAMPLED)


def plain(text: object) -> str:
    """Replaces lone surrogates, because the bindings end the whole call if a string has one."""
    return str(text).encode(errors="replace").decode()


def _json(value: object) -> str:
    try:
        return json.dumps(value, default=str, skipkeys=True)
    except ValueError:
        # The value contains itself, and the API never raises.
        return "null"


def pairs(attributes: Mapping[str, Any] | None) -> list[Any]:
    given = ((key, value) for key, value in (attributes or {}).items() if value is not None)
    return [types.KeyValue(plain(key), _json(value)) for key, value in given]


def _datetime(nanoseconds: int | None) -> Any:
    return Datetime(*divmod(time.time_ns() if nanoseconds is None else max(0, int(nanoseconds)), 10**9))


def _context(span_id: str, trace_id: str = "") -> Any:
    return host.SpanContext(trace_id, span_id, _NO_FLAGS, False, [])


class _Host:
    """Tells the host which span is the parent of its next spans."""

    # It is `None` while the host's choice is not known.
    told: "Span | None" = None
    is_calling = False
    real: Callable[..., Any] | None = None

    @classmethod
    def watch_imports(cls) -> None:
        """Starts at the first span, so that an invocation without spans pays nothing."""
        if cls.real is None:
            real = cls.real = componentize_py_runtime.call_import

            def call_import(*args: Any) -> Any:
                if not cls.is_calling and (span := _span_in(None)) is not cls.told:
                    span.tell()
                return real(*args)

            componentize_py_runtime.call_import = call_import

    @classmethod
    def call(cls, function: Callable[..., Any], *args: Any) -> Any:
        cls.is_calling = True
        try:
            return function(*args)
        finally:
            cls.is_calling = False


class Span(trace.Span):
    def __init__(self, name: str, parent: "Span | None", kind: str = "INTERNAL", start: int | None = None) -> None:
        self._id = os.urandom(8).hex() if parent else ""
        self._name, self._parent, self._kind = name, parent, kind
        self._start = time.time_ns() if start is None else start
        self._attributes: dict[str, Any] = {}
        self._events: list[Any] = []
        self._links: list[Any] = []
        self._error: str | None = None
        self._is_ok = self._has_ended = self._is_known = False
        self.records_exception = self.fails_on_exception = True

    def __exit__(self, kind: Any, error: BaseException | None, trace_back: Any) -> None:
        if isinstance(error, Exception):
            if self.records_exception:
                self.record_exception(error)
            if self.fails_on_exception:
                self.set_status(trace.StatusCode.ERROR, f"{type(error).__name__}: {error}")
        self.end()

    def get_span_context(self) -> trace.SpanContext:
        outer = _Host.call(host.outer_span_context)
        _EXPOSED[self._id] = self
        if len(_EXPOSED) > _EXPOSED_MAX:
            del _EXPOSED[next(iter(_EXPOSED))]
        return trace.SpanContext(int(outer.trace_id, 16), int(self._id or outer.span_id, 16), False, _SAMPLED)

    def set_attribute(self, key: str, value: Any) -> None:
        self.set_attributes({key: value})

    def set_attributes(self, attributes: Mapping[str, Any]) -> None:
        self._attributes.update(attributes)
        self._changed()

    def add_event(self, name: str, attributes: Any = None, timestamp: int | None = None) -> None:
        self._events.append(host.Event(plain(name), _datetime(timestamp), pairs(attributes)))
        self._changed()

    def add_link(self, context: trace.SpanContext, attributes: Any = None) -> None:
        self._links.append(host.Link(_context(f"{context.span_id:016x}", f"{context.trace_id:032x}"), []))
        self._changed()

    def update_name(self, name: str) -> None:
        self._name = name

    def is_recording(self) -> bool:
        return not self._has_ended

    def set_status(self, status: Any, description: str | None = None) -> None:
        code = getattr(status, "status_code", status)
        self._is_ok |= code is trace.StatusCode.OK
        if self._is_ok:
            self._error = None
        elif code is trace.StatusCode.ERROR:
            self._error = getattr(status, "description", description) or ""
        self._changed()

    def record_exception(
        self, exception: BaseException, attributes: Any = None, timestamp: int | None = None, escaped: bool = False
    ) -> None:
        described = {
            "exception.type": type(exception).__name__,
            "exception.message": str(exception),
            "exception.stacktrace": "".join(traceback.format_exception(exception)),
        }
        self.add_event("exception", {**described, **(attributes or {})}, timestamp)

    def end(self, end_time: int | None = None) -> None:
        if self._parent and not self._has_ended:
            self._introduce_parent()
            self._has_ended = self._is_known = True
            if _Host.told is self:
                _Host.told = None
            self._send(self._id, end_time)

    def tell(self) -> None:
        """Makes this span the parent of the host's next spans."""
        self._introduce_parent()
        self._is_known, _Host.told = True, self
        _Host.call(host.on_start, _context(self._id or _Host.call(host.outer_span_context).span_id))

    def _introduce_parent(self) -> None:
        """The host must know a parent before its child."""
        if self._parent and self._parent._id and not self._parent._is_known:
            self._parent.tell()

    def _changed(self) -> None:
        """The span of the invocation belongs to the host, so each addition goes there at once."""
        if not self._parent:
            self._send(_Host.call(host.outer_span_context).span_id, None)
            self._attributes, self._events, self._links = {}, [], []
            self._error, self._is_ok = None, False

    def _send(self, span_id: str, end: int | None) -> None:
        status = host.Status_Unset() if self._error is None else host.Status_Error(plain(self._error))
        head = (
            _context(span_id),
            self._parent._id if self._parent else "",
            host.SpanKind[self._kind],
            plain(self._name),
        )
        details = (pairs(self._attributes), self._events, self._links, status, SCOPE, 0, 0, 0)
        _Host.call(host.on_end, host.SpanData(*head, _datetime(self._start), _datetime(end), *details))


_INVOCATION = Span("", None, start=0)
# The latest spans whose contexts the app has read, by their ids, because it may name such a span as a parent.
_EXPOSED: dict[str, Span] = {}
_EXPOSED_MAX = 256


def _ids_in(context: Any) -> trace.SpanContext | None:
    """The ids that a `NonRecordingSpan` or a propagator has put into `context`."""
    span = contexts.get_value(propagation._SPAN_KEY, context)
    ids = span.get_span_context() if isinstance(span, trace.NonRecordingSpan) else None
    return ids if ids and ids.is_valid else None


def _span_in(context: Any) -> Span:
    span = contexts.get_value(propagation._SPAN_KEY, context)
    if isinstance(span, Span):
        return span
    ids = _ids_in(context)
    return _EXPOSED.get(f"{ids.span_id:016x}", _INVOCATION) if ids else _INVOCATION


class Tracer(trace.Tracer):
    def start_span(
        self,
        name: str,
        context: Any = None,
        kind: trace.SpanKind = trace.SpanKind.INTERNAL,
        attributes: Any = None,
        links: Any = None,
        start_time: int | None = None,
        record_exception: bool = True,
        set_status_on_exception: bool = True,
        **_: Any,
    ) -> trace.Span:
        if image.is_building:
            return trace.INVALID_SPAN
        _Host.watch_imports()
        span = Span(name, _span_in(context), kind.name, start_time)
        span.records_exception, span.fails_on_exception = record_exception, set_status_on_exception
        span.set_attributes(attributes or {})
        for link in links or ():
            span.add_link(link.context)
        # A span always belongs to the invocation's trace, so a parent outside the invocation becomes a link.
        ids = _ids_in(context) if span._parent is _INVOCATION else None
        if ids and ids.span_id != _INVOCATION.get_span_context().span_id:
            span.add_link(ids)
        return span

    @contextlib.contextmanager
    def start_as_current_span(
        self,
        name: str,
        context: Any = None,
        kind: trace.SpanKind = trace.SpanKind.INTERNAL,
        attributes: Any = None,
        links: Any = None,
        start_time: int | None = None,
        record_exception: bool = True,
        set_status_on_exception: bool = True,
        end_on_exit: bool = True,
        **_: Any,
    ) -> Iterator[trace.Span]:
        span = self.start_span(name, context, kind, attributes, links, start_time)
        with trace.use_span(span, end_on_exit, record_exception, set_status_on_exception):
            yield span


def install() -> None:
    """Replaces what the API does without a provider. A registered provider would shut out the app's own."""
    api: Any = trace
    tracer, of_provider, current = Tracer(), vars(api.ProxyTracer)["_tracer"].fget, api.get_current_span
    api.ProxyTracer._tracer = property(lambda proxy: of_provider(proxy) if api._TRACER_PROVIDER else tracer)

    def get_current_span(context: Any = None) -> trace.Span:
        span: trace.Span = current(context)
        is_default = span is trace.INVALID_SPAN and not api._TRACER_PROVIDER and not image.is_building
        return _INVOCATION if is_default else span

    api.get_current_span = get_current_span

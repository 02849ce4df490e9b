"""Sends log records, exceptions and routes to the host, in the format that Weft's manual calls reports."""

import json
import logging
import math
import sys
import traceback
from collections.abc import Container
from typing import Any

from wit_world.imports import wasi_stderr

# WASI limits a blocking write to this many bytes.
_WRITE_LEN_MAX = 4096
# The host shows no more characters of a cause than this.
_CAUSE_LEN_MAX = 400
# The result of `check-write` by which a host says that it reads reports of routes.
HOST_WITH_ROUTES = 65_539
# The host ignores a route of this length.
_ROUTE_LEN_MAX = 257
# Fields that are nested more deeply become strings, which also ends cycles.
_DEPTH_MAX = 5
_STANDARD_FIELDS = {*vars(logging.makeLogRecord({})), "asctime", "message"}
_LEVELS = {logging.ERROR: "error", logging.WARNING: "warn", logging.INFO: "info", logging.DEBUG: "debug"}

# The paths of the actor's own files. The build sets them.
own_files: Container[str] = ()
# Whether the host has called the packed handler, and the stream that the reports of that request use.
is_packed = False
kept: list[Any] = []


def _send(**report: object) -> None:
    sys.stdout.flush()
    sys.stderr.flush()
    _write(**report)


def _write(**report: object) -> None:
    # A lone surrogate is not valid in the host's JSON.
    line = json.dumps(report, ensure_ascii=False).encode(errors="replace") + b"\n"
    with wasi_stderr.get_stderr() as stream:
        # This call is the mark of a report.
        stream.write_zeroes(0)
        for start in range(0, len(line), _WRITE_LEN_MAX):
            stream.blocking_write_and_flush(line[start : start + _WRITE_LEN_MAX])


def dropped(kind: str) -> None:
    """Reports that the invocation ends before a `timer` is due, or while a `task` can still run."""
    _send(dropped=kind)


def output(descriptor: int, data: bytes) -> None:
    """Sends text that was written to standard output or to standard error."""
    _write(level="info" if descriptor == 1 else "warn", message=data.decode(errors="replace"))


def route(pattern: str) -> None:
    """Reports the route that a framework has matched, unless the host would only log the report."""
    line = b'{"route":%s}\n' % json.encoder.encode_basestring_ascii(pattern[:_ROUTE_LEN_MAX]).encode()
    if is_packed:
        # Weft takes every write at once, and drops the stream itself.
        if not kept:
            kept.append(wasi_stderr.get_stderr())
        stream = kept[0]
        stream.write_zeroes(0)
        stream.write(line)
        return

    with wasi_stderr.get_stderr() as stream:
        if stream.check_write() == HOST_WITH_ROUTES:
            stream.write_zeroes(0)
            stream.blocking_write_and_flush(line)


def _text(value: object) -> str:
    try:
        return str(value)
    except Exception:
        return f"<a {type(value).__name__} that cannot be shown>"


def _plain(value: Any, depth: int = 0) -> object:
    """Converts the value of a field to a value of JSON."""
    if isinstance(value, dict) and depth < _DEPTH_MAX:
        return {_text(key): _plain(inner, depth + 1) for key, inner in value.items()}
    if isinstance(value, list | tuple) and depth < _DEPTH_MAX:
        return [_plain(inner, depth + 1) for inner in value]
    is_number = isinstance(value, int) and abs(value) < 1 << 63 or isinstance(value, float) and math.isfinite(value)
    return value if value is None or is_number else _text(value)


def _note(error: BaseException, is_uncaught: bool) -> None:
    frames = traceback.walk_tb(error.__traceback__)
    places = [f"{file[1:]}:{line}" for frame, line in frames if (file := frame.f_code.co_filename) in own_files]
    described = {"type": type(error).__name__, "message": _text(error)[:_CAUSE_LEN_MAX], "uncaught": is_uncaught}
    _send(exception={**described, "place": places[-1] if places else None})


def uncaught(error: BaseException) -> None:
    """Logs an exception that has left the app's code, and makes the call count as failed."""
    _note(error, is_uncaught=True)
    lines = traceback.format_exception(type(error), error, error.__traceback__ and error.__traceback__.tb_next)
    _send(level="error", message="".join(lines))


def is_for_host(handler: "logging.StreamHandler[Any]") -> bool:
    """Whether a handler writes to standard output or to standard error."""
    try:
        return handler.stream.fileno() in (1, 2)
    except (AttributeError, OSError, ValueError):
        return False


def record(handler: logging.Handler, entry: logging.LogRecord) -> None:
    """Sends a record. The format of `basicConfig` is not used, because it only repeats the level and the logger."""
    is_basic = getattr(handler.formatter, "_fmt", None) == logging.BASIC_FORMAT
    message = (logging.Formatter() if is_basic else handler).format(entry)
    if entry.exc_info and entry.exc_info[1]:
        _note(entry.exc_info[1], is_uncaught=False)
    fields = {key: _plain(value) for key, value in vars(entry).items() if key not in _STANDARD_FIELDS}
    level = next((name for lowest, name in _LEVELS.items() if entry.levelno >= lowest), "trace")
    _send(level=level, message=message, logger=entry.name, fields=fields)

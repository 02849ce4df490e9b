"""Replaces the native part of the package argon2-cffi with the host's hashing."""

import base64
from typing import Any

from weft_sdk import StoreError, passwords

_NAMES = ["argon2d", "argon2i", "argon2id"]
_VERSION = 19


class _Buffer:
    def __init__(self, content: int | bytes) -> None:
        self.content = b"" if isinstance(content, int) else bytes(content)


class ffi:
    """The functions of cffi that the package calls."""

    NULL = None

    @staticmethod
    def new(_: str, content: int | bytes) -> _Buffer:
        return _Buffer(content)

    @staticmethod
    def string(buffer: _Buffer) -> bytes:
        return buffer.content

    @staticmethod
    def buffer(buffer: _Buffer, _: int) -> bytes:
        return buffer.content


def _encoded(data: bytes) -> str:
    return base64.b64encode(data).decode().rstrip("=")


class lib:
    """The functions of the C library. The status of a failure is its message."""

    ARGON2_VERSION_NUMBER, ARGON2_OK = _VERSION, 0
    ARGON2_VERIFY_MISMATCH = "The password does not match the supplied hash"
    Argon2_d, Argon2_i, Argon2_id = range(len(_NAMES))

    @staticmethod
    def argon2_encodedlen(*_: int) -> int:
        return 0

    @staticmethod
    def argon2_error_message(status: str) -> _Buffer:
        return _Buffer(status.encode())

    @staticmethod
    def argon2_hash(time: int, memory: int, lanes: int, *rest: Any) -> int | str:
        secret, _, salt, _, raw, length, text, _, kind, version = rest
        if (kind, version) != (lib.Argon2_id, _VERSION):
            return "argon2 on Weft creates only hashes of Argon2id"
        key = passwords.derive(secret.content, salt.content, length, passwords.Argon2id(memory, time, lanes))

        whole = f"$argon2id$v={_VERSION}$m={memory},t={time},p={lanes}${_encoded(salt.content)}${_encoded(key)}"
        (raw or text).content = key if raw else whole.encode()
        return lib.ARGON2_OK

    @staticmethod
    def argon2_verify(stored: _Buffer, secret: _Buffer, _: int, kind: int) -> int | str:
        text = stored.content.decode("latin-1")
        if not text.startswith(f"${_NAMES[kind]}$"):
            return "Decoding failed"
        try:
            return lib.ARGON2_OK if passwords.verify(secret.content, text) else lib.ARGON2_VERIFY_MISMATCH
        except StoreError as error:
            # A lack of memory or time must not look like a wrong password.
            if "unknown format" not in str(error):
                raise
            return "Decoding failed"

"""Lets a module import `ssl` and `mmap`, which the interpreter lacks. Using what it has imported fails.

Only a module that cannot be imported otherwise gets the stand-ins. A test for them finds them missing.
"""

import builtins
import enum
import types
from typing import Any, NoReturn


def _refuse(*_: object, **options: object) -> NoReturn:
    raise NotImplementedError("an actor has no TLS of its own: the host encrypts its requests")


class SSLError(OSError): ...


class Purpose(enum.Enum):
    SERVER_AUTH = enum.auto()
    CLIENT_AUTH = enum.auto()


class _Ssl(types.ModuleType):
    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)

        if name.isupper():
            member: Any = 0
        elif name.endswith("Error"):
            member = type(name, (SSLError,), {})
        else:
            member = type(name, (), {"__init__": _refuse})
        setattr(self, name, member)
        return member


_ssl = _Ssl("ssl")
vars(_ssl).update(SSLError=SSLError, Purpose=Purpose, TLSVersion=_Ssl("ssl.TLSVersion"))
# prometheus_client reads the size of a page when it is imported.
_mmap = types.ModuleType("mmap")
vars(_mmap).update(PAGESIZE=65_536)
_STAND_INS = {"mmap": _mmap, "ssl": _ssl}


def _import(name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0) -> Any:
    return level == 0 and _STAND_INS.get(name) or builtins.__import__(name, globals, locals, fromlist, level)


def provide_to(module: types.ModuleType) -> None:
    """Makes the `import` statements of `module` find the stand-ins."""
    vars(module)["__builtins__"] = {**vars(builtins), "__import__": _import}

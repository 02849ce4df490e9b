"""Write an external provider for Weft: a process that serves WIT interfaces or messaging to actors.

`weft compile NAME --provider python` generates the package `bindings` for the provider's world. Subclass the `Handler`
of each exported interface, and pass instances of your classes to `run`.
"""

from ._context import Actor, CallError, Context
from ._process import run
from .wit import Err, Ok, Result, Some

__all__ = ["Actor", "CallError", "Context", "Err", "Ok", "Result", "Some", "run"]

"""Finds the timers and loops that are meant to outlast their invocation."""

import ast
import math
import operator
from collections.abc import Callable
from typing import Any

from .syntax import Program, name_of

# An invocation waits for the timers that are due within this time.
WAIT_S_MAX = 60
# Constants can refer to constants, up to this depth.
DEPTH_MAX = 12
STARTERS = ("create_task", "ensure_future", "start_soon")
OPERATORS = {ast.Mult: operator.mul, ast.Add: operator.add, ast.Sub: operator.sub}


def _number_of(program: Program, node: ast.AST | None, depth: int = 0) -> float:
    """The value of a constant expression, or else NaN."""
    match node if depth <= DEPTH_MAX else None:
        case ast.Constant(value=int(value) | float(value)):
            return float(min(value, 1e30))
        case ast.BinOp(left=left, op=sign, right=right) if type(sign) in OPERATORS:
            return float(OPERATORS[type(sign)](*(_number_of(program, part, depth + 1) for part in (left, right))))
        case (ast.Name() | ast.Attribute()) as name if len(bindings := program.bindings_of(name)) == 1:
            statement = program.parents.get(bindings[0])
            if isinstance(statement, ast.Assign | ast.AnnAssign):
                return _number_of(program, statement.value, depth + 1)
    return math.nan


def _is_late(program: Program, node: ast.AST, function: str) -> bool:
    if not isinstance(node, ast.Call) or name_of(node.func) != function or not node.args:
        return False
    return _number_of(program, node.args[0]) > WAIT_S_MAX


def is_late_timer(program: Program, node: ast.AST) -> bool:
    """Whether the statement `node` sets a late timer or starts a task that pauses as long, and discards the handle."""
    match node:
        case ast.Expr(value=ast.Call(func=starter, args=[ast.Call(func=task)])) if name_of(starter) == "create_task":
            function = program.value_of(task)
            steps: list[Any] = function.body if isinstance(function, ast.AsyncFunctionDef) else []
            awaited = [step.value.value for step in steps if isinstance(getattr(step, "value", None), ast.Await)]
            return any(_is_late(program, one, "sleep") for one in awaited)
        case ast.Expr(value=call):
            return _is_late(program, call, "call_later")
    return False


def _is_endless(loop: ast.While) -> bool:
    ends = any(isinstance(node, ast.Break | ast.Return) for node in ast.walk(loop))
    return isinstance(loop.test, ast.Constant) and not ends


def is_background_loop(program: Program, node: ast.AST, is_top_level: Callable[[ast.AST], bool]) -> bool:
    """Whether `node` starts a task that sleeps in a loop, and that belongs to no request.

    That is so if the top-level code or a lifespan starts it, or if nothing can end it.
    """
    if not isinstance(node, ast.Call) or name_of(node.func) not in STARTERS or not node.args:
        return False

    task = node.args[0]
    function = program.value_of(task.func if isinstance(task, ast.Call) else task)
    parts = ast.walk(function) if isinstance(function, ast.AsyncFunctionDef) else []
    loops = [part for part in parts if isinstance(part, ast.While) and "sleep" in map(name_of, ast.walk(part))]

    is_discarded = isinstance(program.parents[node], ast.Expr)
    return bool(loops) and (is_top_level(node) or is_discarded and any(map(_is_endless, loops)))

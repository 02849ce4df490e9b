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
STARTERS = "add_background_task add_task create_task ensure_future gather start_soon".split()
# The decorators of fastapi-utils that start such a task.
REPEATERS = ("repeat_at", "repeat_every")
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


def _is_endless(program: Program, loop: ast.While) -> bool:
    """An exit in a handler of exceptions only answers a cancellation."""
    exits = [node for node in ast.walk(loop) if isinstance(node, ast.Break | ast.Raise | ast.Return)]
    ends = any(not isinstance(program.parents[node], ast.ExceptHandler) for node in exits)
    return isinstance(loop.test, ast.Constant) and not ends


def _sleeping_loops(program: Program, task: ast.AST) -> list[ast.While]:
    """The loops with a pause in the function of `task`, and in the functions that it awaits."""
    functions = [program.value_of(task.func if isinstance(task, ast.Call) else task)]
    loops: list[ast.While] = []

    for function in functions:
        for part in ast.walk(function) if isinstance(function, ast.AsyncFunctionDef) else []:
            if isinstance(part, ast.Await) and isinstance(part.value, ast.Call):
                awaited = program.value_of(part.value.func)
                functions += [] if awaited in functions or loops else [awaited]
            elif isinstance(part, ast.While):
                names = set(map(name_of, ast.walk(part)))
                loops += [part] if "sleep" in names or {"wait_for", "wait"} <= names else []
    return loops


def _has_no_owner(program: Program, start: ast.Call) -> bool:
    """Whether the request keeps neither the handle of the task nor a group that owns the task."""
    outer = list(program.above(start))
    groups = [item.optional_vars for node in outer if isinstance(node, ast.AsyncWith) for item in node.items]
    if isinstance(start.func, ast.Attribute) and name_of(start.func.value) in map(name_of, filter(None, groups)):
        return False

    match program.parents[start]:
        case ast.Assign(targets=[ast.Name() as target]):
            return any(
                isinstance(program.parents[program.parents[one]], ast.Module) for one in program.bindings_of(target)
            )
        case ast.Assign(targets=[ast.Attribute(value=ast.Attribute(value=app, attr="state"))]):
            return name_of(app) == "app"
        case statement:
            return isinstance(statement, ast.Expr)


def is_background_loop(program: Program, node: ast.AST, is_top_level: Callable[[ast.AST], bool]) -> bool:
    """Whether `node` starts a task that sleeps in a loop, and that belongs to no request.

    That is so if the top-level code or a lifespan starts it, or if nothing can end it.
    """
    if not isinstance(node, ast.Call) or name_of(node.func) not in STARTERS:
        return isinstance(node, ast.Call) and name_of(node.func) in REPEATERS
    if isinstance(program.parents[node], ast.Await):
        return False

    loops = [loop for task in node.args for loop in _sleeping_loops(program, task)]
    is_endless = any(_is_endless(program, loop) for loop in loops)
    return bool(loops) and (is_top_level(node) or is_endless and _has_no_owner(program, node))

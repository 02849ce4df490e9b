"""Fails the build if a request would change top-level state, because the next request would not see that change.

A loop in the background, or a timer that is due after its invocation, is such state too.

tests/state.js has the cases. js/tools/state.js applies the same rules.
"""

import ast
from collections import defaultdict
from pathlib import Path

from .late_timers import is_background_loop, is_late_timer
from .syntax import GENERATORS, Element, Function, Literal, Program, name_of

MARK = "weft: disposable"
LISTED_MAX = 20

# An element can be any object, such as the client of a store, so only these methods count for it.
OF_ELEMENTS = "append appendleft discard extend setdefault".split()
CHANGING = [*OF_ELEMENTS, *"add clear insert pop popitem popleft remove update".split()]
# Frameworks and Python itself call the functions with these names or decorators while an app starts or ends.
OF_LIFE_CYCLE = "__init_subclass__ before_serving init_app lifespan on_event ready".split()
ROUTES = "delete get patch post put route".split()


class TopLevel:
    """Decides which functions run only as a part of the top-level code. A class stands for its constructor."""

    def __init__(self, program: Program, factory: str | None) -> None:
        self._program = program
        self._calls: dict[object, list[ast.AST]] = defaultdict(list)
        self._known: dict[object, bool] = {}

        for node in program.nodes:
            if isinstance(node, ast.Call):
                self._note_call(node)
            for decorator in getattr(node, "decorator_list", []):
                self._calls[program.value_of(decorator)].append(decorator)

        for node in program.nodes:
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                self._note_function(node, factory)

        # A method that nothing mentions never runs, unless it overrides that of a package or implements an export.
        mentioned = {node.attr for node in program.nodes if isinstance(node, ast.Attribute)}
        for owner in [called for called in self._calls if isinstance(called, ast.ClassDef) and not called.bases]:
            for method in owner.body:
                name = getattr(method, "name", "__")
                if name not in mentioned and not name.startswith("__") and not getattr(method, "decorator_list", []):
                    self._known[method] = True

    def _note_call(self, call: ast.Call) -> None:
        self._calls[self._program.value_of(call.func)].append(call)

        for name, argument in [*((None, given) for given in call.args), *((k.arg, k.value) for k in call.keywords)]:
            if isinstance(passed := self._program.value_of(argument), Function):
                self._known[passed] = name == "lifespan" or name_of(call.func) == "add_event_handler"
            if name in ("on_startup", "on_shutdown"):
                self._known |= {self._program.value_of(each): True for each in getattr(argument, "elts", [])}

    def _note_function(self, function: ast.FunctionDef | ast.AsyncFunctionDef, factory: str | None) -> None:
        decorators = set(map(name_of, function.decorator_list))
        if decorators & set(ROUTES):
            self._known[function] = False
            self._known[self.runner_of(function)] = True
        elif function.name == factory or {function.name, *decorators} & set(OF_LIFE_CYCLE):
            self._known[function] = True
        elif "model_validator" in decorators:
            self._calls[function] = self._calls[self._program.parents[function]]

    def runner_of(self, node: ast.AST) -> ast.AST | None:
        """The function whose call runs `node`."""
        found = next((scope for scope in self._program.scopes_of(node) if isinstance(scope, Function)), None)
        is_constructor = found and getattr(found, "name", "") in ("__init__", "__post_init__")
        return self._program.parents[found] if found and is_constructor else found

    def runs(self, runner: ast.AST | None) -> bool:
        if runner is not None and runner not in self._known:
            # A recursive call decides nothing.
            self._known[runner] = True
            calls = self._calls.get(runner, [])
            self._known[runner] = bool(calls) and all(map(self.contains, calls))
        return runner is None or self._known[runner]

    def contains(self, node: ast.AST) -> bool:
        return self.runs(self.runner_of(node))


def _is_lazy(program: Program, target: ast.AST) -> bool:
    """Whether `target` gets a first value that any request could compute, or loses that value again."""
    statement = program.parents[target]
    if not isinstance(statement, ast.Assign | ast.AnnAssign) or statement.value is None:
        return False

    text, value = ast.unparse(target), statement.value
    has_default = isinstance(value, ast.BoolOp) and ast.unparse(value.values[0]) == text
    if has_default or ast.unparse(value) == "None":
        return True
    if not isinstance(value, Literal | ast.Call | ast.Await | ast.IfExp | ast.Name) and ast.unparse(value) != "True":
        return False
    return _is_guarded(program, target)


def _is_guarded(program: Program, target: ast.AST) -> bool:
    """Whether an earlier `if` asks whether `target` has a value."""
    text, line = ast.unparse(target), getattr(target, "lineno", 0)

    def asks_for_target(test: ast.AST) -> bool:
        if isinstance(test, ast.Compare) and ast.unparse(test.comparators[0]) != "None":
            return False
        is_logical = isinstance(test, ast.BoolOp | ast.Compare | ast.UnaryOp)
        return ast.unparse(test) == text or is_logical and any(map(asks_for_target, ast.iter_child_nodes(test)))

    around = (node for outer in program.above(target) for node in ast.iter_child_nodes(outer))
    return any(isinstance(one, ast.If) and one.lineno <= line and asks_for_target(one.test) for one in around)


def _is_harmless(program: Program, change: ast.AST, container: ast.AST) -> bool:
    """Whether `change` only stores the instance of a class, keeps a task alive, or fills a table at its first use."""
    if isinstance(change, ast.Subscript) and name_of(change.slice) == "cls":
        return True

    added: list[ast.AST] = [*change.args[:1]] if isinstance(change, ast.Call) else []
    added += [getattr(program.parents[name], "value", name) for one in added for name in program.bindings_of(one)]
    if any(name_of(value) == "create_task" for value in added):
        return True

    function = next((scope for scope in program.scopes_of(change) if isinstance(scope, Function)), None)
    has_no_input = isinstance(function, ast.FunctionDef) and not function.args.args and not function.decorator_list
    adds = isinstance(change, ast.Subscript) or name_of(change) in ("append", "extend", "update")
    return has_no_input and adds and _is_guarded(program, container)


def _container_changed_by(program: Program, node: ast.AST) -> tuple[ast.AST, ast.AST] | None:
    """The expression whose container `node` changes, and the node that creates that container."""
    match node:
        case ast.Subscript(ctx=ast.Store() | ast.Del()) | ast.Attribute(ctx=ast.Store() | ast.Del()):
            owner, method = node.value, "append"
        case ast.Call(func=ast.Attribute(value=owner, attr=method)):
            pass
        case ast.Call(func=ast.Name(id="next"), args=[owner, *_]):
            method = "next"
        case _:
            return None

    value = program.value_of(owner)
    if isinstance(value, Element):
        return (owner, value.of) if method in OF_ELEMENTS else None
    # A generator without a seed takes a random value, for which the build has a better remedy.
    if isinstance(value, ast.Call) and name_of(value) == "Random" and not value.args:
        return None
    if isinstance(value, Literal | ast.Call) and (method in CHANGING or name_of(value) in GENERATORS):
        return None if _is_harmless(program, node, owner) else (owner, value)
    return None


def _variable_changed_by(program: Program, top_level: TopLevel, node: ast.AST) -> tuple[ast.AST, ast.AST] | None:
    """Like `_container_changed_by`, for a variable or for an attribute of the project's own module or class."""
    if not isinstance(node, ast.Name | ast.Attribute) or not isinstance(node.ctx, ast.Store):
        return None
    if not (bindings := program.bindings_of(node)) or _is_lazy(program, node):
        return None

    # A field of a model is declared in its class, but belongs to an object that a request may have created.
    owner = program.value_of(node.value) if isinstance(node, ast.Attribute) else None
    if isinstance(node, ast.Attribute) and isinstance(owner, ast.ClassDef):
        is_of_class = name_of(node.value) in (owner.name, "cls")
        if not is_of_class and not top_level.runs(owner):
            return None
    return node, bindings[0]


def lost_state(
    sources: dict[Path, bytes], roots: list[str], factory: str | None
) -> tuple[list[str], list[str], list[str]]:
    """Describes each variable or object of the top-level code that a request may change, each late timer and each loop.

    `factory` is the function that creates the app.
    """
    program = Program(sources, roots)
    top_level = TopLevel(program, factory)

    def place_of(node: ast.AST) -> tuple[Path, int]:
        return program.files[program.module_of(node)], getattr(node, "lineno", 1)

    def is_marked(node: ast.AST) -> bool:
        file, number = place_of(node)
        last = getattr(node, "end_lineno", number) if isinstance(node, ast.Call) else number
        before, *lines = [b"", *sources[file].splitlines()][number - 1 : last + 1]
        return MARK.encode() in b"".join(lines) or MARK.encode() in before and before.lstrip().startswith(b"#")

    found: dict[ast.AST, str] = {}
    for node in program.nodes:
        change = _variable_changed_by(program, top_level, node) or _container_changed_by(program, node)
        if change is None or top_level.contains(node):
            continue

        name, state = change
        if top_level.contains(state) and not is_marked(state) and not is_marked(node):
            places = ["{}:{}".format(*place_of(each)) for each in (state, node)]
            found.setdefault(state, f"{places[0]}: `{ast.unparse(name)}` is changed at {places[1]}")

    timers = [node for node in program.nodes if is_late_timer(program, node) and not top_level.contains(node)]
    loops = [node for node in program.nodes if is_background_loop(program, node, top_level.contains)]
    return (
        list(found.values()),
        ["{}:{}".format(*place_of(node)) for node in timers],
        ["{}:{}".format(*place_of(node)) for node in loops if not is_marked(node)],
    )


def fault_of(actor: str, sources: dict[str, bytes], roots: list[str], factory: str | None) -> str | None:
    """Returns why the build fails. Call it in a Python that can read all sources that the actor's Python can read."""
    found, timers, loops = lost_state({Path(file): text for file, text in sources.items()}, roots, factory)

    if timers:
        return (
            f"{timers[0]}: this timer would never fire, because an invocation waits only for the timers that are due "
            "within a minute: use a job with a delay, or a key with a TTL"
        )

    if loops:
        return (
            f"{', '.join(loops[:LISTED_MAX])}: this task's loop would not run between requests: use the manifest's "
            f"`schedules`. If its work may be left out, add the comment `# {MARK}` to its line."
        )

    if listed := "".join(f"\n  - {line}" for line in found[:LISTED_MAX] + ["and others"] * (len(found) > LISTED_MAX)):
        return (
            f"{actor} keeps state in memory, but each request begins with the values that the top-level code has left:"
            f"{listed}\nKeep such state in a key-value store or in a database. If a value may be lost, as a cache may, "
            f"add the comment `# {MARK}` to its line."
        )
    return None

"""Reads the project's own modules: which definition a name means, and which function or object an expression gives.

A value is represented by the node that creates it. A class also stands for its instances.
What a package creates is unknown, and is `None` here.
"""

import ast
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
Comprehension = ast.ListComp | ast.SetComp | ast.DictComp | ast.GeneratorExp
Literal = ast.List | ast.Dict | ast.Set | ast.ListComp | ast.SetComp | ast.DictComp

# The classes whose objects keep what is put into them, and those whose objects change at each use.
CONTAINERS = "Counter LRUCache OrderedDict SimpleNamespace TTLCache bytearray defaultdict deque dict list set".split()
GENERATORS = ["Random", "count", "cycle"]


class Element(NamedTuple):
    """Any object within a container."""

    of: ast.AST


Value = ast.AST | Element | None


def name_of(expression: ast.AST) -> str:
    """The last name in an expression such as `a.b` or `a.b()`."""
    if isinstance(expression, ast.Call):
        return name_of(expression.func)
    return getattr(expression, "id", None) or getattr(expression, "attr", "")


class Program:
    def __init__(self, sources: dict[Path, bytes], roots: list[str]) -> None:
        """`roots` are the folders in which modules are found."""
        self.nodes: list[ast.AST] = []
        self.parents: dict[ast.AST, ast.AST] = {}
        self.files: dict[ast.AST, Path] = {}
        self._modules: dict[str, ast.AST] = {}
        self._packages: dict[ast.AST, list[str]] = {}
        # The nodes that bind each name of a scope, and each attribute of a value.
        self._bindings: dict[tuple[Value, str], list[ast.AST]] = defaultdict(list)
        self._outer: dict[tuple[ast.AST, str], ast.AST] = {}
        self._values: dict[ast.AST | None, Value] = {None: None}

        for file, source in sources.items():
            self._add_module(file, source, roots)
        for node in self.nodes:
            for name in node.names if isinstance(node, ast.Global | ast.Nonlocal) else []:
                self._outer[self._scope_of(node), name] = node
        for node in self.nodes:
            self._note_name(node)
        for node in self.nodes:
            if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
                self._bindings[self.value_of(node.value), node.attr].append(node)
        # These values were found before all attributes were known.
        self._values = {None: None}

    def _add_module(self, file: Path, source: bytes, roots: list[str]) -> None:
        try:
            module = ast.parse(source)
        except (SyntaxError, ValueError):
            # The actor's Python cannot run this file either.
            return

        self.files[module] = file
        for root in filter(file.is_relative_to, reversed(roots)):
            *self._packages[module], last = file.relative_to(root).with_suffix("").parts
            self._modules[".".join(self._packages[module] + [last] * (last != "__init__"))] = module

        nodes = sorted(ast.walk(module), key=lambda node: getattr(node, "lineno", 0))
        self.parents |= {child: node for node in nodes for child in ast.iter_child_nodes(node)}
        self.nodes += nodes

    def above(self, node: ast.AST) -> Iterator[ast.AST]:
        while node in self.parents:
            yield (node := self.parents[node])

    def module_of(self, node: ast.AST) -> ast.AST:
        return [node, *self.above(node)][-1]

    def scopes_of(self, node: ast.AST) -> Iterator[ast.AST]:
        """The scopes around a node. A decorator is outside its function."""
        for outer in self.above(node):
            is_decorator = node in getattr(outer, "decorator_list", [])
            if isinstance(outer, Function | Comprehension | ast.ClassDef | ast.Module) and not is_decorator:
                yield outer
            node = outer

    def _scope_of(self, node: ast.AST) -> ast.AST:
        return next(self.scopes_of(node))

    def _note_name(self, node: ast.AST) -> None:
        match node:
            case ast.Name(id=name, ctx=ast.Store()) | ast.arg(arg=name):
                pass
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                pass
            case ast.alias():
                name = node.asname or node.name.partition(".")[0]
            case _:
                return

        scope = self._scope_of(node)
        match self._outer.get((scope, name)):
            case ast.Global():
                self._bindings[self.module_of(node), name].append(node)
            case None:
                self._bindings[scope, name].append(node)

    def bindings_of(self, target: ast.AST) -> list[ast.AST]:
        """The nodes that bind a name or an attribute, beginning with those outside functions."""
        found: list[ast.AST] = []
        if isinstance(target, ast.Attribute) and (owner := self.value_of(target.value)):
            found = self._bindings.get((owner, target.attr), [])
        if isinstance(target, ast.Name):
            own, *outer = self.scopes_of(target)
            scopes = [own, *(scope for scope in outer if not isinstance(scope, ast.ClassDef))]
            if isinstance(self._outer.get((own, target.id)), ast.Global):
                scopes = scopes[-1:]
            found = next(filter(None, (self._bindings.get((scope, target.id)) for scope in scopes)), [])
        return sorted(found, key=lambda node: isinstance(self._scope_of(node), Function))

    def value_of(self, node: ast.AST | None) -> Value:
        if node is not None and node not in self._values:
            # A cycle finds no value.
            self._values[node] = None
            self._values[node] = self._evaluate(node)
        return self._values[node]

    def _evaluate(self, node: ast.AST) -> Value:
        match node:
            case ast.Name(ctx=ast.Store()) | ast.Attribute(ctx=ast.Store()):
                return self._assigned(node)
            case ast.Attribute() if isinstance(owner := self.value_of(node.value), Element):
                return owner
            case ast.Name() | ast.Attribute():
                return next(filter(None, map(self.value_of, self.bindings_of(node))), None) or self._submodule(node)
            case ast.Subscript():
                return None if isinstance(node.slice, ast.Slice) else self._element_of(node.value)
            case ast.Call():
                return self._result_of(node)
            case ast.alias():
                return self._imported(node)
            case ast.arg() if node.arg in ("self", "cls"):
                return next((scope for scope in self.scopes_of(node) if isinstance(scope, ast.ClassDef)), None)
        return node if isinstance(node, Literal | Function | ast.ClassDef) else None

    def _assigned(self, target: ast.AST) -> Value:
        match statement := self.parents[target]:
            case ast.Assign() | ast.AnnAssign() | ast.NamedExpr():
                return self.value_of(statement.value)
            case ast.For() | ast.comprehension():
                return self._element_of(statement.iter)
        return None

    def _element_of(self, container: ast.AST) -> Value:
        value = self.value_of(container)
        if isinstance(value, Element):
            return value
        return Element(value) if isinstance(value, Literal | ast.Call) else None

    def _result_of(self, call: ast.Call) -> Value:
        called = self.value_of(call.func)
        if isinstance(called, ast.FunctionDef) and isinstance(last := called.body[-1], ast.Return):
            return self.value_of(last.value)
        if isinstance(called, ast.ClassDef):
            return called

        owner = call.func.value if isinstance(call.func, ast.Attribute) else None
        if owner and name_of(call) in ("get", "values"):
            return self._element_of(owner)
        # Many other objects have a method `count`.
        is_of_library = owner is None or name_of(owner) in ("cachetools", "collections", "itertools", "random", "types")
        return call if is_of_library and called is None and name_of(call) in CONTAINERS + GENERATORS else None

    def _imported(self, alias: ast.alias) -> Value:
        statement = self.parents[alias]
        if not isinstance(statement, ast.ImportFrom):
            return self._modules.get(alias.name if alias.asname else alias.name.partition(".")[0])

        package = self._packages.get(self.module_of(alias), [])
        base = package[: len(package) + 1 - statement.level] if statement.level else []
        module = ".".join(filter(None, [*base, statement.module]))
        bindings = self._bindings.get((self._modules[module], alias.name), []) if module in self._modules else []
        found = next(filter(None, map(self.value_of, bindings)), None)
        return found or self._modules.get(f"{module}.{alias.name}".lstrip("."))

    def _submodule(self, node: ast.AST) -> Value:
        """The module that `package.module` means after `import package.module`."""
        return self._modules.get(ast.unparse(node)) if isinstance(node, ast.Attribute) else None

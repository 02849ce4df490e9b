from wit_world import exports
from wit_world.imports import in_typescript


class InPython(exports.InPython):
    def visit(self, path: str) -> str:
        return in_typescript.visit(f"{path}, Python")

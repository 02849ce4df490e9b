"""The parts of build.py that prepare a project's packages and files. They run on the developer's Python."""

import subprocess
import sys
from typing import NoReturn


def fail(text: str) -> NoReturn:
    sys.exit(f"error: {text}")


def run(*command: str) -> None:
    if subprocess.call(command) != 0:
        sys.exit(1)

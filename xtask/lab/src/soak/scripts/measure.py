"""Starts hosts, reads the processor time and memory of processes, and prints findings for `cargo xtask soak`."""

import json
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

OPENER = build_opener(ProxyHandler({}))


def report(what: str, figure: str, reach: str = "works", met: bool = True) -> None:
    print(json.dumps({"what": what, "figure": figure, "reach": reach, "met": met}), flush=True)


def run(command: str, folder: Path) -> str:
    """Runs a shell command, and returns its output."""
    return subprocess.run(["sh", "-ec", command], cwd=folder, check=True, stdout=subprocess.PIPE, text=True).stdout


def fetch(url: str, body: bytes | None = None) -> bytes:
    with OPENER.open(url, body, timeout=60) as response:
        return bytes(response.read())


def cpu_seconds(pid: int) -> float:
    """The processor time of the threads that a process has now."""
    return sum(int(file.read_text().split()[0]) for file in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


def pss_kib(pid: int) -> int:
    """The memory of a process, with only its own share of the pages that it shares."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("Pss:"))


@dataclass
class Host:
    pid: int
    url: str
    data: str


@contextmanager
def host(*files: Path, options: Sequence[str] = ()) -> Iterator[Host]:
    """A host that serves manifests or components."""
    with tempfile.TemporaryDirectory() as data:
        command = ["weft", "up", *map(str, files), "--output", "json", "--http", "127.0.0.1:0", "--data", data]
        with subprocess.Popen([*command, *options], stdout=subprocess.PIPE, text=True) as process:
            try:
                assert process.stdout
                yield Host(process.pid, json.loads(process.stdout.readline())["http"], data)
            finally:
                process.terminate()

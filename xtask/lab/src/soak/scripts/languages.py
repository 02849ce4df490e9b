"""languages.py ROOT SCRATCH: builds and measures actors in compiled languages, and the example `search`."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from measure import cpu_seconds, fetch, host, pss_kib, report, run

ROOT, SCRATCH = map(Path, sys.argv[1:])
ROUNDS = 7
SENTENCE = "A host runs many actors, and each of them answers one request at a time."


def example(name: str) -> Path:
    """Copies an example into the scratch folder, which keeps its build for the next run."""
    ignored = shutil.ignore_patterns("target", "build", "node_modules", ".weft*")
    return Path(shutil.copytree(ROOT / "actors/examples" / name, SCRATCH / name, ignore=ignored, dirs_exist_ok=True))


def first_answer(language: str, folder: Path) -> Path:
    """Creates a project with empty caches, and returns its manifest."""
    started = time.monotonic()
    run(
        f"""caches=$PWD/caches/{language}
        export GOCACHE="$caches/go" ZIG_GLOBAL_CACHE_DIR="$caches/zig" WEFT_CACHE_DIR="$caches/weft"
        weft new {language} --lang {language}; cd {language}
        weft test -- sh -c 'curl --silent --fail --noproxy "*" "$WEFT_URL/world"'""",
        folder,
    )
    seconds = time.monotonic() - started
    report(f"{language}: from `weft new` to the first answer", f"{seconds:.0f} s", "180 s", seconds < 180)
    run("weft test", folder / language)
    return folder / language / "app.yaml"


def hello(manifests: dict[str, Path]) -> None:
    """Compares the host's processor time for one request, in interleaved rounds."""
    times: dict[str, list[float]] = {name: [] for name in manifests}
    with ExitStack() as stack:
        hosts = {name: stack.enter_context(host(file)) for name, file in manifests.items()}
        for _ in range(ROUNDS):
            for name, own in hosts.items():
                before = cpu_seconds(own.pid)
                printed = run(f"wrk -t1 -c8 -d1s {own.url}/{'plain' if name == 'rust' else ''}", SCRATCH)
                requests = re.search(r"(\d+) requests in", printed)
                assert requests and "Non-2xx" not in printed, printed
                times[name].append((cpu_seconds(own.pid) - before) / int(requests[1]))
    rust = times.pop("rust")
    for name, own_times in times.items():
        ratio, most = median(own / base for own, base in zip(own_times, rust, strict=True)), 5 if name == "go" else 1.2
        figure = f"{ratio:.2f} ({median(own_times) * 1e6:.0f} / {median(rust) * 1e6:.0f} us)"
        report(f"{name}: processor time of hello, against Rust", figure, f"at most {most}", ratio <= most)


def search() -> None:
    folder = example("search")
    run(f"weft test -- '{sys.executable}' -m pytest --quiet", folder)
    report("search: embeddings equal those of onnxruntime", "within 1e-6")
    run("cargo clippy --locked --target-dir target --all-targets -- -D warnings", folder)
    run("cargo build --locked --release --target-dir target --example native", folder)
    command, settings = folder / "target/release/examples/native", os.environ | {"RTEN_NUM_THREADS": "1"}
    pipe = subprocess.PIPE
    with (
        host(folder / "app.yaml") as own,
        subprocess.Popen(command, cwd=folder, env=settings, stdin=pipe, stdout=pipe, text=True, bufsize=1) as native,
    ):

        def in_actor() -> bytes:
            return fetch(f"{own.url}/embeddings", SENTENCE.encode())

        def natively() -> bytes:
            assert native.stdin and native.stdout
            native.stdin.write(SENTENCE + "\n")
            return native.stdout.readline().encode()

        tokens = in_actor().split(b'"tokens":')[1].count(b",") + 1
        natively()
        idle = peak = pss_kib(own.pid)
        with ThreadPoolExecutor(8) as pool:
            for _ in range(ROUNDS):
                running = [pool.submit(in_actor) for _ in range(8)]
                while not all(request.done() for request in running):
                    peak = max(peak, pss_kib(own.pid))
                assert all(request.result() for request in running)
        added = (peak - idle) / 1024
        figure = f"{added:.0f} MiB (to {idle / 1024:.0f} MiB)"
        report("search: memory that eight requests at once add", figure, "at most 40 MiB", added <= 40)

        times: list[list[float]] = [[], []]
        for _ in range(ROUNDS):
            for pid, embed, own_times in zip([own.pid, native.pid], [in_actor, natively], times, strict=True):
                before = cpu_seconds(pid)
                assert all(embed() for _ in range(10))
                own_times.append((cpu_seconds(pid) - before) * 100)
        ratio = median(actor / base for actor, base in zip(*times, strict=True))
        figure = f"{ratio:.2f} ({median(times[0]):.1f} / {median(times[1]):.1f} ms)"
        report(f"search: {tokens} tokens, against native code", figure, "at most 3", ratio <= 3)


def main() -> None:
    polyglot = example("polyglot")
    run("weft wit add wasi:keyvalue --to api; weft wit add wasi:http/incoming-handler --to api; weft test", polyglot)
    report("polyglot: one request through eight languages", "one trace")
    with tempfile.TemporaryDirectory() as folder:
        manifests = {language: first_answer(language, Path(folder)) for language in ["go", "c", "cpp", "zig"]}
        hello(manifests | {"assemblyscript": polyglot / "app.yaml", "rust": ROOT / "target/guests/hello.wasm"})
    search()


main()

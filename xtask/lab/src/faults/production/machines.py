"""Machines as containers of systemd-nspawn, each with its own systemd, network namespace and disk."""

import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

COMMAND_LIMIT_S = 1_200
CGROUPS = Path("/sys/fs/cgroup")


def wait_until(what: str, is_so: Callable[[], object], limit_s: float = 300) -> None:
    deadline = time.monotonic() + limit_s
    while not is_so():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(0.5)


class Machine:
    def __init__(self, name: str, address: str, image: Path, scratch: Path) -> None:
        self.name = name
        self.address = address
        self.scratch = scratch
        self.folder = scratch / "machines" / name
        self.root = self.folder / "root"

        # An older system has separate hierarchies for systemd.
        hierarchies = [CGROUPS, CGROUPS / "systemd", CGROUPS / "unified"]
        self.cgroups = [each / f"weft-drill-{name}" for each in hierarchies if (each / "cgroup.procs").exists()]

        self.install_system(image)
        self.boot()
        self.run("useradd -m admin && echo 'admin ALL=NOPASSWD: ALL' >/etc/sudoers.d/admin", "root")

    def install_system(self, image: Path) -> None:
        for part in ("root", "disk", "work"):
            (self.folder / part).mkdir(parents=True)
        layers = f"lowerdir={image},upperdir={self.folder}/disk,workdir={self.folder}/work"
        subprocess.run(["mount", "-t", "overlay", "-o", layers, "overlay", self.root], check=True)

        self.write("etc/hostname", self.name)
        self.write("etc/machine-id", os.urandom(16).hex())
        self.write("etc/hosts", f"127.0.0.1 localhost {self.name}\n10.0.0.4 shop.example.com")
        self.write("etc/resolv.conf", "")
        self.write("etc/systemd/network/10-drill.network", f"[Match]\nName=host0\n[Network]\nAddress={self.address}/8")
        for change in (["enable", "systemd-networkd"], ["disable", "postgresql"]):
            subprocess.run(["chroot", self.root, "systemctl", *change], check=True, capture_output=True)

    def write(self, file: str, text: str) -> None:
        (self.root / file).write_text(text + "\n")

    def boot(self) -> None:
        enter = "".join(f"mkdir -p {group} && echo $$ >{group}/cgroup.procs && " for group in self.cgroups)
        flags = [
            f"--directory={self.root}",
            f"--machine={self.name}",
            f"--network-bridge={'us' if self.address.startswith('10.1.') else 'eu'}",
            f"--bind-ro={self.scratch}/package:/srv/package",
            f"--bind-ro={self.scratch}/app:/srv/app",
            # The machines share their processors, so only the first one compiles the actors.
            f"--bind={self.scratch}/cache:/var/cache/weft",
        ]
        nspawn = 'exec systemd-nspawn --boot --keep-unit --register=no --resolv-conf=off --link-journal=no "$@"'
        with (self.folder / "console.log").open("a") as log:
            self.process = subprocess.Popen(
                ["sh", "-c", enter + nspawn, "sh", *flags], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

        wait_until(f"{self.name} has booted", self.is_online)

    def init_id(self) -> int:
        """The id of the container's systemd, or 0 while it has none."""
        found = subprocess.run(["pgrep", "-xP", str(self.process.pid), "systemd"], capture_output=True, check=False)
        return int(found.stdout or 0)

    def is_online(self) -> bool:
        if self.process.poll() is not None:
            raise RuntimeError(f"the container has ended: see {self.folder}/console.log")
        check = f"systemctl is-active multi-user.target && hostname -I | grep {self.address}"
        return self.init_id() != 0 and self.attempt(check, "root").returncode == 0

    def attempt(self, command: str, user: str = "admin") -> subprocess.CompletedProcess[str]:
        shell = ["runuser", "-u", user, "--", "bash", "-ec", f"cd; {command}"]
        return subprocess.run(
            ["nsenter", "--all", "--target", str(self.init_id()), *shell],
            env={"PATH": "/usr/sbin:/usr/bin"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_LIMIT_S,
            check=False,
        )

    def run(self, command: str, user: str = "admin") -> str:
        result = self.attempt(command, user)
        if result.returncode != 0:
            raise RuntimeError(f"`{command}` has failed on {self.name}:\n{result.stdout}")
        return result.stdout

    def shut_down(self) -> None:
        self.process.terminate()
        self.process.wait(COMMAND_LIMIT_S)
        self.remove_cgroups()

    def destroy(self) -> None:
        """Saves the log of the service, and kills all processes at once."""
        if self.process.poll() is None and (init := self.init_id()):
            (self.folder / "weft.log").write_text(self.attempt("journalctl -u weft -o cat", "root").stdout)
            os.kill(init, signal.SIGKILL)
            self.process.wait(COMMAND_LIMIT_S)
        self.remove_cgroups()

    def remove_cgroups(self) -> None:
        for group in self.cgroups:
            for folder, _, _ in os.walk(group, topdown=False):
                os.rmdir(folder)

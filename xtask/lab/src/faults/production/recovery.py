"""Upgrades a lattice of the last release under load, and recovers it from losses, with the commands of the manual.

It has the arguments of `drill.py`. Further arguments choose among the layouts `three` and `regions`. Besides the
changes of that drill, each machine joins with --monitor, and each recovery is confirmed with --yes.
"""

import re
import shutil
import sys
import time
from pathlib import Path

from customers import FailedRequest
from drill import ADDRESSES, BUCKET, Drill, perform, steps_of, surroundings
from machines import Machine, wait_until

FIRST_REGION = ["a", "b", "c"]
SECOND_REGION = ["us1", "us2", "us3"]
SUCCESSORS = ["d", "e", "f"]
# A lattice that does not renew its certificates has a condition.
NO_CONDITIONS = "sudo weft get conditions --output json | tr -d ' \\n' | grep -F '\"conditions\":[]'"


class Recovery(Drill):
    def __init__(self, pages: Path, image: Path, scratch: Path, has_second_region: bool) -> None:
        super().__init__(pages, image, scratch)
        self.has_second_region = has_second_region
        self.servers = FIRST_REGION + SECOND_REGION * has_second_region
        self.lost_writes = 0

    def run(self) -> None:
        self.start_services()
        self.machines["services"].write("etc/hosts", f"127.0.0.1 localhost\n{ADDRESSES['a']} shop.example.com")
        self.create_machines([*self.servers, "laptop"], "/srv/package/released")
        self.customers.check_readiness()
        for heading in ["Start with one machine", "Grow to three", "Work from a laptop"]:
            self.run_section("production.md", heading)
        if self.has_second_region:
            self.run_section("production.md", "Add a region")
        # The page ends with a visit to a machine that this drill creates later.
        for name, command in self.section("production.md", "Turn on HTTPS")[:-1]:
            self.take_step(self.machines[name], command)

        self.unexpected_failures = 0
        self.upgrade()
        self.run_section("recovery.md", "Back up the lattice")
        planned_failures = self.unexpected_failures

        if self.has_second_region:
            self.lose_first_region()
        self.lose_every_machine()
        self.customers.stop()

        print(f"{planned_failures} requests have failed in planned steps, and {self.lost_writes} writes are lost.")
        if planned_failures or self.lost_writes:
            sys.exit(f"The drill has failed. The logs are in {self.scratch}/machines.")

    def section(self, page: str, heading: str) -> list[tuple[str, str]]:
        [text] = re.findall(rf"(?ms)^## {heading}\n(.*?)(?=^#|\Z)", (self.pages / page).read_text())
        return steps_of(text)

    def run_section(self, page: str, heading: str) -> str:
        return "".join(self.take_step(self.machines[name], command) for name, command in self.section(page, heading))

    def prepare(self, machine: Machine, command: str) -> str:
        if command.startswith("sudo apt install"):
            return f"cd /srv/package; {command}"
        if re.match("sudo weft lattice (start|join)", command):
            command += " --monitor 0.0.0.0:9464"
        if re.search("--restore|--lost", command):
            command += " --yes"
        return super().prepare(machine, command)

    def follow_up(self, machine: Machine, command: str, printed: str) -> None:
        # The stores are restored after a recovery.
        super().follow_up(machine, command.replace("--lost", ""), printed)

    def upgrade(self) -> None:
        [(_, install), *_] = self.section("upgrading.md", "Upgrade a joined lattice")
        for name in [*self.servers, "laptop"]:
            known = len(self.customers.failed_requests)
            self.take_step(self.machines[name], install)
            if self.has_second_region and name != "laptop":
                self.excuse_started_calls(name, self.customers.failed_requests[known:])

        hosts = self.machines["laptop"].run("weft get hosts")
        if "0.6.0" in hosts or "cordoned" in hosts:
            raise RuntimeError(f"the upgrade is incomplete:\n{hosts}")

    def excuse_started_calls(self, name: str, failed: list[FailedRequest]) -> None:
        """The manual states that a call between regions can lose its reply if it is under way when a server stops."""
        stopped = int(self.machines[name].run("systemctl show weft --value -p InactiveEnterTimestampMonotonic")) / 1e6

        for request in failed:
            if request.began < stopped < request.ended:
                print(f"    That request began {stopped - request.began:.2f} s before {name} had stopped.")
                self.unexpected_failures -= 1

    def lose(self, names: list[str]) -> list[str]:
        """Destroys these machines after the next backup of the notes, and returns the notes that it must contain."""
        notes = list(self.customers.notes)
        known = self.backups("notes.backups/values")
        wait_until("the notes have two more backups", lambda: len(self.backups("notes.backups/values") - known) > 1)

        print("Destroying", *names)
        for name in names:
            self.customers.addresses.remove(ADDRESSES[name])
            self.servers.remove(name)
            self.machines[name].destroy()
        return notes

    def backups(self, container: str) -> set[Path]:
        return set((self.scratch / "s3" / BUCKET["bucket"]).glob(f"apps/default/{container}/o/*.tar"))

    def lose_first_region(self) -> None:
        saved = self.lose(FIRST_REGION)
        survivor = self.machines["us1"]
        wait_until("the doctor names the remedy", lambda: "lattice recover" in survivor.run("sudo weft doctor"))
        wait_until("the loss is noticed", lambda: survivor.run("sudo weft get members").count(" down") == 3)

        printed = self.run_section("recovery.md", "Most servers are lost")
        self.complete(survivor, printed, saved)

    def lose_every_machine(self) -> None:
        self.create_machines(SUCCESSORS, "/srv/package")
        saved = self.lose(list(self.servers))
        first = self.machines["d"]
        shutil.copy(max(self.backups("backups.backups/archive")), first.root / "home/admin/backup.tar")
        first.write("home/admin/recovery.key", self.machines["laptop"].run("cat recovery.key"))

        printed = self.run_section("recovery.md", "All servers are lost")
        self.servers = list(SUCCESSORS)
        self.complete(first, printed, saved)

    def complete(self, server: Machine, printed: str, saved: list[str]) -> None:
        """Restores the stores with the printed commands, and checks the data and HTTPS."""
        for command in re.findall(r"(?m)^  (weft provider .*)", printed):
            self.take_step(server, f"sudo {command}")
        self.wait_until_serving()

        customers = self.customers
        customers.notes[:] = saved
        lost = customers.lost_writes(server.address)
        self.lost_writes += len(lost)
        print(f"Of {len(customers.orders)} orders and {len(saved)} saved notes, {len(lost)} are lost.")

        visit = self.section("production.md", "Turn on HTTPS")[-1][1]
        self.machines["laptop"].run(f"{visit} --resolve shop.example.com:443:{server.address}")
        began = time.monotonic()
        print(server.run("sudo weft get conditions"))
        wait_until("no condition remains", lambda: server.attempt(NO_CONDITIONS).returncode == 0)
        print(f"Visitors get HTTPS, and no condition remains after {time.monotonic() - began:.0f} s.")


def main() -> None:
    pages, image, scratch, s3 = (Path(argument).resolve() for argument in sys.argv[1:5])
    with surroundings(scratch, s3):
        for layout in sys.argv[5:] or ["three", "regions"]:
            print(f"The layout `{layout}`")
            shutil.rmtree(scratch / "s3" / BUCKET["bucket"] / "apps", ignore_errors=True)
            perform(Recovery(pages, image, scratch, layout == "regions"))


if __name__ == "__main__":
    main()

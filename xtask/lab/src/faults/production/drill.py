"""Runs the commands of "Go to production" under load, each on the machine that its prompt names.

The arguments are the page, a system image, and the folder with the package and the built app. The only changes to the
commands are the real tokens, and Pebble as the certificate authority. At the end, all machines reboot.
"""

import json
import re
import shutil
import subprocess
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import network
from customers import NOTES, Customers, buy, write_note
from machines import Machine, wait_until

SERVICES = "10.0.0.100"
ADDRESSES = {
    **{name: f"10.0.0.{number}" for number, name in enumerate(["a", "b", "c", "d", "e", "worker", "laptop"], 1)},
    **{f"us{number}": f"10.1.0.{number}" for number in (1, 2, 3)},
}
NOTES_APP = {
    "apiVersion": "weft/v1",
    "name": "notes",
    "actors": {"kv": {"component": "kv.wasm", "links": {"wasi:keyvalue": {"provider": "values"}}}},
    "providers": {"values": {"capability": "key-value", "backend": "nats"}},
    "routes": [{"actor": "kv", "host": NOTES}],
}
PEBBLE = {
    "listenAddress": f"{SERVICES}:14000",
    "managementListenAddress": f"{SERVICES}:15000",
    "certificate": "pebble.pem",
    "privateKey": "pebble.key",
    "httpPort": 80,
}
START_SERVICES = f"""
pg_conftool set listen_addresses '*'
pg_conftool set ssl off
echo 'host all all 10.0.0.0/8 trust' >>/etc/postgresql/15/main/pg_hba.conf
systemctl start postgresql
pg_isready --host {SERVICES}
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -keyout pebble.key -out pebble.pem \
  -addext subjectAltName=IP:{SERVICES} -addext basicConstraints=CA:FALSE
echo '{json.dumps({"pebble": PEBBLE})}' >pebble.json
systemd-run --same-dir -E PEBBLE_VA_NOSLEEP=1 pebble -config pebble.json
curl -sSf --retry 30 --retry-delay 1 --retry-connrefused --cacert pebble.pem https://{SERVICES}:15000/roots/0 >root.pem
"""
COPY_PROJECT = f"""
(cd /srv/app && cp -Rp --parents *.yaml kv.wasm build/*.wasm migrations target/*/release/orders.wasm ~)
echo test-key >payment-key.txt
echo postgres://postgres@{SERVICES}/postgres >database-url.txt
echo '{json.dumps(NOTES_APP)}' >notes.yaml
"""
# Requests continue for this time after a command, so that late failures count for it.
AFTERMATH_S = 3


class Drill:
    def __init__(self, page: Path, image: Path, scratch: Path) -> None:
        self.page = page.read_text()
        self.image = image
        self.scratch = scratch
        self.machines: dict[str, Machine] = {}
        self.customers = Customers()
        self.token = ""
        self.unexpected_failures = 0

    def run(self) -> None:
        [install] = re.findall(r"^\$ (.+)", self.page, re.MULTILINE)
        steps = re.findall(r"^(\w+)\$ (.+?)(?: +#.*)?$", self.page, re.MULTILINE)
        self.create_machines(install)

        for name, command in steps:
            self.take_step(self.machines[name], command)
        self.customers.stop()
        self.reboot()
        self.machines["laptop"].run(steps[-1][1])

        orders, notes = len(self.customers.orders), len(self.customers.notes)
        lost = self.customers.lost_writes(ADDRESSES["d"])
        print(f"Of {orders} orders and {notes} replicated writes, {len(lost)} are lost.")
        print(f"{self.unexpected_failures} requests have failed in planned steps.")
        if lost or self.unexpected_failures or not orders or not notes:
            sys.exit(f"The drill has failed. The logs are in {self.scratch}/machines.")

    def create_machines(self, install: str) -> None:
        print("Starting Postgres and Pebble")
        services = self.machines["services"] = Machine("services", SERVICES, self.image, self.scratch)
        services.run(START_SERVICES, "root")
        roots = services.run("cat pebble.pem root.pem", "root")
        [overlay] = re.findall(r"```yaml\n(.*?)```", self.page, re.DOTALL)

        def create(name: str) -> None:
            machine = self.machines[name] = Machine(name, ADDRESSES[name], self.image, self.scratch)
            machine.write("etc/ssl/certs/ca-certificates.crt", roots)
            machine.write("home/admin/domain.yaml", overlay)
            machine.run(f"{COPY_PROJECT} cd /srv/package; {install}")

        print(f"Booting {len(ADDRESSES)} machines, and running `{install}`")
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(create, ADDRESSES))

    def take_step(self, machine: Machine, command: str) -> None:
        print(f"{machine.name}$ {command}")
        customers = self.customers
        failures = len(customers.failures)
        acknowledged = len(customers.orders + customers.notes)
        complete = self.prepare(machine, command)

        began = time.monotonic()
        printed = machine.run(complete)
        took_s = time.monotonic() - began
        print(re.sub(r"(?m)^", "    ", printed.rstrip()))
        self.follow_up(machine, command, printed)
        time.sleep(AFTERMATH_S)

        failed = customers.failures[failures:]
        succeeded = len(customers.orders + customers.notes) - acknowledged
        print(f"    [{took_s:.1f} s, {len(failed)} of {succeeded + len(failed)} requests failed]", *failed[:3])
        if "--lost" not in command:
            self.unexpected_failures += len(failed)

    def prepare(self, machine: Machine, command: str) -> str:
        """Does what the page's text says before a command, and returns the command to run."""
        if evicted := re.match(r"weft lattice evict (\w+)", command):
            self.customers.addresses.remove(ADDRESSES[evicted[1]])
            if "--lost" in command:
                self.machines[evicted[1]].destroy()
        if command == "weft get certificates":
            wait_until("the certificate is issued", lambda: " valid " in machine.run(command))
        if command == "weft https enable":
            return f"{command} --yes --directory https://{SERVICES}:14000/dir"
        return command.replace("TOKEN", self.token)

    def follow_up(self, machine: Machine, command: str, printed: str) -> None:
        """Sends requests to each machine and app as soon as its command has returned."""
        customers = self.customers
        if token := re.search(r"weft-[a-z-]+-\w{64}-\w+", printed):
            self.token = token[0]
        if re.match("sudo weft lattice (start|join)", command):
            customers.addresses.append(machine.address)

        if command.startswith("weft deploy") and not customers.threads:
            customers.start(buy, customers.orders)
        if len(customers.addresses) == 3 and len(customers.threads) == 1:
            machine.run("sudo weft deploy notes.yaml")
            self.wait_until_serving()
            customers.start(write_note, customers.notes)
        if "--lost" in command:
            self.wait_until_serving()

    def wait_until_serving(self) -> None:
        def all_serve() -> bool:
            visits = [(visit, address) for visit in (buy, write_note) for address in self.customers.addresses]
            return all(200 <= visit(address, str(uuid.uuid4()))[0] < 300 for visit, address in visits)

        wait_until("all machines serve both apps", all_serve)

    def reboot(self) -> None:
        members = [machine for machine in self.machines.values() if machine.address in self.customers.addresses]
        print("Rebooting", *(machine.name for machine in members))
        with ThreadPoolExecutor(len(members)) as pool:
            list(pool.map(Machine.shut_down, members))

        for machine in reversed(members):
            machine.boot()
        self.wait_until_serving()


def main() -> None:
    drill = Drill(*(Path(argument).resolve() for argument in sys.argv[1:]))
    shutil.rmtree(drill.scratch / "machines", ignore_errors=True)
    (drill.scratch / "cache").mkdir(exist_ok=True)
    # systemd-nspawn keeps its locks there, and must not talk to this machine's own systemd.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    network.create()

    with subprocess.Popen(["node", drill.scratch / "app/tests/payments.js"]) as payments:
        try:
            drill.run()
        finally:
            payments.kill()
            for machine in drill.machines.values():
                machine.destroy()


if __name__ == "__main__":
    main()

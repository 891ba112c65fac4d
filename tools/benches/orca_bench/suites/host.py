"""Compares Orca with Docker as services of one systemd guest: the time to serve after a boot, and memory by cgroup."""

import functools
import os
import statistics
import subprocess
import time
from pathlib import Path

from .. import peers
from ..guest import Guest, rootfs
from ..measure import Failed, compare, round_count, rounded, testkit_binary
from .base import SingleHostSuite

PORTS = range(8001, 8051)
ROUNDS = 3
# Seconds between the end of a boot and the measurement of memory.
SETTLE_SECONDS = 5
SERVICES = {"orca": ["orca"], "docker": ["containerd", "docker"]}

INSTALL = """
    tar -C / --keep-directory-symlink --no-overwrite-dir -xf docker.tar
    install docker /usr/bin/
    groupadd --system docker
    dpkg --install orca-engine_*.deb
"""
PROBE_UNIT = """[Service]
ExecStart=/usr/bin/perl /root/probe.pl {first} {last}
RemainAfterExit=yes

[Install]
WantedBy=multi-user.target
"""
# As PID 1, httpd ignores SIGTERM.
SERVER = "run -d --restart always --stop-signal KILL -p {port}:80 busybox httpd -f -h /etc"


class Suite(SingleHostSuite):
    @functools.cached_property
    def guest(self):
        guest = Guest(self.sandbox, testkit_binary(self.orca_binary, "guest"), rootfs("server"))
        guest.upload(self.archive, self.orca_package(), *self.docker_files(), *self.probe_files())
        guest.run(INSTALL)
        return guest

    def orca_package(self):
        dist = [peers.ROOT / "tools/packaging/dist", self.orca_binary, self.sandbox.dir]
        subprocess.run(dist, env={**os.environ, "DIST_COMPRESSION": "1"}, check=True, stdout=subprocess.DEVNULL)
        return next(self.sandbox.dir.glob("*.deb"))

    def docker_files(self):
        archive = self.sandbox.dir / "docker.tar"
        subprocess.run(["tar", "-C", peers.DOCKER / "root", "-cf", archive, "usr", "etc/containerd"], check=True)
        return [archive, peers.DOCKER / "bin/docker"]

    def probe_files(self):
        unit = self.sandbox.dir / "probe.service"
        unit.write_text(PROBE_UNIT.format(first=PORTS[0], last=PORTS[-1]))
        return [unit, Path(__file__).with_name("probe.pl")]

    def boot_with(self, engine):
        """Reboots with only `engine` enabled, which may be None. Returns the time of the power-on."""
        for name, services in SERVICES.items():
            self.guest.run(f"systemctl --no-reload {'enable' if name == engine else 'disable'} {' '.join(services)}")
        powered_on = self.guest.reboot()

        for name in SERVICES:
            state = self.guest.run(f"systemctl show --value --property=ActiveState {name}").strip()
            if state != ("active" if name == engine else "inactive"):
                raise self.failure(f"{name}.service is {state} after a boot with {engine or 'no engine'}")
        return powered_on

    def failure(self, message):
        return Failed(f"{message}\n{self.guest.run('journalctl --boot --lines=40')}")

    def settled_mib(self):
        time.sleep(SETTLE_SECONDS)
        return self.guest.memory_mib()

    def idle_mib(self, engine):
        self.boot_with(engine)
        return self.settled_mib()

    def create_servers(self):
        for engine in SERVICES:
            self.boot_with(engine)
            self.guest.run(f"{engine} import {self.archive.name} busybox")
            for port in PORTS:
                self.guest.run(f"{engine} {SERVER.format(port=port)}")

        self.guest.run("systemctl --no-reload enable /root/probe.service")

    def time_boot(self, engine):
        """Reboots, and returns the seconds until all containers have answered."""
        powered_on = self.boot_with(engine)
        while not (served := self.guest.timestamp("probe", "ExecMainExit")):
            time.sleep(1)
        if self.guest.run("systemctl show --value --property=Result probe").strip() != "success":
            raise self.failure(f"not all of {engine}'s containers answered after the boot")

        started = min(self.guest.timestamp(service, "InactiveExit") for service in SERVICES[engine])
        return {"from_power_on_s": served - powered_on, "from_unit_s": served - started}

    def boot(self):
        """Time until 50 containers serve after a boot, and the memory that each engine adds with and without them."""
        # An engine's first start creates its state. Installing the package has done that for Orca.
        self.boot_with("docker")
        bare = statistics.median(self.idle_mib(None) for _ in range(round_count(ROUNDS)))
        idle = compare(SERVICES, lambda engine: {"idle_mib": self.idle_mib(engine) - bare}, ROUNDS)

        def sample(engine):
            times = self.time_boot(engine)
            loaded = self.settled_mib() - bare
            added = loaded - idle["idle_mib"][engine]["median"]
            return {**times, "loaded_mib": loaded, "container_mib": added / len(PORTS)}

        self.create_servers()
        return {**compare(SERVICES, sample, ROUNDS), **idle, "no_engine_mib": rounded(bare), "target": 0.25}


MEASUREMENTS = [Suite.boot]

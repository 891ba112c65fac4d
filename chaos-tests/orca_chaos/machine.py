"""A simulated machine: namespaces, a port on the switch, and a disk that can fill up or lose power."""

import contextlib
import errno
import fcntl
import os
import signal
import struct
import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from orca_bench import hosts
from orca_bench.sandbox import CGROUPS, remove_cgroups

from .waiting import TIMEOUT, eventually, require

MKFS = {"ext4": ["mkfs.ext4", "-q", "-m", "0", "-J", "size=16"], "xfs": ["mkfs.xfs", "-q", "-m", "reflink=1"]}
# Stops a file system without writing its dirty pages or its journal (linux/ext4.h).
EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2
NAMESPACES = ["--net", "--mount", "--pid", "--uts", "--ipc"]
# PID 1 of a machine. Only its mount namespace has the disk, so the loop device is released when it exits.
INIT = """
hostname "$1"
ip link set lo up
mount -o loop,discard "$2" "$3"
mount -t tmpfs tmpfs /run
echo ready
while :; do sleep 3600 & wait; done
"""


class Storage(NamedTuple):
    """The kind of a machine's disk. Its image is a sparse file."""

    file_system: str = "ext4"
    size: str = "2G"
    in_memory: bool = True


def children(pid):
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


class Machine:
    def __init__(self, sandbox, switch, number, storage):
        self.switch, self.number = switch, number
        self.name, self.port = f"node{number}", f"port{number}"
        self.storage = storage
        self.image = (sandbox.run_dir if storage.in_memory else sandbox.dir) / f"{self.name}.img"
        self.disk = sandbox.dir / self.name
        self.unshare = self.init = self.address = None
        # The top-level cgroups of the machine's containers.
        self.cgroups = set()
        self.disk.mkdir()
        self._format()
        sandbox.at_exit(self.halt)

    def __str__(self):
        return self.name

    def path(self, path):
        """Translates a path on the machine to one that this process can open."""
        return Path(f"/proc/{self.init}/root{path}")

    def command(self, *argv):
        """Wraps a command so that it runs on the machine, as a child of the returned command."""
        return ["nsenter", "--target", str(self.init), *NAMESPACES, "--", *map(str, argv)]

    def _format(self):
        self.switch.run("truncate", "--size", self.storage.size, self.image)
        self.switch.run(*MKFS[self.storage.file_system], self.image)

    def destroy(self):
        """Cuts the power, and replaces the disk with an empty one."""
        self.power_off()
        self.image.unlink()
        self._format()

    def power_on(self):
        eventually(f"the disk of {self}", lambda: require(not self.switch.run("losetup", "-j", self.image), "in use"))
        unshare = ["setpriv", "--pdeathsig", "KILL", "unshare", *NAMESPACES, "--kill-child", "--mount-proc"]
        argv = [*unshare, "sh", "-ec", INIT, "sh", self.name, self.image, self.disk]
        self.unshare = subprocess.Popen(
            argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True
        )
        line = self.unshare.stdout.readline().decode().strip()
        require(line == "ready", f"cannot start {self}: {line}")
        [self.init] = children(self.unshare.pid)
        self.address = self.switch.plug(self.number, self.init)
        # A constant MAC address keeps the ARP caches of the other machines valid after a reboot.
        hosts.run(self.init, "ip", "link", "set", self.port, "address", f"02:00:00:00:00:{self.number:02x}")

    def power_off(self):
        """Kills every process, and discards the data that was not synced."""
        # Disconnect first, so that no process can report the I/O errors that follow.
        self.switch.run("ip", "link", "delete", self.port)
        disk = os.open(self.path(self.disk), os.O_RDONLY)
        try:
            fcntl.ioctl(disk, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(disk)
        self.halt()

    def halt(self):
        """Kills every process and removes the machine's cgroups."""
        if not self.init:
            return
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.init, signal.SIGKILL)
        deadline = time.monotonic() + TIMEOUT
        while self.unshare.poll() is None:
            require(time.monotonic() < deadline, f"the processes of {self} did not exit")
            time.sleep(0.05)
            self._thaw()
        self.unshare.stdout.close()
        self.init = None
        remove_cgroups(self.cgroups)

    def _thaw(self):
        """Thaws the containers, because SIGKILL does not end a frozen process on cgroup v1."""
        for name in self.cgroups:
            for directory, _, _ in os.walk(CGROUPS / "freezer" / name):
                with contextlib.suppress(OSError):
                    Path(directory, "freezer.state").write_text("THAWED")

    @contextlib.contextmanager
    def full_disk(self):
        """Allocates every free block until the `with` block ends."""
        ballast = self.path(self.disk / "ballast")
        with ballast.open("wb") as file:
            for size in (1 << 26, 1 << 20, 1 << 12):
                try:
                    while True:
                        os.posix_fallocate(file.fileno(), file.seek(0, os.SEEK_END), size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
        try:
            yield
        finally:
            ballast.unlink()

"""Controls the test kit's systemd guest through its `guest` binary, and measures the guest's memory."""

import re
import subprocess
import time

from . import peers
from .measure import COMMAND_TIMEOUT, MIB, Failed, timeout

MEMORY_STAT = "cd /sys/fs/cgroup; [ ! -d memory ] || cd memory; cat memory.stat"
# A process may exit before its file is read.
MAPPINGS = "cat /proc/[0-9]*/smaps_rollup 2>/dev/null || true"
V1_FIELDS = ["total_rss", "total_shmem", "total_mapped_file"]
V2_FIELDS = ["anon", "shmem", "file_mapped"]


def rootfs(name):
    """Returns the archive of a guest's distribution, which is built on first use."""
    directory = peers.CACHE / "guest"
    complete = directory / f"{name}.complete"
    if not complete.exists():
        subprocess.run([peers.ROOT / "tools/scripts/rootfs", directory, name], check=True, stdout=subprocess.DEVNULL)
        complete.touch()
    return directory / f"{name}.tar"


def memory_bytes(stat, mappings):
    """Returns a cgroup's anonymous, shared and mapped memory, from `memory.stat` and its processes' `smaps_rollup`."""
    fields = dict(line.split() for line in stat.splitlines())
    total = sum(int(fields[name]) for name in (V2_FIELDS if "anon" in fields else V1_FIELDS))

    # The kernel counts mapped shared memory both as shared and as mapped.
    counted_twice = sum(map(int, re.findall(r"^Pss_Shmem: +(\d+) kB", mappings, re.MULTILINE)))
    return total - counted_twice * 1024


class Guest:
    """A host with systemd, which is removed with the sandbox."""

    def __init__(self, sandbox, driver, rootfs):
        # In its own session, the driver survives Ctrl-C and can remove the guest.
        self.driver = subprocess.Popen(
            [driver, rootfs], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
        )
        sandbox.at_exit(self.driver.communicate)

    def request(self, text):
        """Sends a request to the driver and returns its reply. Raises Failed if the request fails."""
        self.driver.stdin.write(f"{text}\0".encode())
        self.driver.stdin.flush()

        reply = b""
        with timeout(COMMAND_TIMEOUT, f"the guest to finish `{text}`"):
            while not reply.endswith(b"\0"):
                if not (more := self.driver.stdout.read1()):
                    raise Failed(f"`{text}` failed in the guest\n{reply.decode(errors='replace')}")
                reply += more
        return reply[:-1].decode()

    def run(self, script):
        """Runs a shell script in /root, and returns its stdout."""
        return self.request(f"run {script}")

    def upload(self, *files):
        """Copies files into /root."""
        for file in files:
            self.request(f"upload {file}")

    def reboot(self):
        """Shuts down and boots. Returns the monotonic time of the power-on. The guest shares the host's clock."""
        self.request("off")
        powered_on = time.monotonic()
        self.request("on")
        return powered_on

    def timestamp(self, unit, event):
        """Returns the monotonic time of an event of a unit, such as `ExecMainExit`, or 0 if it has not happened."""
        return int(self.run(f"systemctl show --value --property={event}TimestampMonotonic {unit}")) / 1e6

    def memory_mib(self):
        """Returns the memory of the cgroup that contains the whole guest."""
        return memory_bytes(self.run(MEMORY_STAT), self.run(MAPPINGS)) / MIB

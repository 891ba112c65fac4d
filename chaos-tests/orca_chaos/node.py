"""A machine with an Orca daemon, and the commands that run against it."""

import datetime
import os
import re
import signal
import subprocess
import tempfile
import time

from .machine import Machine, children
from .waiting import TIMEOUT, eventually, require, sleep


class Command:
    """An `orca` command that runs in the background. Its result is appended to commands.log."""

    def __init__(self, node, *args, **variables):
        args = list(map(str, args))
        self.title, self.log = f"`orca {' '.join(args)}` on {node}", node.output / "commands.log"
        self.began = time.monotonic()
        self.stdout = self.stderr = ""
        self.files = out, err = [tempfile.TemporaryFile("w+", errors="replace") for _ in range(2)]
        environment = {"ORCA_HOST": f"unix://{node.path('/run/orca/orca.sock')}", "HOME": str(node.disk.parent)}
        environment |= {name: str(value) for name, value in variables.items()}
        self.process = subprocess.Popen(
            [node.program, *args], env=environment, stdin=subprocess.DEVNULL, stdout=out, stderr=err, start_new_session=True
        )

    def is_running(self):
        return self.process.poll() is None

    def wait(self, timeout=TIMEOUT):
        """Returns the exit code. Raises Failed if the command does not exit within `timeout` seconds."""
        deadline = time.monotonic() + timeout
        try:
            while self.is_running():
                require(time.monotonic() < deadline, f"{self.title} did not exit within {timeout} s")
                sleep(0.03)
        finally:
            self.process.kill()
            self.process.wait()
            self._record()
        return self.process.returncode

    def check(self):
        """Waits for the command and returns its stdout. Raises Failed if it fails."""
        code = self.wait()
        require(code == 0, f"{self.title} exited with {code}: {self.stderr.strip()}")
        return self.stdout

    def _record(self):
        out, err = self.files
        with out, err, self.log.open("a") as log:
            out.seek(0)
            err.seek(0)
            self.stdout, self.stderr = out.read(), err.read()
            now, elapsed = datetime.datetime.now(datetime.timezone.utc), time.monotonic() - self.began
            log.write(f"{now:%T.%f} {self.title}: exit {self.process.returncode} after {elapsed:.1f} s\n")
            log.write(self.stdout + self.stderr)


class Node(Machine):
    def __init__(self, sandbox, switch, number, program, output, storage):
        super().__init__(sandbox, switch, number, storage)
        self.program, self.output = program, output
        self.daemon = None
        self.daemon_flags = []

    def orca(self, *args):
        """Runs a command and returns its stdout. Raises Failed if it fails."""
        return Command(self, *args).check()

    def table(self, *args, fields):
        """Runs a listing command, and returns the space-separated `fields` of each row."""
        template = "|".join("{{.%s}}" % field for field in fields.split())
        return [line.split("|") for line in self.orca(*args, "--format", template).splitlines()]

    def start(self):
        """Starts the daemon, after powering the machine on if necessary."""
        if not self.init:
            self.power_on()
        argv = self.command(self.program, "daemon", "--no-demo-image", "--data-dir", self.disk / "orca")
        argv += self.daemon_flags
        with (self.output / f"{self}.log").open("ab") as log:
            self.daemon = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

    def wait_for_daemon(self):
        eventually(f"the daemon of {self}", lambda: self.orca("ps", "-q"))

    def daemon_pids(self):
        return children(self.daemon.pid)

    def kill_daemon(self):
        require(self.daemon.poll() is None, f"the daemon of {self} exited by itself")
        for pid in self.daemon_pids():
            os.kill(pid, signal.SIGKILL)
        self.daemon.wait()

    def find_cgroups(self, image):
        """Runs a container to learn the name of the daemon's cgroup."""
        command = Command(self, "run", "--rm", "--network=none", "--cgroupns=host", image, "cat", "/proc/self/cgroup")
        # This wait ignores signals, because cleanup needs the result.
        command.process.wait(TIMEOUT)
        self.cgroups = set(re.findall(r":/(orca-\w+)/", command.check()))
        require(self.cgroups, f"cannot find the cgroup of {self} in: {command.stdout}")

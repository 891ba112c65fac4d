"""Keeps a run's files, mounts, cgroups and processes under one prefix and removes them, even after a failure."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from .measure import Failed, timeout

CGROUPS = Path("/sys/fs/cgroup")
# Timeout for one cleanup step, in seconds.
CLEANUP_TIMEOUT = 120
# Set once the benchmark is in a private mount namespace, which ensures that no mount outlives the run.
ENTERED = "ORCA_BENCH_MOUNT_NAMESPACE"


def enter_mount_namespace():
    """Re-executes this program in a private mount namespace, unless it is already in one."""
    if os.environ.get(ENTERED) != str(os.getpid()):
        os.environ[ENTERED] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--mount", "--propagation", "private", sys.executable, *sys.argv])


def cpu_utilization():
    """Returns the machine's CPU utilization over one second, in percent."""

    def read():
        # Fields of proc_stat(5): the fourth and fifth are idle.
        times = [int(field) for field in Path("/proc/stat").read_text().split("\n")[0].split()[1:9]]
        return sum(times), times[3] + times[4]

    (all_before, idle_before), _, (all_after, idle_after) = read(), time.sleep(1), read()
    return 100 - 100 * (idle_after - idle_before) // max(all_after - all_before, 1)


def cgroup_dirs(names):
    """Returns the directories of top-level cgroups in every hierarchy."""
    roots = [CGROUPS, *(path for path in CGROUPS.iterdir() if path.is_dir() and not path.is_symlink())]
    return [root / name for root in roots for name in names if (root / name).is_dir()]


def remove_cgroups(names):
    """Removes top-level cgroups and their descendants. Their processes must have been killed."""
    deadline = time.monotonic() + 5
    for cgroup in cgroup_dirs(names):
        for path in [*sorted(filter(Path.is_dir, cgroup.rglob("*")), reverse=True), cgroup]:
            while path.is_dir():
                try:
                    path.rmdir()
                except OSError:  # The cgroup stays busy briefly after its last process exits.
                    if time.monotonic() > deadline:
                        raise
                    time.sleep(0.02)


class Sandbox:
    """The directory and cgroups of one run. On exit, kills the processes that use them and removes them."""

    def __init__(self, name="bench"):
        self.name = name
        self.prefix = f"orca-{name}-{os.getpid()}"
        self.dir = Path(tempfile.mkdtemp(prefix=f"{self.prefix}-"))
        self.stops = []
        self.cgroups = {self.prefix}
        # A tmpfs that the engines use in place of /run.
        self.run_dir = self.dir / "run"
        self.run_dir.mkdir()

    def __enter__(self):
        for number in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: sys.exit(f"{self.name}: terminated by a signal"))
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", self.run_dir], check=True)
        return self

    def __exit__(self, *_):
        for step in [*reversed(self.stops), self.kill_processes, self._unmount, self._remove_cgroups, self._remove_dir]:
            try:
                with timeout(CLEANUP_TIMEOUT, "cleanup"):
                    step()
            except (OSError, Failed, subprocess.SubprocessError) as error:
                print(f"{self.name}: cleanup failed: {error}", file=sys.stderr)

    def at_exit(self, stop):
        """Registers a cleanup function. These run first, in reverse order of registration."""
        self.stops.append(stop)

    def processes(self):
        """Returns (PID, arguments) for every process whose arguments contain the sandbox directory."""
        needle = os.fsencode(self.dir)
        results = []
        for entry in Path("/proc").iterdir():
            if entry.name.isdigit() and int(entry.name) != os.getpid():
                try:
                    line = (entry / "cmdline").read_bytes()
                except OSError:  # The process has exited.
                    continue
                if needle in line:
                    results.append((int(entry.name), [os.fsdecode(word) for word in line.split(b"\0")]))
        return results

    def register_cgroup(self, name):
        """Registers a top-level cgroup for removal from every hierarchy."""
        self.cgroups.add(name)

    def claim_cgroup(self, name):
        """Registers a top-level cgroup whose name is fixed by a peer, unless the host's copy of that peer created it."""
        if not cgroup_dirs([name]):
            self.register_cgroup(name)

    def kill_processes(self):
        """Kills everything that runs in the sandbox."""

        def remaining():
            pids = {pid for pid, _ in self.processes()}
            for cgroup in cgroup_dirs(self.cgroups):
                # A cgroup may be removed concurrently. Unlike `rglob`, `os.walk` then skips it.
                for directory, _, _ in os.walk(cgroup):
                    with contextlib.suppress(OSError):
                        pids.update(map(int, Path(directory, "cgroup.procs").read_text().split()))
            return pids - {os.getpid()}

        deadline = time.monotonic() + 10
        while pids := remaining():
            for pid in pids:
                try:
                    os.kill(pid, signal.SIGKILL)
                    os.waitpid(pid, os.WNOHANG)
                except (ProcessLookupError, ChildProcessError):
                    pass
            if time.monotonic() > deadline:
                raise Failed(f"processes {sorted(pids)} did not exit")
            time.sleep(0.02)

    def _unmount(self):
        # The fifth field of proc_pid_mountinfo(5) is the mount point.
        points = [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
        for point in reversed([point for point in points if point.startswith(f"{self.dir}/")]):
            subprocess.run(["umount", "--lazy", point], check=True)

    def _remove_cgroups(self):
        remove_cgroups(self.cgroups)

    def _remove_dir(self):
        shutil.rmtree(self.dir)


@contextlib.contextmanager
def without_hybrid():
    """Temporarily unmounts the cgroup v2 hierarchy of a hybrid host, because crun rejects hybrid mode."""
    unified = CGROUPS / "unified"
    if not unified.is_mount():
        yield
        return
    subprocess.run(["umount", unified], check=True)
    try:
        yield
    finally:
        subprocess.run(["mount", "-t", "cgroup2", "cgroup2", unified], check=True)


class CpuMeter:
    """Measures the cumulative CPU time of cgroups and their descendants, including processes that have exited."""

    def __init__(self, *names):
        v1 = CGROUPS / "cpuacct"
        self.root = v1 if v1.is_dir() else CGROUPS
        self.names = list(names)
        for name in names:
            (self.root / name).mkdir(parents=True, exist_ok=True)

    @property
    def procs(self):
        """The `cgroup.procs` file that a process joins in order to be metered."""
        return self.root / self.names[0] / "cgroup.procs"

    def milliseconds(self):
        """Returns the CPU time used so far."""
        return sum(self._nanoseconds(self.root / name) for name in self.names) / 1e6

    @staticmethod
    def _nanoseconds(cgroup):
        if (usage := cgroup / "cpuacct.usage").exists():
            return int(usage.read_text())
        fields = dict(line.split() for line in (cgroup / "cpu.stat").read_text().splitlines())
        return int(fields["usage_usec"]) * 1000


def busybox(root):
    """Creates a root file system with static busybox in `root`."""
    for name in ("bin", "dev", "etc", "proc", "root", "sys", "tmp"):
        (root / name).mkdir(parents=True)
    program = shutil.which("busybox")
    shutil.copy(program, root / "bin/busybox")
    for applet in subprocess.run([program, "--list"], check=True, capture_output=True, text=True).stdout.split():
        if applet != "busybox":
            (root / "bin" / applet).symlink_to("/bin/busybox")
    (root / "etc/passwd").write_text("root:x:0:0:root:/root:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\n")
    return root

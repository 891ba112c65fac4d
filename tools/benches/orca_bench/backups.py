"""Backs up a volume to a directory and restores it, with Orca and with restic."""

import contextlib
import os
import shutil
import threading
from pathlib import Path

from orca_chaos.machine import children

from .measure import Failed, compare, kib_field, rounded, timed
from .volumes import MEGABYTES, fill

SOURCE, RESTORED, TARGET = "source", "restored", "local"
# Seconds between two readings of the helpers' memory.
SAMPLE_INTERVAL = 0.05


def mountpoint(node, volume):
    return Path(node.orca("volume", "inspect", "--format", "{{.Mountpoint}}", volume).strip())


class Memory:
    """Records the peak RSS of the backup helpers, plus the daemon's growth since before the first round."""

    def __init__(self, node):
        self.daemon = Path(f"/proc/{children(node.daemon.pid)[0]}")
        self.idle_kib = kib_field(self.daemon / "status", "VmRSS")
        self.peak_mib = {}

    def _helpers_kib(self):
        total = 0
        for thread in (self.daemon / "task").iterdir():
            # The thread or the helper may have exited.
            with contextlib.suppress(OSError, Failed):
                for pid in (thread / "children").read_text().split():
                    if b"backup-helper" in Path(f"/proc/{pid}/cmdline").read_bytes():
                        total += kib_field(Path(f"/proc/{pid}/status"), "VmHWM")
        return total

    @contextlib.contextmanager
    def watch(self, operation):
        samples = []
        done = threading.Event()

        def sample():
            while not done.wait(SAMPLE_INTERVAL):
                samples.append(self._helpers_kib())

        # Resets the peak to the current RSS (proc_pid_clear_refs(5)).
        (self.daemon / "clear_refs").write_text("5")
        threading.Thread(target=sample, daemon=True).start()
        try:
            yield
        finally:
            done.set()

        if not any(samples):
            raise Failed(f"found no helper process during the {operation}")
        growth = max(kib_field(self.daemon / "status", "VmHWM") - self.idle_kib, 0)
        self.peak_mib[operation] = max(self.peak_mib.get(operation, 0), rounded((max(samples) + growth) / 1024))


class Rounds:
    """Each round starts with an empty repository, and compares the restored files with the originals."""

    def __init__(self, node):
        self.node = node
        node.orca("run", "--rm", "--network=none", f"--volume={SOURCE}:/data", "redis", "true")
        self.source = mountpoint(node, SOURCE)
        fill(node.path(self.source))
        self.scratch = node.disk / "scratch"
        self.memory = Memory(node)

    def _seconds(self, *argv):
        return timed(self.node.command(*argv), {"PATH": os.environ["PATH"], "RESTIC_PASSWORD": "bench"}).wall_ms / 1000

    def _rate(self, *argv):
        sync = ["sync", "--file-system", self.node.disk]
        self._seconds(*sync)
        return MEGABYTES / (self._seconds(*argv) + self._seconds(*sync))

    def orca(self):
        node = self.node
        node.orca("backup", "target", "create", TARGET, self.scratch)
        with self.memory.watch("backup"):
            backup = self._rate(node.program, "backup", "create", "--target", TARGET, SOURCE)
        with self.memory.watch("restore"):
            restore = self._rate(node.program, "backup", "restore", "--name", RESTORED, SOURCE)

        self._seconds("diff", "-rq", self.source, mountpoint(node, RESTORED))
        node.orca("volume", "rm", RESTORED)
        node.orca("backup", "target", "rm", "--force", TARGET)
        return backup, restore

    def restic(self):
        restic = ["restic", "--quiet", "--no-cache", "--repo", self.scratch / "repository"]
        self._seconds(*restic, "init")
        backup = self._rate(*restic, "backup", self.source)
        restore = self._rate(*restic, "restore", "latest", "--target", self.scratch / RESTORED)

        self._seconds("diff", "-rq", self.source, f"{self.scratch / RESTORED}{self.source}")
        return backup, restore

    def sample(self, side):
        self.node.path(self.scratch).mkdir()
        backup, restore = self.orca() if side == "orca" else self.restic()
        shutil.rmtree(self.node.path(self.scratch))
        return {"backup_mb_per_s": backup, "restore_mb_per_s": restore}


def measure(node):
    rounds = Rounds(node)
    rates = compare(["restic", "orca"], rounds.sample, rounds=3)
    return {"mb": MEGABYTES, **rates, "peak_mib": rounds.memory.peak_mib, "target_rate_ratio": 0.8, "target_mib": 256}

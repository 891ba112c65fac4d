"""Records the machine, date and software versions of a run."""

import datetime
import os
import re
import subprocess
from pathlib import Path

from . import peers
from .sandbox import CGROUPS

VERSION_COMMANDS = {
    "runc": ["runc", "--version"],
    "buildah": ["buildah", "--version"],
    "nginx": ["sh", "-c", "/usr/sbin/nginx -v 2>&1"],
    "restic": ["restic", "version"],
    "rsync": ["rsync", "--version"],
}


def version(argv):
    """Returns the first version number that a command prints, or None if there is none or the command is missing."""
    try:
        output = subprocess.run(argv, capture_output=True, text=True, timeout=30).stdout
    except (OSError, subprocess.SubprocessError):
        return None
    match = re.search(r"\d+(\.\d+)+", output)
    return match and match[0]


def describe(orca):
    """Returns the fields of the `environment` line."""
    cpu = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    commands = {"Orca": [orca, "--version"], **VERSION_COMMANDS}
    return {
        "date": datetime.datetime.now(datetime.timezone.utc).date().isoformat(),
        "cpu": cpu[1] if cpu else os.uname().machine,
        "cores": len(os.sched_getaffinity(0)),
        "memory_gib": round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30), 1),
        "kernel": os.uname().release,
        "cgroup": 2 if (CGROUPS / "cgroup.controllers").exists() else 1,
        "versions": {name: version(argv) for name, argv in commands.items()} | peers.versions(),
    }

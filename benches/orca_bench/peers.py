"""Locates the private copies of the programs that Orca is compared with."""

import os
import subprocess
from pathlib import Path

from .measure import Failed

ROOT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("COMPAT_CACHE", ROOT / "target/compat")).resolve()
DOCKER = CACHE / "docker"


def install():
    """Installs the peers that are missing from the cache."""
    if subprocess.run([ROOT / "compat/install-docker", DOCKER], stdout=subprocess.DEVNULL).returncode != 0:
        raise Failed(f"cannot install the peers into {CACHE}")

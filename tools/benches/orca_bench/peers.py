"""Locates the private copies of the programs that Orca is compared with."""

import gzip
import os
import re
import subprocess
from pathlib import Path

from .measure import Failed

ROOT = Path(__file__).resolve().parents[3]
CACHE = Path(os.environ.get("COMPAT_CACHE", ROOT / "target/compat")).resolve()
DOCKER, CONDA, DEBIAN = CACHE / "docker", CACHE / "peers/conda", CACHE / "peers/root"
PACKAGES = {
    "docker.io": "Docker",
    "containerd": "containerd",
    "docker-cli": "Docker CLI",
    "docker-compose": "Compose",
    "podman": "Podman",
    "crun": "crun",
    "nomad": "Nomad",
    "wireguard-go": "wireguard-go",
    "traefik": "Traefik",
    "caddy": "Caddy",
}


def install(only_docker):
    """Installs the peers that are missing from the cache."""
    docker = [ROOT / "chaos-tests/compat/install-docker", DOCKER]
    everything = [ROOT / "tools/benches/install-peers", CACHE]
    if subprocess.run(docker if only_docker else everything, stdout=subprocess.DEVNULL).returncode != 0:
        raise Failed(f"cannot install the peers into {CACHE}")


def versions():
    """Returns the versions of the installed packages. Compose and wireguard-go do not report theirs correctly."""
    records = [path for prefix in (DOCKER / "conda", CONDA) for path in prefix.glob("conda-meta/*.json")]
    found = dict(path.name.rsplit("-", 2)[:2] for path in records)
    for root, package in [(DOCKER / "root", "docker.io"), (DOCKER / "root", "containerd"), (DEBIAN, "wireguard-go")]:
        for path in root.glob(f"usr/share/doc/{package}/changelog.Debian.gz"):
            found[package] = re.search(rb"\(([\d.]+)", gzip.decompress(path.read_bytes()))[1].decode()
    return {name: found.get(package) for package, name in PACKAGES.items()}

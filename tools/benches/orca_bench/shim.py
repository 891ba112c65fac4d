"""Compares Orca's shim with crun. Both run a prepared bundle whose root is an overlay mount."""

import itertools
import json
import os
import shutil
import subprocess
from pathlib import Path

from . import peers
from .measure import Failed, compare, timed
from .sandbox import busybox, without_hybrid

ROUNDS = 30
TARGET = 0.9
PROFILE = Path(__file__).resolve().parents[3] / "agent/data/seccomp.json"

CAPABILITIES = [
    f"CAP_{name}"
    for name in (
        "CHOWN", "DAC_OVERRIDE", "FSETID", "FOWNER", "MKNOD", "NET_RAW", "SETGID", "SETUID", "SETFCAP", "SETPCAP",
        "NET_BIND_SERVICE", "SYS_CHROOT", "KILL", "AUDIT_WRITE",
    )
]


def measure(sandbox, orca):
    """Measures the CPU time to create, start, wait for and delete a container that runs `true`."""
    lower = busybox(sandbox.dir / "shim-lower")
    with without_hybrid():
        plain = compare_runtimes(sandbox, lower, orca, None)
        filtered = compare_runtimes(sandbox, lower, orca, seccomp())
    # Creating a container reads the host's mount table, and Orca reads it more often than crun.
    mounts = len(Path("/proc/self/mountinfo").read_text().splitlines())
    return {"host_mounts": mounts, **plain, "target_cpu": TARGET, "with_seccomp_profile": filtered}


def compare_runtimes(sandbox, lower, orca, profile):
    """Compares the runtimes with the given seccomp profile, or without one if `profile` is None."""
    runners, numbers = {"orca": (orca, run_shim), "crun": (peers.CONDA / "bin/crun", run_crun)}, itertools.count()

    def sample(name):
        return run(sandbox, lower, next(numbers), profile, *runners[name])._asdict()

    return compare(runners, sample, ROUNDS, warm_up=True)


def run(sandbox, lower, number, profile, program, runner):
    """Creates, runs and removes a bundle. Only the run is timed."""
    bundle = sandbox.dir / "bundle"
    for name in ("rootfs", "upper", "work"):
        (bundle / name).mkdir(parents=True)
    root = bundle / "rootfs"
    layers = f"lowerdir={lower},upperdir={bundle}/upper,workdir={bundle}/work"
    subprocess.run(["mount", "-t", "overlay", "overlay", "-o", layers, root], check=True)
    try:
        cgroup = f"/{sandbox.prefix}/shim-{number}"
        (bundle / "config.json").write_text(json.dumps(configuration(root, cgroup, profile)))
        # Each runtime has its own directory, in which it caches compiled seccomp filters between runs.
        state = sandbox.run_dir / runner.__name__
        state.mkdir(exist_ok=True)
        return runner(program, bundle, cgroup, state)
    finally:
        subprocess.run(["umount", root], check=True)
        shutil.rmtree(bundle)


def run_shim(orca, bundle, cgroup, state):
    """Runs the bundle with `orca shim`, with logging and the filter cache enabled as they are under the daemon."""
    spec = {
        "version": 1,
        "container_id": "0" * 64,
        "run_generation": 1,
        "snapshot": None,
        "log": {"driver": "json-file", "path": str(bundle / "container.log"), "max_size": 0, "max_files": 1},
        "cgroup": cgroup,
        "state_dir": str(state / "container"),
        "seccomp_cache": str(state),
        "start_immediately": True,
    }
    (bundle / "shim.json").write_text(json.dumps(spec))
    cost = timed([orca, "shim", "--bundle", bundle])
    record = json.loads((bundle / "exit.json").read_text())
    if record["exit_code"] != 0:
        raise Failed(f"`true` failed under the shim: {record}")
    return cost


def run_crun(crun, bundle, cgroup, state):
    """Runs the bundle with `crun run`, which creates, starts, waits for and deletes the container."""
    name = f"{Path(cgroup).parent.name}-{Path(cgroup).name}"
    return timed([crun, "--root", state, "run", "--bundle", bundle, name])


def configuration(root, cgroup, profile):
    """Returns an OCI runtime configuration that matches Docker's defaults."""
    kinds = ["pid", "ipc", "uts", "mount", "network", "cgroup"]
    restricted = ["nosuid", "noexec", "nodev"]
    pts = ["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"]
    linux = {
        "cgroupsPath": cgroup,
        "namespaces": [{"type": kind} for kind in kinds],
        "resources": {"devices": [{"allow": False, "access": "rwm"}]},
        "maskedPaths": ["/proc/kcore", "/sys/firmware"],
        "readonlyPaths": ["/proc/sys"],
    }
    return {
        "ociVersion": "1.0.2",
        "root": {"path": str(root), "readonly": False},
        "hostname": "box",
        "process": {
            "terminal": False,
            "user": {"uid": 0, "gid": 0},
            "args": ["true"],
            "cwd": "/",
            "env": ["PATH=/usr/local/bin:/bin", "HOME=/root"],
            "capabilities": {name: CAPABILITIES for name in ("bounding", "effective", "permitted")},
        },
        "mounts": [
            {"destination": "/proc", "type": "proc", "source": "proc", "options": restricted},
            {"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["nosuid", "mode=755"]},
            {"destination": "/dev/pts", "type": "devpts", "source": "devpts", "options": pts},
            {"destination": "/sys", "type": "sysfs", "source": "sysfs", "options": [*restricted, "ro"]},
        ],
        "linux": linux | ({"seccomp": profile} if profile else {}),
    }


def seccomp():
    """Converts Docker's default seccomp profile to OCI format for the default capabilities."""
    machine = os.uname().machine
    arch = {"x86_64": "amd64", "aarch64": "arm64"}[machine]
    profile = json.loads(PROFILE.read_text())

    def applies(rule):
        includes, excludes = rule.get("includes", {}), rule.get("excludes", {})
        return (
            set(includes.get("caps", [])) <= set(CAPABILITIES)
            and arch in includes.get("arches", [arch])
            and not set(excludes.get("caps", [])) & set(CAPABILITIES)
            and arch not in excludes.get("arches", [])
        )

    own = f"SCMP_ARCH_{machine.upper()}"
    maps = [entry for entry in profile["archMap"] if entry["architecture"] == own]
    kept = ("names", "action", "errnoRet", "args")
    rules = [rule for rule in profile["syscalls"] if applies(rule)]
    return {
        "defaultAction": profile["defaultAction"],
        "defaultErrnoRet": profile["defaultErrnoRet"],
        "architectures": [own, *(sub for entry in maps for sub in entry["subArchitectures"])],
        "syscalls": [{key: rule[key] for key in kept if rule.get(key) is not None} for rule in rules],
    }

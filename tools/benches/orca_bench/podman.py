"""Runs Podman with its default runtime, crun, in separate namespaces and directories."""

import os
import shutil
from pathlib import Path

from . import peers
from .engines import PRIVATE_RUN, START, Engine

# The benchmarks do not require systemd, so Podman uses neither its cgroup manager nor its journal.
CONFIGURATION = """[containers]
log_driver = "k8s-file"
seccomp_profile = "{prefix}/share/containers/seccomp.json"
# By default, Podman raises the limits, which fails without CAP_SYS_RESOURCE.
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[network]
network_backend = "netavark"
firewall_driver = "nftables"
network_config_dir = "{dir}/networks"
[engine]
runtime = "{prefix}/bin/crun"
conmon_path = ["{prefix}/bin/conmon"]
helper_binaries_dir = ["{prefix}/lib/podman"]
cgroup_manager = "cgroupfs"
events_logger = "file"
"""
STORAGE = """[storage]
driver = "overlay"
graphroot = "{dir}/data"
runroot = "{run}/containers/storage"
"""
# Podman keeps its locks in /dev/shm and a cache in /var/lib. crun rejects a hybrid cgroup layout.
PRIVATE_STATE = (
    "umount -q /sys/fs/cgroup/unified; mount -t tmpfs tmpfs /dev/shm && mount -t tmpfs tmpfs /var/lib && " + PRIVATE_RUN
)


class Podman(Engine):
    """Podman has no daemon, so a sleeping process holds the namespaces that each command enters."""

    name = "podman"
    start_script = PRIVATE_STATE + START
    prefix = peers.CONDA
    nsenter_flags = []
    run_root = "/run"

    @property
    def client(self):
        return ["nsenter", "--net", "--mount", f"--target={self.daemon.pid}", *self.nsenter_flags, self.prefix / "bin/podman"]

    def variables(self):
        return {
            "CONTAINERS_CONF": str(self.dir / "containers.conf"),
            "CONTAINERS_STORAGE_CONF": str(self.dir / "storage.conf"),
            "HOME": str(self.dir),
            "PATH": f"{self.prefix}/bin:{os.environ['PATH']}",
        }

    def daemon_argv(self):
        return ["sleep", "infinity"]

    def start(self):
        self.sandbox.claim_cgroup("libpod_parent")
        for name, template in {"containers.conf": CONFIGURATION, "storage.conf": STORAGE}.items():
            (self.dir / name).write_text(template.format(prefix=self.prefix, dir=self.dir, run=self.run_root))
        # Importing an image needs a signature policy, which the host may not have.
        shutil.copytree(peers.CONDA / "etc/containers", self.dir / ".config/containers")
        super().start()

    def responds(self):
        # Until `sleep` runs, a command would see the host's /run.
        return Path(f"/proc/{self.daemon.pid}/comm").read_text() == "sleep\n"

    def remove_all(self):
        self.run("rm", "--all", "--force", "--time=0")

    @staticmethod
    def is_shim(argv):
        return Path(argv[0]).name == "conmon"

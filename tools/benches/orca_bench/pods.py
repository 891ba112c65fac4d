"""Compares Orca with containerd at the CRI socket. Both use Debian's bridge plugin and the same busybox image."""

import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from . import peers
from .engines import PRIVATE_RUN, START, Engine, Orca
from .measure import bench_binary, compare, pss_mib, run_json
from .sandbox import Sandbox

PLUGINS = "/usr/lib/cni"
IMAGE = "docker.io/library/busybox:latest"
# The kubelet's default limit.
MANY = 110
FEW = 20

Argv = Sequence[str | Path]


def write_network(directory: Path) -> Path:
    """Writes a CNI configuration that keeps its addresses in `directory`, and returns the directory of that file."""
    ipam = {"type": "host-local", "subnet": "10.244.0.0/24", "dataDir": str(directory / "addresses")}
    bridge = {"type": "bridge", "bridge": "cni0", "isDefaultGateway": True, "ipam": ipam}

    (directory / "cni").mkdir(exist_ok=True)
    (directory / "cni/pods.conflist").write_text(
        json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
    )
    return directory / "cni"


class OrcaRuntime(Orca):
    """An Orca node that serves a kubelet."""

    @property
    def socket(self) -> Path:
        return Path(self.run_dir, "cri.sock")

    def daemon_argv(self) -> Argv:
        return [*Orca.daemon_argv(self), "--cri", "--cni-bin-dir", PLUGINS, "--cni-conf-dir", write_network(self.dir)]


class Containerd(Engine):
    """The containerd of the reference Docker, with its CRI plugin. Its sandboxes run busybox's `sleep`."""

    name = "containerd"
    # It keeps the results of plugins in /var/lib/cni.
    start_script = PRIVATE_RUN + "mount -t tmpfs tmpfs /var/lib && " + START

    def __init__(self, sandbox: Sandbox, image: Path) -> None:
        self.socket = sandbox.run_dir / "containerd.sock"
        self.client = [peers.DOCKER / "bin/ctr", "--address", self.socket, "--namespace", "k8s.io"]
        Engine.__init__(self, sandbox, image)

    def variables(self) -> dict[str, str]:
        return {"PATH": f"{peers.DOCKER}/bin:{os.environ['PATH']}"}

    def daemon_argv(self) -> Argv:
        plugin = 'plugins."io.containerd.grpc.v1.cri"'
        config = self.dir / "config.toml"
        config.write_text(
            f'version = 2\nroot = "{self.dir}/data"\n[grpc]\naddress = "{self.socket}"\n'
            f'[{plugin}]\nsandbox_image = "{IMAGE}"\nrestrict_oom_score_adj = true\n'
            f'[{plugin}.cni]\nbin_dir = "{PLUGINS}"\nconf_dir = "{write_network(self.dir)}"\n'
        )
        return ["containerd", "--config", config]

    def responds(self) -> bool:
        return self.socket.exists() and self.try_run("version").returncode == 0

    def import_image(self, archive: Path) -> None:
        self.run("images", "import", archive)

    def before_stop(self) -> None:
        """Leaves the pods to the sandbox, which kills them."""

    @staticmethod
    def is_shim(argv: list[str]) -> bool:
        return Path(argv[0]).name.startswith("containerd-shim")

    @staticmethod
    def is_daemon(argv: list[str]) -> bool:
        return Path(argv[0]).name == "containerd"


Runtime = OrcaRuntime | Containerd


def measure(archive: Path, orca_binary: Path) -> dict[str, Any]:
    """Returns the memory with a few pods, and the time to start and remove one pod and many."""
    client = bench_binary(orca_binary, "cri_pods")

    with Sandbox("pods") as sandbox:
        orca = OrcaRuntime(sandbox, archive, orca_binary)
        orca.run("import", "-c", 'CMD ["sleep", "3000"]', "-c", "ENV PATH=/bin", archive, IMAGE)
        orca.run("save", "--output", sandbox.dir / "image.tar", IMAGE)
        runtimes: list[Runtime] = [orca, Containerd(sandbox, sandbox.dir / "image.tar")]

        def start(runtime: Runtime, count: int) -> float:
            cgroup = f"/{sandbox.prefix}/{runtime.name}-pods"
            return float(run_json([client, runtime.socket, "start", str(count), cgroup, runtime.dir / "logs"])["ms"])

        def remove(runtime: Runtime) -> float:
            return float(run_json([client, runtime.socket, "remove"])["ms"])

        def memory(runtime: Runtime) -> dict[str, float]:
            start(runtime, FEW)
            mib = pss_mib(Engine.daemons(runtime) + Engine.shims(runtime))
            remove(runtime)
            return {"mib": mib}

        def cycle(runtime: Runtime, count: int) -> dict[str, float]:
            start_ms = start(runtime, count)
            remove_ms = remove(runtime)
            return {"ms": start_ms + remove_ms, "start_ms": start_ms, "remove_ms": remove_ms}

        return {
            "few": compare(runtimes, memory, 3),
            "one": compare(runtimes, lambda runtime: cycle(runtime, 1), 15),
            "many": compare(runtimes, lambda runtime: cycle(runtime, MANY), 3),
            "target": 0.2,
            "target_memory": 0.5,
        }

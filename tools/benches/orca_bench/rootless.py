"""Runs Orca and Podman as an ordinary user, who exists only in their mount namespaces."""

import os
import shlex
import shutil
import subprocess

from . import peers
from .engines import PRIVATE_RUN, START, Orca
from .measure import compare
from .podman import PRIVATE_STATE, Podman
from .sandbox import Sandbox

# The user that `add_user` creates.
USER_ID = 4321
AS_USER = ["setpriv", f"--reuid={USER_ID}", f"--regid={USER_ID}", "--clear-groups"]
ADD_USER = f'. {shlex.quote(str(peers.ROOT / "chaos-tests/compat/user.sh"))} && add_user "$HOME" && '
# pasta copies the interface that has the default route.
UPLINK = (
    "ip link add eth0 up type veth peer name router && ip link set router up && "
    "ip address add 10.98.0.1/24 dev eth0 && ip route add default via 10.98.0.254 && "
)


class Rootless:
    """Mixin that gives an engine the user's environment."""

    def variables(self):
        return {**super().variables(), "HOME": str(self.dir), "XDG_RUNTIME_DIR": f"/run/user/{USER_ID}"}


class RootlessOrca(Rootless, Orca):
    start_script = PRIVATE_RUN + ADD_USER + UPLINK + START

    def start(self):
        self.client = [*AS_USER, shutil.copy(self.client[-1], self.dir / "orca")]
        super().start()

    def meter_containers(self):
        """The containers have no cgroups of their own."""


class RootlessPodman(Rootless, Podman):
    start_script = PRIVATE_STATE + ADD_USER + UPLINK + 'chown -R tester: "$HOME" && ' + START
    nsenter_flags = [f"--setuid={USER_ID}", f"--setgid={USER_ID}"]
    run_root = f"/run/user/{USER_ID}"

    def __init__(self, sandbox, archive):
        # The user may be unable to reach the build directory.
        self.prefix = sandbox.run_dir / "conda"
        self.prefix.mkdir()
        subprocess.run(["mount", "--bind", "--read-only", peers.CONDA, self.prefix], check=True)
        super().__init__(sandbox, archive)

    def before_stop(self):
        super().before_stop()
        # This ends the process that holds the user's namespaces.
        self.run("system", "migrate")


def run_rm(orca, archive):
    """Times `run --rm` on each engine's default network. Neither engine has a delegated cgroup."""

    def sample(engine):
        return {"wall_ms": engine.timed("run", "--rm", "busybox", "true").wall_ms}

    with Sandbox("rootless") as sandbox:
        os.chmod(sandbox.dir, 0o755)
        archive = shutil.copy(archive, sandbox.dir)
        return compare([RootlessOrca(sandbox, archive, orca), RootlessPodman(sandbox, archive)], sample, 15, warm_up=True)

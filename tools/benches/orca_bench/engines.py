"""Runs an Orca node or a Docker daemon in a separate network namespace and data directory."""

import contextlib
import json
import os
import signal
import subprocess
import time
from pathlib import Path

from . import peers
from .measure import COMMAND_TIMEOUT, Cost, Failed, timed, timeout, format_command
from .sandbox import CpuMeter

# Timeout for a daemon to start or stop, in seconds.
TIMEOUT = 60
# Seconds after the client exits during which the daemon's CPU time still counts towards the command.
SETTLE_SECONDS = 0.1
# Runs in the new namespaces: joins the metered cgroup, sets the hostname, enables loopback and executes the daemon.
START = 'echo $$ >"$1" && hostname "$2" && ip link set lo up && shift 2 && exec "$@"'
# dockerd writes to /run/docker and /run/containerd regardless of its configured directories.
PRIVATE_RUN = "mount -t tmpfs tmpfs /run && "
NEW_NAMESPACES = ("unshare", "--net", "--uts", "--mount", "--propagation", "private")


class Client:
    """A Docker-compatible CLI connected to one daemon."""

    name: str
    client: list

    def try_run(self, *args):
        """Runs the client without checking its exit code."""
        with timeout(COMMAND_TIMEOUT, f"{format_command([self.name, *args])} to exit"):
            return subprocess.run(
                [*self.client, *args], env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True
            )

    def run(self, *args):
        """Runs the client and returns its stdout. Raises Failed if the client fails."""
        process = self.try_run(*args)
        if process.returncode != 0:
            command = format_command([self.name, *args])
            raise Failed(f"{command} exited with {process.returncode}: {process.stderr.strip()}\n{self.log_tail()}".strip())
        return process.stdout

    def log_tail(self):
        """Returns the end of the daemon's log, if available."""
        return ""


class Engine(Client):
    """A daemon started by the benchmark, and its client."""

    start_script = START

    def __init__(self, sandbox, archive):
        self.sandbox = sandbox
        self.dir = sandbox.dir / self.name
        self.dir.mkdir()
        self.environment = {**os.environ, **self.variables()}
        self.meter = CpuMeter(f"{sandbox.prefix}/{self.name}-daemon", *self.extra_cgroups())
        self.daemon = None
        sandbox.at_exit(self.stop)
        self.start()
        self.import_image(archive)

    def import_image(self, archive):
        self.run("import", archive, "busybox")

    def start(self, namespaces=NEW_NAMESPACES):
        """Starts the daemon under the command `namespaces`, and waits until it responds."""
        self.log = self.dir / "daemon.log"
        argv = [*namespaces, "sh", "-c", self.start_script, "sh", self.meter.procs, self.name, *self.daemon_argv()]
        with self.log.open("wb") as log:
            self.daemon = subprocess.Popen(
                argv, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        try:
            with timeout(TIMEOUT, f"{self.name}'s daemon to respond"):
                while not self.responds():
                    if self.daemon.poll() is not None:
                        raise Failed(f"{self.name}'s daemon exited")
                    time.sleep(0.05)
        except Failed as error:
            raise Failed(f"{error}\n{self.log_tail()}") from None

    def responds(self):
        return self.try_run("ps").returncode == 0

    def stop(self):
        """Removes the containers and stops the daemon, killing it after a timeout."""
        if self.daemon and self.daemon.poll() is None:
            try:
                with timeout(TIMEOUT, f"{self.name}'s daemon to exit"):
                    self.before_stop()
                    self.daemon.terminate()
                    self.daemon.wait()
            finally:
                self.daemon.kill()

    def log_tail(self):
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-15:])

    def timed(self, *args):
        """Returns the client's wall time and the combined CPU time of the client, daemon and containers."""
        before = self.meter.milliseconds()
        cost = timed([*self.client, *args], self.environment)
        time.sleep(SETTLE_SECONDS)
        return Cost(cost.wall_ms, cost.cpu_ms + self.meter.milliseconds() - before)

    def running(self):
        """Returns the IDs of the running containers."""
        return set(self.run("ps", "-q").split())

    def run_concurrently(self, count, *options):
        """Starts `count` sleeping containers concurrently and returns the elapsed milliseconds."""
        others = self.running()
        begin = time.perf_counter()
        clients = [
            subprocess.Popen(
                [*self.client, "run", "-d", *options, "busybox", "sleep", "1000"],
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                text=True,
            )
            for _ in range(count)
        ]
        errors = [client.communicate()[1] for client in clients]
        wall = (time.perf_counter() - begin) * 1000
        if failed := [error for client, error in zip(clients, errors) if client.returncode != 0]:
            raise Failed(f"{len(failed)} of {count} `{self.name} run -d` failed: {failed[0]}\n{self.log_tail()}")
        running = len(self.running() - others)
        if running != count:
            raise Failed(f"only {running} of {count} {self.name} containers are running")
        return wall

    def remove_all(self):
        """Removes every container."""
        if containers := self.run("ps", "-aq").split():
            self.run("rm", "-f", *containers)

    def before_stop(self):
        """Cleans up while the daemon is still running."""
        self.remove_all()

    def pids(self, matches):
        """Returns the PIDs in the sandbox whose arguments match the predicate."""
        return [pid for pid, argv in self.sandbox.processes() if matches(argv)]

    def shims(self):
        """Returns the PIDs of the per-container shims."""
        return self.pids(self.is_shim)

    def daemons(self):
        """Returns the PIDs of the long-running daemons."""
        return self.pids(self.is_daemon)

    def extra_cgroups(self):
        """Returns additional cgroups whose CPU time counts towards this engine."""
        return []


class Orca(Engine):
    """A standalone Orca node."""

    def __init__(self, sandbox, archive, program, name="orca"):
        self.name = name
        self.client = [program]
        self.run_dir = sandbox.run_dir / self.name
        super().__init__(sandbox, archive)
        self.meter_containers()

    def variables(self):
        return {"ORCA_HOST": f"unix://{self.run_dir}/orca.sock"}

    def daemon_argv(self):
        return [*self.client, "daemon", "--data-dir", self.dir / "data", "--run-dir", self.run_dir]

    def restart(self):
        """Kills the daemon and starts another in the same namespaces."""
        with contextlib.ExitStack() as files:
            nsenter = ["nsenter"]
            for flag, name in (("--net", "net"), ("--uts", "uts"), ("--mount", "mnt")):
                namespace = files.enter_context(open(f"/proc/{self.daemon.pid}/ns/{name}", "rb"))
                nsenter.append(f"{flag}=/proc/{os.getpid()}/fd/{namespace.fileno()}")
            self.daemon.kill()
            self.daemon.wait()
            self.start(nsenter)

    def meter_containers(self):
        """Adds the containers' parent cgroup to the CPU meter. Starts a container to find that cgroup."""
        container = self.run("run", "-d", "busybox", "sleep", "1000").strip()
        pid = json.loads(self.run("inspect", container))[0]["State"]["Pid"]
        # Lines of hierarchy:controllers:path (cgroups(7)).
        paths = [line.split(":", 2)[2] for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines()]
        names = {path.split("/")[1] for path in paths if container in path}
        for name in names:
            self.sandbox.register_cgroup(name)
        self.remove_all()
        self.meter = CpuMeter(*self.meter.names, *names)

    def before_stop(self):
        self.run("system", "reset", "--force")

    @staticmethod
    def is_shim(argv):
        return argv[1] == "shim"

    @staticmethod
    def is_daemon(argv):
        return argv[1] in ("daemon", "netd", "proxy")


class Docker(Engine):
    """The reference dockerd of chaos-tests/compat/, with a private containerd, the Docker CLI and Compose."""

    name = "docker"
    client = [peers.DOCKER / "bin/docker"]
    start_script = PRIVATE_RUN + START

    def variables(self):
        return {
            "DOCKER_HOST": f"unix://{self.dir}/docker.sock",
            "DOCKER_CONFIG": str(peers.DOCKER / "config"),
            "PATH": f"{peers.DOCKER}/bin:{os.environ['PATH']}",
        }

    def daemon_argv(self):
        # Overrides the host's /etc/docker/daemon.json.
        configuration = self.dir / "daemon.json"
        configuration.write_text("{}")
        return [
            "dockerd",
            f"--data-root={self.dir}/data",
            f"--exec-root={self.sandbox.run_dir}/{self.name}",
            f"--pidfile={self.dir}/pid",
            f"--host={self.variables()['DOCKER_HOST']}",
            f"--cgroup-parent=/{self.meter.names[1]}",
            f"--config-file={configuration}",
        ]

    def extra_cgroups(self):
        return [f"{self.sandbox.prefix}/{self.name}-containers"]

    @staticmethod
    def is_shim(argv):
        return Path(argv[0]).name.startswith("containerd-shim")

    @staticmethod
    def is_daemon(argv):
        return Path(argv[0]).name in ("dockerd", "containerd")


class Node:
    """Mixin that lets an engine act as a cluster node."""

    def join_switch(self, switch, number):
        self.address = switch.plug(number, self.daemon.pid)

    def write_argv(self):
        """Returns a command that changes the cluster's state without starting a container."""
        return [*self.client, "service", "create", "--detach", "--replicas", "0", *self.create_flags, "busybox", "true"]

    def crash(self):
        """Kills the daemons and leaves the containers running."""
        for pid, argv in self.sandbox.processes():
            if self.is_daemon(argv) and any(f"/{self.name}/" in word for word in argv):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        with timeout(TIMEOUT, f"{self.name}'s daemon to exit after SIGKILL"):
            self.daemon.wait()


class OrcaNode(Node, Orca):
    create_flags = []

    def __init__(self, sandbox, archive, program, number):
        super().__init__(sandbox, archive, program, f"orca{number}")


class DockerNode(Node, Docker):
    # There is no registry to resolve the image against.
    create_flags = ["--no-resolve-image"]

    def __init__(self, sandbox, archive, number):
        self.name = f"docker{number}"
        super().__init__(sandbox, archive)


def archive(sandbox, root):
    """Creates a tar archive of a root file system for `import`."""
    path = sandbox.dir / "busybox.tar"
    subprocess.run(["tar", "--numeric-owner", "--create", "--file", path, "--directory", root, "."], check=True)
    return path

"""Runs Nomad with its Docker driver. Requests use the HTTP API, because the CLI polls for results only once a second."""

import json
import subprocess
from pathlib import Path

from . import hosts, peers
from .clusters import SLEEP, wait_for, wait_for_no_containers
from .engines import Docker, DockerNode
from .measure import Failed

# Nomad always pulls an image whose tag is `latest`.
IMAGE = "busybox:1"
# Docker already stores the logs. Collecting them again would cost Nomad two more processes per task.
CONFIGURATION = """data_dir = "%(dir)s/nomad"
name = "%(name)s"
disable_update_check = true
advertise { http = "%(address)s" rpc = "%(address)s" serf = "%(address)s" }
consul { auto_advertise = false server_auto_join = false client_auto_join = false }
server {
  enabled = %(is_server)s
  bootstrap_expect = %(count)d
  server_join { retry_join = %(servers)s retry_interval = "1s" }
  default_scheduler_config { scheduler_algorithm = "spread" }
}
client {
  enabled = true
  servers = %(servers)s
  network_interface = "lo"
  cpu_total_compute = 10000
  options {
    "driver.allowlist" = "docker"
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
  }
}
plugin "docker" {
  config {
    endpoint = "unix://%(dir)s/docker.sock"
    disable_log_collection = true
    gc { image = false }
  }
}
"""


class NomadNode(DockerNode):
    """A dockerd, and a Nomad agent in its network namespace."""

    def start_agent(self, servers):
        for cgroup in ("nomad", "nomad.slice"):
            self.sandbox.claim_cgroup(cgroup)
        self.run("tag", "busybox", IMAGE)
        values = {"dir": self.dir, "name": self.name, "address": self.address, "count": len(servers)}
        values |= {"is_server": json.dumps(self in servers), "servers": json.dumps([node.address for node in servers])}
        (self.dir / "nomad.hcl").write_text(CONFIGURATION % values)
        argv = [peers.CONDA / "bin/nomad", "agent", f"-config={self.dir}/nomad.hcl"]
        enter = ["nsenter", "--net", "--mount", f"--target={self.daemon.pid}"]
        self.log = self.dir / "nomad.log"
        with self.log.open("wb") as log:
            self.agent = subprocess.Popen([*enter, *argv], stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def api(self, path, *options):
        return json.loads(hosts.run(self.daemon.pid, *curl(path, *options)))

    def is_ready(self, nodes):
        """Returns whether this agent knows `nodes` clients that can run containers."""
        if self.agent.poll() is not None:
            raise Failed(f"the Nomad agent exited:\n{self.log_tail()}")
        try:
            return sum(node["Status"] == "ready" and node["Drivers"]["docker"]["Healthy"] for node in self.api("nodes")) == nodes
        except Failed:  # The agent is not listening yet, or there is no leader.
            return False

    def write_argv(self):
        return hosts.enter(self.daemon.pid, curl("jobs", "--data", job("write", "service", 0, SLEEP)))

    @staticmethod
    def is_daemon(argv):
        return Docker.is_daemon(argv) or Path(argv[0]).name == "nomad"


def curl(path, *options):
    return ["curl", "-s", "--fail-with-body", "--noproxy", "*", *options, f"http://127.0.0.1:4646/v1/{path}"]


def job(name, kind, count, command):
    """Returns the body of a request that registers a job."""
    task = {
        "Name": "task",
        "Driver": "docker",
        "Config": {"image": IMAGE, "command": command[0], "args": command[1:]},
        "KillSignal": "SIGKILL",
        "LogConfig": {"Disabled": True, "MaxFiles": 1, "MaxFileSizeMB": 1},
        "Resources": {"CPU": 100, "MemoryMB": 32},
    }
    group = {"Name": "group", "Count": count, "Tasks": [task], "EphemeralDisk": {"SizeMB": 10}}
    return json.dumps({"Job": {"ID": name, "Type": kind, "TaskGroups": [group]}})


class NomadCluster:
    """The counterpart of `Cluster`. Every node is a client, and the first `managers` nodes are also servers."""

    name = "nomad"

    def __init__(self, nodes, managers):
        self.nodes, self.managers, self.count = nodes, nodes[:managers], 0
        for node in nodes:
            node.start_agent(self.managers)
        wait_for("the Nomad clients", lambda: all(node.is_ready(len(nodes)) for node in nodes))
        # Warm up by running the image on every node.
        self.remove(self.start_replicas(self.leader(), len(nodes)))

    def leader(self):
        address = self.nodes[0].api("status/leader").split(":")[0]
        return next(node for node in self.managers if node.address == address)

    def start_replicas(self, node, count):
        return self.submit(node, "service", count, SLEEP, "Running")

    def run_job(self, node):
        return self.submit(node, "batch", 1, ["true"], "Complete")

    def submit(self, node, kind, count, command, state):
        """Registers a job, waits until all its allocations are in `state`, and returns its name."""
        self.count += 1
        name = f"job{self.count}"
        node.api("jobs", "--data", job(name, kind, count, command))
        wait_for(f"{name} on Nomad", lambda: node.api(f"job/{name}/summary")["Summary"]["group"][state] >= count)
        return name

    def remove(self, name):
        self.leader().api(f"job/{name}?purge=true", "--request", "DELETE")
        wait_for_no_containers(self.nodes)

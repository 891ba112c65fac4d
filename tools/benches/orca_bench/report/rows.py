"""Lists the published measurements, and decides whether Orca is ahead in each comparison."""

from typing import NamedTuple

# Medians that differ by less than this fraction count as equal, however small their spread is.
NOISE = 0.05
AHEAD, BEHIND, EQUAL = "ahead", "behind", "within the noise"
PEERS = {
    "docker": "Docker",
    "podman": "Podman",
    "containerd": "containerd",
    "swarm": "Swarm",
    "nomad": "Nomad",
    "crun": "crun",
    "wireguard_go": "wireguard-go",
    "vxlan": "unencrypted VXLAN",
    "nginx": "nginx",
    "traefik": "Traefik",
    "caddy": "Caddy",
    "buildah": "buildah",
    "restic": "restic",
    "rsync_ssh": "rsync over SSH",
    "rsync_daemon": "unencrypted rsync",
}


class Metric(NamedTuple):
    line: str
    # The field of the line. A dot selects a nested key.
    path: str
    label: str
    unit: str
    # The field that holds the target. In a comparison, the target is a share of the result of `target_peers`.
    target: str = ""
    target_peers: tuple = ("docker", "swarm")


COMPARISONS = [
    Metric("run_rm", "wall_ms", "Run and remove a container", "ms", "target"),
    Metric("rootless_run_rm", "wall_ms", "Run and remove a container, rootless", "ms", "target", ("podman",)),
    Metric("up_down", "up_ms", "Start a project of 10 services", "ms", "target_up"),
    Metric("up_down", "down_ms", "Remove a project of 10 services", "ms", "target_down"),
    Metric("create", "s", "Start a service of 50 replicas", "s", "target"),
    Metric("ps", "wall_ms", "List containers on an empty node", "ms", "target"),
    Metric("health_cpu", "cpu_ms", "CPU time per health check", "ms", "target"),
    Metric("boot", "from_power_on_s", "Boot 50 containers, from power-on", "s", "target"),
    Metric("boot", "from_unit_s", "Boot 50 containers, from engine start", "s", "target"),
    Metric("parallel_50", "s", "Start 50 containers concurrently", "s"),
    Metric("pods", "one.ms", "Start and remove a pod", "ms", "target", ("containerd",)),
    Metric("pods", "many.ms", "Start and remove 110 pods concurrently", "ms", "target", ("containerd",)),
    Metric("pods", "few.mib", "PSS of a node with 20 pods", "MiB", "target_memory", ("containerd",)),
    Metric("engine_api", "run_rm.ms", "Run a container with the Docker CLI", "ms"),
    Metric("shim_cpu", "with_seccomp_profile.cpu_ms", "Runtime CPU time per container", "ms"),
    Metric("shim_cpu", "cpu_ms", "Runtime CPU time without seccomp", "ms", "target_cpu", ("crun",)),
    Metric("boot", "idle_mib", "Memory of an idle node", "MiB"),
    Metric("boot", "loaded_mib", "Memory of a node with 50 containers", "MiB"),
    Metric("boot", "container_mib", "Memory per container", "MiB"),
    Metric("parallel_50", "shim_mib", "PSS of one shim process", "MiB", "target_shim", ("podman",)),
    Metric("idle", "percent", "CPU usage of an idle manager", "% of a core"),
    Metric("job", "ms", "Run a job", "ms"),
    Metric("rolling", "s", "Update 20 replicas", "s"),
    Metric("leader_loss", "s", "Replace a leader, default timeouts", "s"),
    Metric("worker_loss", "s", "Replace a worker, equal timeouts", "s"),
    Metric("commits", "per_s_64", "Write to the cluster, 64 clients", "writes/s"),
    Metric("volume_move", "mb_per_s", "Move a volume", "MB/s"),
    Metric("backup_ext4", "backup_mb_per_s", "Back up a volume on ext4", "MB/s"),
    Metric("backup_ext4", "restore_mb_per_s", "Restore a volume on ext4", "MB/s"),
    Metric("backup_xfs", "backup_mb_per_s", "Back up a volume on XFS", "MB/s"),
    Metric("backup_xfs", "restore_mb_per_s", "Restore a volume on XFS", "MB/s"),
    Metric("build_scratch", "ms", "Build without a cache", "ms"),
    Metric("buildkit", "cold_ms", "Build 40 steps, empty cache", "ms", "target_ratio"),
    Metric("buildkit", "cached_ms", "Build 40 steps, full cache", "ms", "target_ratio"),
    Metric("pull", "wall_ms", "Pull a 200 MB image", "ms"),
    Metric("exec_rate", "out_mb_per_s", "Stream output from exec", "MB/s"),
    Metric("names", "one_at_a_time", "Resolve a container name", "queries/s"),
    Metric("port_rate", "gbit_per_s", "Transfer through a published port", "Gbit/s"),
    Metric("port_rate", "connections_per_s", "Connect to a published port", "conn/s"),
    Metric("mesh throughput", "gigabits", "Transfer between nodes", "Gbit/s"),
    Metric("mesh datagrams", "datagrams", "Send small packets between nodes", "packets/s"),
    Metric("mesh latency", "microseconds", "Ping between nodes", "µs"),
    Metric("proxy http", "requests_per_s", "Proxy HTTP/1.1", "req/s"),
    Metric("proxy https", "requests_per_s", "Proxy HTTP/1.1 with TLS", "req/s"),
    Metric("proxy h2", "requests_per_s", "Proxy HTTP/2", "req/s"),
]
STANDALONE = [
    Metric("binary_bytes", "bytes", "Binary size", "bytes"),
    Metric("logs_rate", "mb_per_s", "Read container logs", "MB/s", "target"),
    Metric("two_commands first", "s", "From three blank servers to HTTPS", "s", "target_s"),
    Metric("two_commands change", "s", "Release a one-line change on three nodes", "s", "target_s"),
    Metric("two_commands change", "lost", "Requests lost in those releases", "", "target_lost"),
    Metric("plan", "stack_ms", "Plan a stack of 500 services", "ms", "target_ms"),
    Metric("autoscale", "first_ms", "First response from zero replicas", "ms", "target_ms"),
    Metric("autoscale", "lost", "Requests lost while scaling up and down", "", "target_lost"),
    Metric("probe_cpu", "percent", "CPU time of an HTTP probe, against a command check", "%", "target_percent"),
    Metric("build_warm", "wall_ms", "Build 40 cached steps", "ms", "target_ms"),
    Metric("migrate", "downtime_s.median", "Migrate a 1 GB database from Docker: downtime", "s", "target_downtime_s"),
    Metric("backup_ext4", "peak_mib.backup", "Back up 1 GB: peak memory", "MiB", "target_mib"),
    Metric("backup_ext4", "peak_mib.restore", "Restore 1 GB: peak memory", "MiB", "target_mib"),
    Metric("standby_bytes", "percent", "Standby: transfer after changing 1% of 1 GB", "%", "target_percent"),
    Metric("pause_xfs", "ms", "Standby: pause under pgbench on XFS", "ms", "target_ms"),
    Metric("pause_xfs", "ms.max", "Standby: longest pause on XFS", "ms", "target_ms"),
    Metric("pause_ext4", "ms", "Standby: pause under pgbench on ext4", "ms", "target_ms"),
    Metric("pause_ext4", "ms.max", "Standby: longest pause on ext4", "ms", "target_ms"),
    Metric("auto_failover", "s", "Standby: automatic failover of PostgreSQL", "s", "target_s"),
    Metric("endpoint_change", "all_ms", "Propagate an endpoint change to 5 nodes", "ms", "target_ms"),
    Metric("proxy_cost memory", "idle_mib", "Proxy: idle PSS", "MiB", "target_idle_mib"),
    Metric("proxy_cost memory", "connections_mib.http", "Proxy: PSS, 10,000 idle connections", "MiB", "target_connections_mib"),
    Metric("proxy_cost memory", "connections_mib.https", "Proxy: the same with TLS", "MiB", "target_connections_mib"),
    Metric("proxy_cost routes", "change_ms", "Proxy: change 1,000 routes, including `orca up`", "ms", "target_ms"),
    Metric("dashboard load", "usable_ms", "Dashboard: load 100 nodes and 5,000 tasks", "ms", "target_ms"),
    Metric("dashboard change", "ms", "Dashboard: show a change", "ms", "target_ms"),
    Metric("dashboard pages", "added_percent", "Dashboard: CPU added to the leader", "% of a core", "target_percent"),
    Metric("dashboard logs", "lag_ms", "Dashboard: log delay at 10,000 lines per second", "ms"),
    *(
        Metric(attack, path, f"Hostile deployer, `{attack}`: {label}", unit, target)
        for attack in ("services", "replicas", "configs", "refused", "unread")
        for path, label, unit, target in [
            ("ratio_median", "another stack's deployment", "times as long", "target_ratio"),
            ("peak_rss_mib", "peak RSS of the leader", "MiB", "target_mib"),
        ]
    ),
]
# Here, `line` is a phase of `cluster`.
CLUSTER = [
    Metric("converge", "tasks", "Tasks", ""),
    Metric("join", "s", "Join all nodes", "s"),
    Metric("converge", "s", "Start all tasks", "s", "target_s"),
    Metric("idle", "mib.leader", "PSS of the idle leader", "MiB", "target_mib"),
    Metric("idle", "percent.leader", "CPU usage of the idle leader", "% of a core"),
    Metric("lists", "service_ls_ms", "`service ls`", "ms"),
    Metric("lists", "service_ps_ms", "`service ps`", "ms"),
    Metric("rolling", "s", "Update 100 replicas", "s"),
    Metric("failover", "write_s", "Failover: first write", "s"),
    Metric("failover", "reconnect_s", "Failover: all agents reconnected", "s"),
    Metric("failover", "detect_s", "Failover: old leader marked down", "s"),
    Metric("failover", "wrongly_down", "Failover: healthy nodes marked down", "", "target_wrongly_down"),
    Metric("catch_up", "s", "Add a manager", "s"),
    Metric("overload", "not_retryable", "Overload: errors that are not retryable", ""),
    Metric("overload", "lost", "Overload: acknowledged writes lost", ""),
]
CONTAINERS = [
    Metric("containers", "running", "Real containers on one node", ""),
    Metric("containers", "start_s", "Start them, 50 at a time", "s"),
    Metric("containers", "slowdown", "Start the last 50, against the first 50", "times as long", "target_slowdown"),
    Metric("containers", "daemons_mib", "PSS of the daemons", "MiB"),
    Metric("containers", "shims_mib", "PSS of all shims", "MiB"),
    Metric("containers", "idle_percent", "Idle CPU usage", "% of a core"),
    Metric("containers", "ps_ms", "`ps`", "ms"),
    Metric("containers", "restart_s", "Restart the daemon", "s"),
    Metric("containers", "remove_s", "Remove them", "s"),
]


class Comparison(NamedTuple):
    metric: Metric
    peer: str
    ours: dict
    theirs: dict
    target: float | None
    run: dict

    @property
    def share(self):
        """Orca's cost as a fraction of the peer's. Rates are inverted, to give the time for the same work."""
        ratio = self.ours["median"] / self.theirs["median"]
        return 1 / ratio if is_rate(self.metric.unit) else ratio

    @property
    def verdict(self):
        overlaps = self.ours["q1"] <= self.theirs["q3"] and self.theirs["q1"] <= self.ours["q3"]
        if overlaps or abs(self.share - 1) < NOISE:
            return EQUAL
        return AHEAD if self.share < 1 else BEHIND


def is_rate(unit):
    return unit.endswith("/s")


def percent(share):
    return f"{share:.1%}" if share < 0.2 else f"{share:,.0%}"


def field(record, path):
    for key in path.split("."):
        record = record.get(key) if isinstance(record, dict) else None
    return record


def comparisons(results):
    """Returns one `Comparison` for each measured metric and peer."""
    found = []
    for metric in COMPARISONS:
        record, run = results.get(metric.line, ({}, None))
        sides = field(record, metric.path) or {}
        for side, peer in PEERS.items():
            if side in sides:
                target = record.get(metric.target) if side in metric.target_peers else None
                found.append(Comparison(metric, peer, sides["orca"], sides[side], target, run))
    return found

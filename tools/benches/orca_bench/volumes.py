"""Moves a volume between two workers, and copies the same files between them with rsync."""

import concurrent.futures
import contextlib
import http.client
import itertools
import os
import re
import shutil
import threading
import time
from pathlib import Path

from . import hosts
from .measure import Failed, round_count, rounded, spread, summarize, timed

MEGABYTES = int(os.environ.get("VOLUME_MB", 1000))
ROUNDS = 5
VOLUME, PORT = "moved", 8080
# Seconds between the client's requests, and the timeout of each. Their sum is the resolution of the downtime.
PROBE_INTERVAL, PROBE_TIMEOUT = 0.05, 0.2
# Preserves the same attributes as a move, and also syncs the files.
RSYNC = ["rsync", "-aHAXS", "--fsync", "--numeric-ids"]


def files_of(node):
    return Path(node.run("volume", "inspect", "--format", "{{.Mountpoint}}", VOLUME).strip())


def fill(directory):
    """Writes incompressible data: 90% in nine large files, and the rest in files of 100 kB."""
    (directory / "index.html").write_text("ok")
    for number, blocks in enumerate([MEGABYTES] * 9 + [1] * MEGABYTES):
        with (directory / f"file{number}").open("wb") as file:
            file.writelines(os.urandom(100_000) for _ in range(blocks))


def peak_rss_mib(node):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.daemon.pid}/status").read_text())[1]) / 1024


class Rsync:
    """An SSH server and an rsync daemon on each node. The sandbox kills them, because their arguments name it."""

    def __init__(self, sandbox, nodes):
        self.dir = sandbox.dir / "rsync"
        self.dir.mkdir()
        key, config = self.dir / "key", self.dir / "rsyncd.conf"
        timed(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key])
        config.write_text(f"[files]\npath = {self.dir}\nread only = no\nuid = 0\ngid = 0\n")
        # AES-GCM is faster than OpenSSH's default cipher on CPUs with AES instructions.
        self.ssh = f"ssh -F none -i {key} -c aes128-gcm@openssh.com -oBatchMode=yes"
        self.ssh += " -oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null"
        private_run = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs tmpfs /run && mkdir /run/sshd && exec "$@"', "sh"]
        sshd = ["/usr/sbin/sshd", "-f", "/dev/null", "-h", key, f"-oAuthorizedKeysFile={key}.pub", "-oStrictModes=no"]
        for node in nodes:
            pid = node.daemon.pid
            hosts.run(pid, *private_run, *sshd)
            hosts.run(pid, "rsync", "--daemon", f"--config={config}", "--dparam=reverselookup=no")
            hosts.retry(lambda: hosts.run(pid, *self.ssh.split(), node.address, "true"))
            hosts.retry(lambda: hosts.run(pid, "rsync", f"{node.address}::"))

    def seconds(self, source, target, over_ssh):
        """Returns the time to copy the volume's files into an empty directory."""
        to = ["-e", self.ssh, f"{target.address}:{self.dir}/copy"] if over_ssh else [f"{target.address}::files/copy"]
        os.sync()
        cost = timed(hosts.enter(source.daemon.pid, [*RSYNC, f"{files_of(source)}/", *to]))
        shutil.rmtree(self.dir / "copy")
        return cost.wall_ms / 1000


def serves_file(node):
    """Returns whether a file of the volume can be requested through `node`."""
    connection = http.client.HTTPConnection(node.address, PORT, timeout=PROBE_TIMEOUT)
    with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
        connection.request("GET", "/")
        return connection.getresponse().read() == b"ok"
    return False


def longest_gap(node, done, responds=serves_file):
    """Probes a service from `node` until `done` is set and the service responds. Returns the longest time without a
    response, in seconds.
    """
    hosts.enter_thread(node.daemon.pid)
    times = [time.perf_counter()]
    while time.perf_counter() - times[-1] < hosts.READY_TIMEOUT:
        is_last = done.is_set()
        if responds(node):
            times.append(time.perf_counter())
            if is_last:
                return max(after - before for before, after in itertools.pairwise(times))
        time.sleep(PROBE_INTERVAL)
    raise Failed(f"the service did not respond for {hosts.READY_TIMEOUT} s")


def move(manager, target):
    """Returns the duration of a move and the downtime of the service, in seconds."""
    os.sync()
    done = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        downtime = thread.submit(longest_gap, manager, done)
        try:
            cost = timed([*manager.client, "volume", "move", VOLUME, "--to", target.name], manager.environment)
        finally:
            done.set()
        return cost.wall_ms / 1000, downtime.result()


def measure(sandbox, cluster):
    """Moves the volume back and forth, alternating with rsync, and returns the result's fields."""
    manager = cluster.leader()
    source, target = nodes = cluster.nodes[-2:]
    flags = ["--init", "--publish", f"{PORT}:80", "--mount", f"source={VOLUME},target=/data"]
    constraint = f"node.hostname=={source.name}"
    service = cluster.create(*flags, "--constraint", constraint, command=["httpd", "-f", "-h", "/data"], tasks=1)
    manager.run("service", "update", "--constraint-rm", constraint, service)
    fill(files_of(source))
    rsync = Rsync(sandbox, nodes)
    for node in nodes:
        # Resets the peak to the current RSS (proc_pid_clear_refs(5)).
        Path(f"/proc/{node.daemon.pid}/clear_refs").write_text("5")
    before = {node: peak_rss_mib(node) for node in nodes}
    rounds = []
    for _ in range(round_count(ROUNDS)):
        copies = [rsync.seconds(source, target, over_ssh) for over_ssh in (True, False)]
        rounds.append((*copies, *move(manager, target)))
        source, target = target, source
    ssh, daemon, orca, downtime = zip(*rounds)
    seconds = {"orca": orca, "rsync_ssh": ssh, "rsync_daemon": daemon}
    return {
        "mb": MEGABYTES,
        **summarize({name: [{"mb_per_s": MEGABYTES / value} for value in values] for name, values in seconds.items()}),
        "peak_rss_growth_mib": [rounded(peak_rss_mib(node) - before[node]) for node in nodes],
        "downtime_s": spread(downtime),
        "target_rate_ratio": 0.8,
        "target_mib": 64,
        "target_downtime_s": 2,
    }

"""Backs up a cluster to S3, destroys all of its nodes, and rebuilds it."""

import argparse
import contextlib
import hashlib
import http.client
import os
import secrets
import socket
import ssl
import sys
import time
from pathlib import Path

from orca_bench.measure import Failed, timed
from orca_bench.sandbox import Sandbox, enter_mount_namespace

from . import waiting
from .cli import build_images, create_output
from .cluster import LEDGER_STACK, Cluster
from .ledger import LEDGER
from .node import Command
from .protocols import READ_TIMEOUT
from .servers import S3_KEYS, Alertmanager, Minio, install_minio
from .waiting import eventually, require

TARGET = "offsite"
HOST = "ledger.test"
ROWS = "SELECT count(*) || ':' || md5(string_agg(aid || '=' || abalance, ',' ORDER BY aid)) FROM pgbench_accounts"


def fetch_token(node):
    """Requests the secret through the TLS route. Returns it with the certificate's fingerprint."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE

    with contextlib.closing(http.client.HTTPConnection(HOST)) as connection:
        connection.sock = context.wrap_socket(socket.create_connection((node.address, 443), READ_TIMEOUT), server_hostname=HOST)
        fingerprint = hashlib.sha256(connection.sock.getpeercert(binary_form=True)).hexdigest()
        connection.request("GET", "/token")
        response = connection.getresponse()
        require(response.status == 200, f"the route answers with {response.status}")
        return response.read().decode(), fingerprint


class Scenario:
    def __init__(self, sandbox, cluster, output):
        self.cluster = cluster
        self.manager = cluster.nodes[0]
        self.s3 = Minio(sandbox, output)
        self.alertmanager = Alertmanager(sandbox, output)
        self.password_file = sandbox.dir / "password"
        self.token = secrets.token_hex()
        # What the cluster and the bucket had before the destruction.
        self.facts = self.objects = None

    def observe(self):
        """Returns everything that a rebuild must bring back."""
        node, container = LEDGER.container(self.cluster)
        return {
            "rows": LEDGER.start(self.cluster, "psql", "-Atc", ROWS).check().strip(),
            "secret": node.orca("exec", container, "cat", "/run/secrets/token"),
            "image": node.orca("inspect", "--format", "{{.Image}}", container),
            "page and certificate": {eventually(f"HTTPS on {it}", lambda: fetch_token(it)) for it in self.cluster.nodes},
        }

    def backups(self):
        """Maps the ID of each good backup of the database to its repository and snapshot."""
        rows = self.manager.table("backup", "ls", LEDGER, fields="ID Status Location Snapshot")
        return {backup: place for backup, status, *place in rows if status == "ok"}

    def wait_for_backup(self):
        """Waits for the next scheduled backup, and returns the IDs from before it."""
        before = set(self.backups())
        eventually("a scheduled backup", lambda: require(set(self.backups()) - before, "there is no new one"))
        return before

    def start_servers(self):
        self.s3.start()
        self.alertmanager.start()
        self.cluster.form()

    def create_targets(self):
        self.password_file.write_text(Command(self.manager, "backup", "target", "create", TARGET, self.s3.url, **S3_KEYS).check())
        self.manager.orca("alert", "target", "create", "ops", "--type", "alertmanager", f"http://{self.alertmanager.address}")
        self.manager.orca("alert", "delay", "2s")

    def deploy(self):
        self.cluster.deploy("rebuild.yml", LEDGER_STACK, TOKEN=self.token)
        LEDGER.fill(self.cluster)
        LEDGER.start(self.cluster, "pgbench", "--transactions=500").check()

        self.facts = self.observe()
        require(self.facts["secret"] == self.token, "the database has the wrong secret")

    def alert_on_unreachable_target(self):
        def alerts():
            return self.alertmanager.firing("orca_backup")

        self.wait_for_backup()
        eventually("all backups to be healthy", lambda: require(not alerts(), alerts()))

        self.s3.stop()
        eventually("an alert about the volume", lambda: require(LEDGER.name in str(alerts()), f"the alerts are {alerts()}"))

        # An alert expires only after 15 minutes, so it disappears because Orca has sent the recovery.
        self.s3.start()
        eventually("the recovery", lambda: require(not alerts(), alerts()))

    def restore_with_restic(self):
        backup = eventually("a backup", lambda: self.manager.orca("backup", "create", LEDGER)).strip()
        location, snapshot = self.backups()[backup]
        restored = self.manager.disk / "restored"
        restic = ["restic", "--no-lock", "--no-cache", "--password-file", self.password_file, "--repo", location]
        timed(self.manager.command(*restic, "restore", snapshot, "--target", restored), S3_KEYS)

        script = 'rm /data/postmaster.pid && echo "$0" | /usr/lib/postgresql/15/bin/postgres --single -D /data postgres'
        flags = ["--rm", "--network=none", "--user=postgres", f"--volume={restored}/data:/data"]
        found = self.manager.orca("run", *flags, "postgres", "sh", "-c", script, ROWS)
        require(self.facts["rows"] in found, f"restic restored other rows than {self.facts['rows']}: {found}")

    def back_up_cluster(self):
        # These rows are missing if the rebuild chooses an older backup.
        LEDGER.start(self.cluster, "pgbench", "--no-vacuum", "--transactions=100").check()
        self.facts = self.observe()
        eventually("a backup", lambda: self.manager.orca("backup", "create", LEDGER))
        eventually("a cluster backup", lambda: self.manager.orca("backup", "create", "--cluster"))

    def destroy_all_nodes(self):
        for node in self.cluster.nodes:
            node.destroy()
        self.objects = self.s3.packs_and_snapshots()
        require(self.objects, "the bucket is empty")
        self.cluster.boot(self.cluster.nodes)

    def rebuild(self):
        flags = ["--password-file", self.password_file, "--advertise-addr", self.manager.address]
        Command(self.manager, "backup", "rebuild", self.s3.url, *flags, **S3_KEYS).check()
        for node in self.cluster.nodes[1:]:
            self.cluster.join(node, self.manager)

    def compare(self):
        for name, found in self.observe().items():
            require(found == self.facts[name], f"the {name} changed from {self.facts[name]} to {found}")
        LEDGER.verify(self.cluster)
        eventually("the cluster to converge", lambda: self.cluster.require_converged([LEDGER]))

    def prune_only_after_confirmation(self):
        # The policy keeps one backup, so each new one would expire its predecessor.
        held = set().union(*(self.wait_for_backup() for _ in range(3)))
        expired = held - set(self.backups())
        require(not expired, f"backups expired before the confirmation: {expired}")
        deleted = self.objects - self.s3.packs_and_snapshots()
        require(not deleted, f"objects were deleted before the confirmation: {deleted}")

        self.manager.orca("backup", "target", "confirm", TARGET)
        eventually("a backup to expire", lambda: require(held - set(self.backups()), "all are still listed"))


STEPS = [
    Scenario.start_servers,
    Scenario.create_targets,
    Scenario.deploy,
    Scenario.alert_on_unreachable_target,
    Scenario.restore_with_restic,
    Scenario.back_up_cluster,
    Scenario.destroy_all_nodes,
    Scenario.rebuild,
    Scenario.compare,
    Scenario.prune_only_after_confirmation,
]


def run(sandbox, orca, steps):
    output = create_output()
    print(f"rebuild: logs in {output}", flush=True)
    install_minio()
    cluster = Cluster(sandbox, orca, output, build_images(), size=3)
    scenario = Scenario(sandbox, cluster, output)

    try:
        for step in steps:
            print(f"{time.strftime('%T', time.gmtime())} {step.__name__}", flush=True)
            step(scenario)
    except (Failed, waiting.Violation):
        cluster.write_diagnostics(output / "diagnostics.txt")
        raise


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("orca", type=Path, help="the binary to test")
    parser.add_argument("--no-outage", action="store_true", help="omit the alert, which waits for Orca's retries")
    options = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("the test creates containers and needs root; use sudo")
    steps = [step for step in STEPS if not (options.no_outage and step is Scenario.alert_on_unreachable_target)]

    enter_mount_namespace()
    with Sandbox("rebuild") as sandbox:
        waiting.catch_signals()
        try:
            run(sandbox, options.orca, steps)
        except (Failed, waiting.Violation) as error:
            sys.exit(f"FAILED. {error}")
        except waiting.Interrupted:
            sys.exit(128 + waiting.signals[0])
    print("PASSED.")

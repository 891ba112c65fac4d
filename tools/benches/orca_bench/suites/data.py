"""Measures backups, standbys and previews. Each measurement has its own machines, so that their disk space is freed."""

import contextlib

from orca_chaos.cli import build_images, create_output
from orca_chaos.cluster import LEDGER_STACK, Cluster
from orca_chaos.machine import Storage

from .. import backups, dumps, previews, standbys
from ..sandbox import Sandbox


class Suite:
    def __init__(self, orca_binary, _sandbox):
        self.orca_binary = orca_binary
        self.images = build_images()

    @contextlib.contextmanager
    def _machines(self, count, file_system, size="8G"):
        storage = Storage(file_system, size=size, in_memory=False)
        with Sandbox("data") as sandbox:
            yield Cluster(sandbox, self.orca_binary, create_output(), self.images, count, storage)

    def _backups(self, file_system):
        with self._machines(1, file_system) as cluster:
            cluster.boot(cluster.nodes)
            return backups.measure(cluster.nodes[0])

    def _standbys(self, measure, file_system):
        with self._machines(3, file_system) as cluster:
            cluster.form()
            cluster.deploy("ledger.yml", LEDGER_STACK)
            return measure(cluster)

    def _previews(self, measure, file_system="ext4"):
        with self._machines(3, file_system, "16G") as cluster:
            cluster.form()
            return measure(cluster)

    def backup_ext4(self):
        """Backup and restore of 1 GB, compared with restic. Orca's time includes making the shadow copy."""
        return self._backups("ext4")

    def backup_xfs(self):
        """The same with reflinks."""
        return self._backups("xfs")

    def dump(self):
        """A dump of PostgreSQL on a disk that is 80% full, compared with `pg_dump | restic backup --stdin`."""
        with self._machines(1, "ext4", dumps.DISK_SIZE) as cluster:
            cluster.boot(cluster.nodes)
            return dumps.measure(cluster.nodes[0], self.images / "postgres.tar")

    def standby_bytes(self):
        """The transfer after 1% of 1 GB has changed in place."""
        return {**self._standbys(standbys.transferred, "ext4"), "target_percent": 5}

    def pause_xfs(self):
        """The pause of a transfer under pgbench, with reflinks."""
        return {**self._standbys(standbys.pauses, "xfs"), "target_ms": 200}

    def pause_ext4(self):
        """The same without reflinks. The target is the default `max_pause`."""
        return {**self._standbys(standbys.pauses, "ext4"), "target_ms": 5000}

    def auto_failover(self):
        """The time from the loss of PostgreSQL's node until a write succeeds."""
        return {**self._standbys(standbys.failovers, "ext4"), "target_s": 30}

    def preview_ext4(self):
        """From a changed file to a serving preview with a copy of a 1 GB PostgreSQL database."""
        return {**self._previews(previews.with_data), "target_s": 10}

    def preview_xfs(self):
        """The same with reflinks."""
        return {**self._previews(previews.with_data, "xfs"), "target_s": 4}

    def previews_asleep(self):
        """The memory of 50 sleeping previews, and the first response of one."""
        return self._previews(previews.asleep)

    def promotion(self):
        """A deployment with the images of another stack, without its rollout."""
        return self._previews(previews.promotion)


MEASUREMENTS = [
    Suite.backup_ext4,
    Suite.backup_xfs,
    Suite.dump,
    Suite.standby_bytes,
    Suite.pause_xfs,
    Suite.pause_ext4,
    Suite.auto_failover,
    Suite.preview_ext4,
    Suite.preview_xfs,
    Suite.previews_asleep,
    Suite.promotion,
]

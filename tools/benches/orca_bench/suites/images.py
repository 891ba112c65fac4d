"""Measures builds, pulls, image distribution between nodes and the migration from Docker."""

from .. import build, distribution, migration, pull
from ..measure import testkit_binary
from .base import SingleHostSuite


class Suite(SingleHostSuite):
    def build_warm(self):
        """A fully cached build of ten stages and forty steps."""
        return {**build.warm(self.orca), "target_ms": 150}

    def build_scratch(self):
        """The same build without a cache, compared with `buildah bud`."""
        return {**build.scratch(self.orca, self.archive), "target_ratio": 1}

    def buildkit(self):
        """The same build with an empty and a full cache, compared with the BuildKit in dockerd."""
        return {**build.buildkit(self.orca, self.docker), "target_ratio": 0.5}

    def pull(self):
        """Pulling and unpacking 200 MB compared with dockerd, and the peak memory of unpacking."""
        return {**pull.pull(self.orca, self.docker), "target_ratio": 0.667, "target_unpack_mib": 64}

    def spread(self):
        """Distributing an image to four nodes, compared with distributing it to one."""
        harness = testkit_binary(self.orca_binary, "cluster")
        return {**distribution.measure(self.sandbox, self.orca_binary, harness), "target_ratio": 2}

    def migrate(self):
        """The downtime of an idle 1 GB PostgreSQL database during `orca migrate docker`."""
        return migration.measure(self.sandbox, self.archive, self.orca_binary)


MEASUREMENTS = [
    Suite.build_warm,
    Suite.build_scratch,
    Suite.buildkit,
    Suite.pull,
    Suite.spread,
    Suite.migrate,
]

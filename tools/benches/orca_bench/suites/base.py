"""State shared by the suites that run one daemon of each engine."""

import functools

from .. import engines
from ..sandbox import busybox


class SingleHostSuite:
    """Starts each engine on first use and reuses it for later measurements."""

    def __init__(self, orca_binary, sandbox):
        self.orca_binary = orca_binary
        self.sandbox = sandbox

    @functools.cached_property
    def archive(self):
        return engines.archive(self.sandbox, busybox(self.sandbox.dir / "busybox"))

    @functools.cached_property
    def orca(self):
        return engines.Orca(self.sandbox, self.archive, self.orca_binary)

    @functools.cached_property
    def docker(self):
        return engines.Docker(self.sandbox, self.archive)

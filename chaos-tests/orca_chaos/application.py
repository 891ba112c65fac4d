"""The web application of shop.yml: its releases, and which of them must be serving."""

import contextlib
import http.client
import itertools
from pathlib import Path

from orca_bench.measure import Failed

from .cluster import APPLICATION
from .databases import POSTGRES
from .node import Command
from .protocols import READ_TIMEOUT
from .waiting import require


class Application:
    def __init__(self, cluster):
        self.cluster = cluster
        self.numbers = itertools.count(1)
        # The release that each service must run.
        self.serving = {}

    def deploy(self, manager, defect="none", order="start-first", failure_action="pause"):
        """Deploys a release, which must fail if and only if it has a defect in "migration" or "web"."""
        release = next(self.numbers)
        variables = dict(RELEASE=release, PORT=8000 + release, DEFECT=defect, ORDER=order, FAILURE_ACTION=failure_action)
        file = Path(__file__).with_name("shop.yml")
        command = Command(manager, "stack", "deploy", "--quiet", "-c", file, APPLICATION, **variables)

        if defect == "none":
            command.check()
            self.serving["web"] = release
            self.require_page(manager)
        else:
            require(command.wait() != 0, f"{command.title} succeeded despite a defect in {defect}")

        if defect != "migration":
            self.serving["report"] = release

    def require_page(self, node):
        """Raises Failed unless the serving release answers through the proxy of `node`."""
        try:
            with contextlib.closing(http.client.HTTPConnection(node.address, timeout=READ_TIMEOUT)) as connection:
                connection.request("GET", "/", headers={"Host": "shop.test"})
                page = connection.getresponse().read().decode().strip()
        except (http.client.HTTPException, OSError) as error:
            raise Failed(f"cannot reach the site through {node}: {error}") from error

        expected = str(self.serving["web"])
        require(page == expected, f"the site answers {page!r} through {node}, instead of release {expected}")

    def reports(self):
        """Returns the release of each run of the scheduled job, oldest first."""
        with POSTGRES.connect(self.cluster.nodes[0]) as connection:
            return list(map(int, connection.query("SELECT release FROM reports ORDER BY id")))

    def require_report(self, earlier):
        """Raises Failed unless the serving release of the scheduled job has run after the runs in `earlier`."""
        found = self.reports()[len(earlier) :]
        expected = self.serving["report"]
        require(found[-1:] == [expected], f"the new runs have the releases {found}, instead of {expected}")

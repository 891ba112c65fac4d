"""Compares Orca's networking with wireguard-go, VXLAN, plain routing and Docker."""

from .. import convergence, dns, mesh, ports
from ..measure import bench_binary, run_json
from .base import SingleHostSuite


class Suite(SingleHostSuite):
    def mesh(self):
        """The WireGuard mesh between nodes."""
        yield from mesh.measure(self.orca_binary, self.sandbox)

    def balancing(self):
        """VIPs and published ports."""
        yield from ports.measure(self.orca, self.docker, bench_binary(self.orca_binary, "net_load"))

    def names(self):
        """The DNS server for containers."""
        return dns.measure(self.orca, self.docker, bench_binary(self.orca_binary, "net_load"))

    def thousand_services(self):
        """Time and memory to apply a network plan of 1,000 services."""
        program = bench_binary(self.orca_binary, "net_apply")
        return run_json(["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$0"', program])

    def endpoint_change(self):
        """Time until every node has seen an endpoint change."""
        return convergence.measure(self.orca_binary, self.archive, self.sandbox)


MEASUREMENTS = [
    Suite.mesh,
    Suite.balancing,
    Suite.names,
    Suite.thousand_services,
    Suite.endpoint_change,
]

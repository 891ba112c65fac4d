"""The requests of a hostile deployer, and the threads that send them. Field numbers are from crates/api/proto."""

import collections
import concurrent.futures
import contextlib
import itertools
import threading
from typing import NamedTuple

from .grpc import Abandoned, Connection, error_of, message, request
from .measure import Failed

STACK = "hostile"
CONFIG_BYTES = 1000 << 10
CONNECTIONS = 8
# The pause after a batch with a failed call, in seconds. Without it, cheap refusals would keep the client busy.
RETRY_SECONDS = 0.1


class Shape(NamedTuple):
    """The size of the hostile stack. Replicas, padding and variables are per service."""

    services: int = 1
    replicas: int = 2
    padding_kib: int = 0
    variables: int = 0
    configs: int = 0

    def service(self, key):
        """Returns a `ServiceSpec` whose tasks fit on no node."""
        env = [("PADDING", "x" * (self.padding_kib << 10)), *((f"V{number}", "") for number in range(self.variables))]
        files = [(name, message((1, f"/{name}"), (2, "0"), (3, "0"))) for name in self.config_names()]
        container = message(
            (1, "busybox"),
            *((4, message((1, name), (2, value))) for name, value in env),
            *((23, message((1, name), (3, target))) for name, target in files),
        )

        member = message((1, STACK), (2, key))
        mode = message((1, message((1, self.replicas))))
        no_network = message((1, True))
        placement = message((20, "node.labels.missing==true"))
        # All tasks are replaced together, within the default progress deadline.
        update = message((8, 600 * 10**9))
        return message(
            (1, f"{STACK}_{key}"), (3, member), (4, mode), (5, container), (7, no_network), (11, placement), (40, update)
        )

    def config_names(self):
        return [f"{STACK}_c{number}" for number in range(self.configs)]

    def deployment(self, force):
        """Returns an `ApplyStackRequest`."""
        services = [(2, self.service(f"s{number}")) for number in range(self.services)]
        configs = [(6, message((1, name), (3, STACK), (4, bytes(CONFIG_BYTES)))) for name in self.config_names()]
        return message((1, message((1, STACK), *services, *configs)), (2, force))

    def apply(self, force=False):
        return request("ApplyStack", self.deployment(force))

    def plan(self):
        return request("Plan", message((1, self.deployment(force=True))))

    def malformed(self):
        """Returns `apply` with an invalid last byte. Its fields are counted, but it costs no time to apply."""
        return request("ApplyStack", self.deployment(force=False) + b"\0")

    def changes(self):
        """Returns the requests that keep changing a stack of this shape, by name."""
        smaller = self._replace(replicas=self.replicas // 2)
        return {"update": self.apply(force=True), "plan": self.plan(), "scale": smaller.apply()}

    def largest(self, bundle, dimension, refused, reason="", encode=plan):
        """Returns this shape with the largest `dimension` below `refused` that the leader allows, to within 2%.

        `encode` turns a shape into a request. Only errors that contain `reason` count as refusals.
        """

        def refusal(size):
            error = error_of(bundle, encode(self._replace(**{dimension: size})))
            return error if error and reason in error else None

        if not (error := refusal(refused)):
            raise Failed(f"the leader allows {dimension}={refused}; raise the benchmark's upper bound")

        allowed = 0
        while refused - allowed > max(1, allowed // 50):
            middle = (allowed + refused) // 2
            if error := refusal(middle):
                refused = middle
            else:
                allowed = middle

        if not allowed:
            raise Failed(f"even the smallest hostile stack is refused: {error}")
        return self._replace(**{dimension: allowed})


def reads():
    """Returns the lists, without pages, and the watches of the hostile stack, by name."""
    requests = {method: request(method, message((1, STACK))) for method in ("ListTasks", "ListServices", "WatchStack")}
    return requests | {"WatchCluster": request("WatchCluster", b"")}


class Attack:
    """Keeps about `calls` of the `requests` in progress. Unless it `reads`, it leaves their responses unread.

    Unless it `waits`, it abandons the batches that are in progress at its end, and does not count them.
    """

    def __init__(self, bundle, requests, calls, reads=True, waits=True):
        self.bundle = bundle
        self.requests = requests
        self.connections = max(1, min(calls, CONNECTIONS))
        self.batch = max(1, calls // CONNECTIONS)
        self.reads = reads
        self.waits = waits
        self.accepted = collections.Counter()
        self.refused = collections.Counter()

    @contextlib.contextmanager
    def running(self):
        """Attacks during the block. If it waits, each connection finishes every kind of request."""
        stop = threading.Event()
        connections = [Connection(self.bundle, self.reads) for _ in range(self.connections)]
        with concurrent.futures.ThreadPoolExecutor(self.connections) as pool:
            loops = [pool.submit(self._loop, number, it, stop) for number, it in enumerate(connections)]
            try:
                yield
            finally:
                stop.set()
                if not self.waits:
                    for connection in connections:
                        connection.abandon()

        for loop in loops:
            for name, succeeded in loop.result():
                (self.accepted if succeeded else self.refused)[name] += 1

    def _loop(self, number, connection, stop):
        names = itertools.islice(itertools.cycle(self.requests), number, None)
        outcomes = []
        with contextlib.closing(connection), contextlib.suppress(Abandoned):
            while not stop.is_set() or len(outcomes) < len(self.requests):
                batch = list(itertools.islice(names, self.batch))
                results = connection.call_all(self.requests[name] for name in batch)
                outcomes += zip(batch, results)

                if not self.reads:
                    stop.wait()
                elif not all(results):
                    stop.wait(RETRY_SECONDS)
        return outcomes

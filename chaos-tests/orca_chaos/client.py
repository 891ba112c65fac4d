"""Writes consecutive integers to a database, and checks its contents against the acknowledgements."""

import itertools
import threading
import time

from orca_bench.measure import Failed

from .waiting import Violation, eventually, require

# Seconds between writes, and between attempts to connect.
WRITE_INTERVAL, RETRY_INTERVAL = 0.1, 0.3


class Client:
    def __init__(self, database, nodes):
        self.database, self.nodes = database, nodes
        self.identity = None
        # The last value that was sent. No value is sent twice.
        self.sent = 0
        # Values that must exist, and values that must not. Any other value that was sent may exist.
        self.durable, self.rolled_back = set(), set()
        # The monotonic time of each acknowledgement.
        self.acknowledged = []
        # The Unix time at which each value was acknowledged.
        self.committed_at = {}
        self.last_error = self.violation = None
        # Held during each write. Another thread takes it to pause the client.
        self.lock = threading.RLock()
        self.stopped = threading.Event()

    def prepare(self):
        """Creates the schema, and records the identity of the database."""
        with self.database.connect(self.nodes[0]) as connection:
            self.database.prepare(connection)
            self.identity = self.database.identity(connection)

    def start(self):
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self):
        for node in itertools.cycle(self.nodes):
            try:
                with self.database.connect(node) as connection:
                    self._check_identity(connection)
                    while not self.stopped.wait(WRITE_INTERVAL):
                        self._write(connection)
            except (Failed, OSError) as error:
                self.last_error = f"{error} (through {node})"
            except Violation as violation:
                self.violation = violation
            if self.stopped.wait(RETRY_INTERVAL):
                return

    def _write(self, connection):
        with self.lock:
            self.sent += 1
            self.database.write(connection, self.sent)
            self.durable.add(self.sent)
            self.committed_at[self.sent] = time.time()
            self.acknowledged.append(time.monotonic())
            self.last_error = None

    def _check_identity(self, connection):
        if (found := self.database.identity(connection)) != self.identity:
            raise Violation(f"{self.database} was initialized again: its ID changed from {self.identity} to {found}")

    def require_available(self, since):
        """Raises Failed unless a write has succeeded after the time `since`, and every node forwards connections."""
        if self.violation:
            raise self.violation
        has_written = self.acknowledged and self.acknowledged[-1] > since
        require(has_written, f"{self.database} accepts no writes: {self.last_error or 'no response yet'}")
        for node in self.nodes:
            try:
                with self.database.connect(node) as connection:
                    self.database.require_healthy(connection)
            except (Failed, OSError) as error:
                raise Failed(f"cannot use {self.database} through {node}: {error}") from error

    def expected(self):
        """Returns a copy of the values that must exist."""
        with self.lock:
            return set(self.durable)

    def roll_back(self, kept, last_sent):
        """Expects the contents of a snapshot, which began after `kept` was written and ended at `last_sent`."""
        with self.lock:
            self.rolled_back |= {value for value in self.durable if value > last_sent}
            self.durable = set(kept)

    def accept_loss(self, begin, end):
        """Allows the writes that were acknowledged between two Unix times to be missing."""
        with self.lock:
            self.durable -= {value for value, at in self.committed_at.items() if begin <= at <= end}

    def read(self):
        """Waits until the database responds, and returns its values."""

        def attempt():
            with self.database.connect(self.nodes[0]) as connection:
                self._check_identity(connection)
                return self.database.read(connection)

        return eventually(f"the contents of {self.database}", attempt)

    def verify(self):
        """Raises Violation if the database has lost a write, or has a value that it should not have."""
        expected = self.expected()
        found = self.read()
        problems = {
            "acknowledged writes are lost": expected - found,
            "writes from after a restored snapshot exist": found & self.rolled_back,
            "values were never written": {value for value in found if not 0 < value <= self.sent},
        }
        for problem, values in problems.items():
            if values:
                raise Violation(f"{self.database}: {len(values)} {problem}, from {min(values)} to {max(values)}")

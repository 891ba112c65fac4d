"""The databases of stack.yml. Each stores a set of integers, and has the same name as its volume."""

import contextlib

from orca_bench.measure import Failed

from .cluster import STACK
from .protocols import PostgresConnection, RedisConnection
from .waiting import require

# The first and last hash slot of each shard, and a key whose slot is in that range.
SHARDS = {1: (0, 5460, "b"), 2: (5461, 10922, "c"), 3: (10923, 16383, "a")}
# The number of connections to try until the load balancer picks a given shard.
SHARD_ATTEMPTS = 20


class Postgres:
    name, task = "postgres", f"{STACK}_postgres.1"
    replicas = 1
    port = PostgresConnection.port

    def __str__(self):
        return self.name

    @contextlib.contextmanager
    def connect(self, node):
        with PostgresConnection(node.address, self.port) as connection:
            connection.log_in()
            yield connection

    def prepare(self, connection):
        connection.query("CREATE TABLE IF NOT EXISTS writes (id bigint PRIMARY KEY)")

    def identity(self, connection):
        return connection.query("SELECT system_identifier FROM pg_control_system()")[0]

    def require_healthy(self, connection):
        connection.query("SELECT 1")

    def write(self, connection, value):
        connection.query(f"INSERT INTO writes VALUES ({value})")

    def read(self, connection):
        return set(map(int, connection.query("SELECT id FROM writes")))


class RedisShard:
    replicas = len(SHARDS)

    def __init__(self, number):
        self.name, self.task = f"redis-{number}", f"{STACK}_redis.{number}"
        self.first_slot, self.last_slot, self.key = SHARDS[number]

    def __str__(self):
        return self.name

    @contextlib.contextmanager
    def connect(self, node):
        """Connects through the published port, which all shards share."""
        for _ in range(SHARD_ATTEMPTS):
            with RedisConnection(node.address) as connection:
                if connection.query("CONFIG GET cluster-announce-hostname")[1] == self.name:
                    yield connection
                    return
        raise Failed(f"{node} does not forward connections to {self}")

    def prepare(self, connection):
        if f" {self.first_slot}-{self.last_slot}" not in connection.query("CLUSTER NODES"):
            connection.query(f"CLUSTER ADDSLOTSRANGE {self.first_slot} {self.last_slot}")
        # Redis does not sync every change of its cluster configuration.
        connection.query("CLUSTER SAVECONFIG")

    def identity(self, connection):
        return connection.query("CLUSTER MYID")

    def require_healthy(self, connection):
        if not {"cluster_state:ok", "cluster_slots_ok:16384"} <= set(connection.query("CLUSTER INFO").split()):
            raise Failed(f"{self} cannot reach every shard:\n{connection.query('CLUSTER NODES')}")

    def write(self, connection, value):
        require(connection.query(f"SADD {self.key} {value}") == "1", f"{value} already exists")

    def read(self, connection):
        return set(map(int, connection.query(f"SMEMBERS {self.key}")))


POSTGRES = Postgres()
DATABASES = [POSTGRES, *map(RedisShard, SHARDS)]

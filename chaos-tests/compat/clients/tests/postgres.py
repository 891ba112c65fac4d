"""Queries a PostgreSQL that Testcontainers starts. With the argument `abandon`, exits without cleaning up."""

import os
import sys

from pg8000.native import Connection
from testcontainers.community.postgres import PostgresContainer
from testcontainers.core.network import Network

with Network() as network, PostgresContainer("postgres:15").with_network(network) as postgres:
    host, port = postgres.get_container_host_ip(), postgres.get_exposed_port(5432)
    with Connection(postgres.username, host, postgres.dbname, port, postgres.password) as connection:
        print(connection.run("SELECT 6 * 7")[0][0], flush=True)
    if sys.argv[1] == "abandon":
        os._exit(0)

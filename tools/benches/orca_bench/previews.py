"""Measures previews of a web server, a worker and PostgreSQL on three nodes, and a promotion."""

import json
import socket
import struct
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from . import hosts
from .dumps import BINARIES, FILL, ROWS_PER_STATEMENT
from .measure import Failed, pss_mib, round_count, rounded, spread

MEGABYTES = 1000
SLEEPERS = 50
PORT = 5432
# PostgreSQL answers this message with one byte, before any login.
SSL_REQUEST = struct.pack("!II", 8, 80877103)
SERVER = "[ -d $$PGDATA ] || initdb --no-sync --auth=trust; exec postgres -c listen_addresses=*"


def compose_file(settings: dict[str, object], host: str) -> dict[str, object]:
    """Returns the stack. It has the database only if previews copy its data."""
    # Without monitoring, a deployment ends when the stack serves.
    common = {"stop_signal": "SIGKILL", "deploy": {"update_config": {"monitor": "1ms"}}}
    route = {"host": host, "target": 80, "tls": "off", "allow": ["10.98.0.254"]}
    services: dict[str, object] = {
        "web": {**common, "build": ".", "command": "httpd -f -h /www", "x-orca-routes": [route]},
        "worker": {**common, "build": ".", "command": "sleep 1000000"},
    }
    if "data" in settings:
        services["db"] = {
            **common,
            "image": "postgres",
            "user": "postgres",
            "environment": {"PATH": f"{BINARIES}:/bin", "PGDATA": "/var/lib/postgresql/data/db"},
            "command": ["sh", "-c", SERVER],
            "healthcheck": {"test": "pg_isready -h 127.0.0.1", "start_period": "1m", "start_interval": "100ms"},
            "ports": [f"{PORT}:{PORT}"],
            "volumes": ["data:/var/lib/postgresql/data"],
        }
    volume = {"x-orca-backup": {"target": "local", "schedule": "@yearly"}}
    previews = {"domain": "preview.test", **settings}
    return {"x-orca-preview": previews, "services": services, "volumes": {"data": volume} if "db" in services else {}}


def seconds(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


class Shop:
    """A checkout, and the stacks that are deployed from it."""

    def __init__(self, cluster: Any, settings: dict[str, object]) -> None:
        self.node = cluster.nodes[0]
        self.settings = settings
        self.checkout: Path = self.node.disk.parent / "checkout"
        self.checkout.mkdir()
        (self.checkout / "Dockerfile").write_text("FROM redis\nCOPY index.html /www/\n")
        (self.checkout / ".dockerignore").write_text("compose.json\n")
        self.change("first")

    def change(self, text: str) -> None:
        (self.checkout / "index.html").write_text(text)

    def deploy(self, stack: str, *flags: str) -> None:
        file = self.checkout / "compose.json"
        file.write_text(json.dumps(compose_file(self.settings, f"{stack}.test")))
        self.node.orca("stack", "deploy", "--quiet", *flags, "-c", file, stack)

    def get(self, preview: str) -> str:
        headers = {"Host": f"{preview}--shop.preview.test"}
        request = urllib.request.Request(f"http://{self.node.address}/", headers=headers)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return str(response.read().decode())

    def longest_silence_ms(self, work: Callable[[], object]) -> float:
        """Returns the longest time in which the parent's database does not answer, while `work` runs."""
        is_done = threading.Event()
        waits: list[float] = []

        def ask() -> None:
            with socket.create_connection((self.node.address, PORT)) as connection:
                connection.sendall(SSL_REQUEST)
                connection.recv(1)

        def keep_asking() -> None:
            while not is_done.wait(0.02):
                waits.append(seconds(ask))

        client = threading.Thread(target=keep_asking)
        client.start()
        try:
            work()
        finally:
            is_done.set()
            client.join()
        return 1000 * max(waits)


def with_data(cluster: Any) -> dict[str, object]:
    """Times previews on a copy of the database, and compares the parent's pauses with those of backups."""
    shop = Shop(cluster, {"data": "copy"})
    node = shop.node
    node.orca("backup", "target", "create", "local", node.disk / "backups")
    shop.deploy("shop", "--build")
    node.orca("stack", "grant", "shop", "--allow", "preview-data")

    rows = MEGABYTES * 1000
    fill = [
        FILL.format(first=first + 1, last=first + ROWS_PER_STATEMENT) for first in range(0, rows, ROWS_PER_STATEMENT)
    ]
    for statement in ["CREATE TABLE orders (n int, payload text)", *fill, "VACUUM (FREEZE)", "CHECKPOINT"]:
        node.orca("exec", "shop_db.1", "psql", "-h", "127.0.0.1", "-c", statement)

    times: list[float] = []

    def preview() -> None:
        name = f"pr-{len(times)}"
        shop.change(name)
        times.append(seconds(lambda: shop.deploy("shop", "--build", "--preview", name)))
        if shop.get(name) != name:
            raise Failed("the preview does not serve the change")

    pauses, backup_pauses = [], []
    for number in range(round_count(3)):
        backup_pauses.append(shop.longest_silence_ms(lambda: node.orca("backup", "create", "shop_data")))
        pauses.append(shop.longest_silence_ms(preview))
        count = ["psql", "-h", "127.0.0.1", "-Atc", "SELECT count(*) FROM orders"]
        if int(node.orca("exec", f"shop--preview-pr-{number}_db.1", *count)) != rows:
            raise Failed("the copy lacks rows")
        node.orca("stack", "rm", "--preview", f"pr-{number}", "shop")
    return {"mb": MEGABYTES, "s": spread(times), "pause_ms": spread(pauses), "backup_pause_ms": spread(backup_pauses)}


def asleep(cluster: Any) -> dict[str, object]:
    """Measures the memory of sleeping previews, and the first response of one."""
    shop = Shop(cluster, {"idle": "1s", "max": SLEEPERS})
    shop.deploy("shop", "--build")
    for quota in ("--max-networks", "--max-routes", "--replicas"):
        shop.node.orca("stack", "grant", "shop", quota, 4 * SLEEPERS)
    daemons = [pid for node in cluster.nodes for pid in node.daemon_pids()]

    def require_asleep() -> None:
        if cluster.containers("label=io.orca.preview"):
            raise Failed("a preview is awake")

    before = pss_mib(daemons)
    for number in range(SLEEPERS):
        shop.deploy("shop", "--build", "--preview", f"pr-{number}")
    hosts.retry(require_asleep)
    mib = rounded(pss_mib(daemons) - before)

    def first_response_ms(number: int) -> float:
        hosts.retry(require_asleep)
        return 1000 * seconds(lambda: shop.get(f"pr-{number % SLEEPERS}"))

    samples = [first_response_ms(number) for number in range(round_count(7))]
    return {"previews": SLEEPERS, "mib": mib, "target_mib": 50, "first_response_ms": spread(samples), "target_ms": 300}


def promotion(cluster: Any) -> dict[str, object]:
    """Times `stack deploy --images-from` until the managers have accepted the release."""
    shop = Shop(cluster, {})
    shop.deploy("shop", "--build")
    samples = []
    for number in range(round_count(5)):
        shop.change(str(number))
        shop.deploy("staging", "--build")
        samples.append(seconds(lambda: shop.deploy("shop", "--detach", "--images-from", "staging")))
        shop.deploy("shop", "--images-from", "staging")
    return {"s": spread(samples), "target_s": 1}

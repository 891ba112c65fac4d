"""Third-party servers. They run on the switch, so they outlive the nodes."""

import contextlib
import http.client
import json
import shutil
import subprocess

from orca_bench.peers import CACHE

from .cluster import SWITCH_ADDRESS
from .waiting import TIMEOUT, eventually, require

MINIO = CACHE / "minio/bin/minio"
ACCESS_KEY, SECRET_KEY = "orca-test", "orca-test-secret"
S3_KEYS = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}


def install_minio():
    if not MINIO.exists():
        require(shutil.which("micromamba"), "micromamba is needed to install MinIO; install it and try again")
        subprocess.run(["micromamba", "create", "-qy", "-p", MINIO.parents[1], "-c", "conda-forge", "minio-server"], check=True)


class Server:
    """An HTTP server. The sandbox kills it, because its arguments name the sandbox."""

    name: str
    address: str
    ready_path: str

    def __init__(self, sandbox, output):
        self.dir = sandbox.dir / self.name
        self.dir.mkdir()
        self.log = output / f"{self.name}.log"
        self.process = None

    def _start(self, *argv, **variables):
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(argv, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        eventually(f"{self.name} to start", lambda: self.get(self.ready_path))

    def stop(self):
        self.process.kill()
        self.process.wait()

    def get(self, path):
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            require(response.status == 200, f"{self.name} answers {path} with {response.status}")
            return response.read()


class Minio(Server):
    name = "minio"
    address = f"{SWITCH_ADDRESS}:9000"
    ready_path = "/minio/health/cluster"
    url = f"s3:http://{address}/backups/orca"

    def start(self):
        (self.dir / "data/backups").mkdir(parents=True, exist_ok=True)
        argv = [MINIO, "server", "--address", self.address, self.dir / "data"]
        self._start(*argv, HOME=self.dir, MINIO_ROOT_USER=ACCESS_KEY, MINIO_ROOT_PASSWORD=SECRET_KEY, MINIO_UPDATE="off")

    def packs_and_snapshots(self):
        """Returns the files in which MinIO describes these objects."""
        bucket = self.dir / "data/backups"
        return {*bucket.rglob("data/*/*/xl.meta"), *bucket.rglob("snapshots/*/xl.meta")}


class Alertmanager(Server):
    name = "alertmanager"
    address = f"{SWITCH_ADDRESS}:9093"
    ready_path = "/-/ready"

    def start(self):
        config = self.dir / "config.yml"
        config.write_text("{route: {receiver: nobody}, receivers: [{name: nobody}]}")
        files = [f"--config.file={config}", f"--storage.path={self.dir}"]
        self._start("prometheus-alertmanager", *files, f"--web.listen-address={self.address}", "--cluster.listen-address=")

    def firing(self, name):
        """Returns the annotations of the active alerts with this name."""
        return [alert["annotations"] for alert in json.loads(self.get("/api/v2/alerts")) if alert["labels"]["alertname"] == name]

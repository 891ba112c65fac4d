"""A registry on the switch, and the images of the long mode. They are pushed over HTTP, which needs no daemon."""

import contextlib
import hashlib
import http.client
import io
import json
import os
import platform
import tarfile
from pathlib import Path

from orca_bench.sandbox import Sandbox

from .cluster import SWITCH_ADDRESS
from .servers import Server
from .waiting import TIMEOUT, require

LAYER_BYTES = 256 << 10
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
CONFIG = "application/vnd.oci.image.config.v1+json"
LAYER = "application/vnd.oci.image.layer.v1.tar"
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]

Descriptor = dict[str, str | int]


def random_layer() -> bytes:
    """Returns an archive with one file of random bytes."""
    entry = tarfile.TarInfo("code")
    entry.size = LAYER_BYTES

    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        archive.addfile(entry, io.BytesIO(os.urandom(LAYER_BYTES)))
    return buffer.getvalue()


class Registry(Server):
    name = "registry"
    address = f"{SWITCH_ADDRESS}:5000"
    ready_path = "/v2/"

    def __init__(self, sandbox: Sandbox, output: Path, program: Path, base: Path) -> None:
        """Starts the registry, and uploads the archive `base` as the first layer of all images."""
        super().__init__(sandbox, output)
        self._start(program, "registry", "serve", "--insecure", "--listen", self.address, "--data-dir", self.dir)
        self.base = self._upload(LAYER, base.read_bytes())

    def push(self, tag: int) -> str:
        """Pushes an image with a new layer, and returns its name."""
        layers = [self.base, self._upload(LAYER, random_layer())]
        rootfs = {"type": "layers", "diff_ids": [layer["digest"] for layer in layers]}
        config = {"os": "linux", "architecture": ARCHITECTURE, "rootfs": rootfs}

        descriptor = self._upload(CONFIG, json.dumps(config).encode())
        manifest = {"schemaVersion": 2, "mediaType": MANIFEST, "config": descriptor, "layers": layers}
        self._create("PUT", f"manifests/{tag}", MANIFEST, json.dumps(manifest).encode())
        return f"{self.address}/shop:{tag}"

    def _upload(self, media_type: str, content: bytes) -> Descriptor:
        digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
        self._create("POST", f"blobs/uploads/?digest={digest}", "application/octet-stream", content)
        return {"mediaType": media_type, "digest": digest, "size": len(content)}

    def _create(self, method: str, path: str, content_type: str, body: bytes) -> None:
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT)) as connection:
            connection.request(method, f"/v2/shop/{path}", body, {"Content-Type": content_type})
            response = connection.getresponse()
            require(response.status == 201, f"{method} {path}: {response.status} {response.read()!r}")

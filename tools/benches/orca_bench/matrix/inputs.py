"""Generates the inputs of the matrix from a seed, so that no change can be tuned to them."""

import hashlib
import io
import json
import random
import string
import tarfile
from pathlib import Path

FILES_PER_DIRECTORY = 50


class Inputs:
    """Writes files into one directory."""

    def __init__(self, directory: Path, seed: int) -> None:
        self.directory = directory
        self.random = random.Random(seed)

        words = [self.word() for _ in range(4000)]
        self.prose = " ".join(self.random.choices(words, k=200_000)).encode()

    def word(self) -> str:
        return "".join(self.random.choices(string.ascii_lowercase, k=self.random.randint(3, 10)))

    def content(self, size: int) -> bytes:
        """Returns at most 1 MB that no other call returns. Half of it is text, and half cannot be compressed."""
        start = self.random.randrange(len(self.prose) - size // 2)
        return self.prose[start : start + size // 2] + self.random.randbytes(size - size // 2)

    def large_file(self, name: str, megabytes: int) -> Path:
        """Returns a new directory with one file."""
        root = self.directory / name
        root.mkdir(parents=True)
        with (root / "data").open("wb") as file:
            for _ in range(megabytes):
                file.write(self.content(1_000_000))
        return root

    def tree(self, name: str, files: int) -> Path:
        """Returns a new directory with files of 100 bytes to 4 kB."""
        root = self.directory / name
        for number in range(files):
            group = number // FILES_PER_DIRECTORY
            parent = root / f"part{group % 20}" / f"package{group}"
            parent.mkdir(parents=True, exist_ok=True)
            (parent / f"{self.word()}{number}").write_bytes(self.content(self.random.randint(100, 4000)))
        return root

    def images(self, count: int) -> Path:
        """Returns an archive of the images `app:v0`, `app:v1` and so on, which share five layers."""
        path = self.directory / "images.tar"
        with tarfile.open(path, "w") as archive:

            def add(data: bytes, name: str = "") -> str:
                entry = tarfile.TarInfo(name or hashlib.sha256(data).hexdigest())
                entry.size = len(data)
                archive.addfile(entry, io.BytesIO(data))
                return entry.name

            layers = [add(tarfile.TarInfo(self.word()).tobuf() + bytes(1024)) for _ in range(5)]
            manifest = []
            for number in range(count):
                config = {
                    "architecture": "amd64",
                    "os": "linux",
                    "created": "2026-01-01T00:00:00Z",
                    "config": {"Env": self.variables(10), "Labels": {"revision": self.word()}},
                    "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer}" for layer in layers]},
                    "history": [{"created_by": " ".join(["RUN", *self.variables(10)])} for _ in layers],
                }
                name = add(json.dumps(config).encode())
                manifest.append({"Config": name, "RepoTags": [f"app:v{number}"], "Layers": layers})
            add(json.dumps(manifest).encode(), "manifest.json")
        return path

    def variables(self, count: int) -> list[str]:
        return [f"{self.word().upper()}{number}={self.word()}" for number in range(count)]

    def compose_file(self, services: int, **settings: object) -> Path:
        """Returns a Compose file whose services have `settings` and their own variables."""
        path = self.directory / "compose.yml"
        definitions = {
            f"s{number}": {"image": "busybox", "environment": self.variables(10), **settings}
            for number in range(services)
        }
        path.write_text(json.dumps({"services": definitions}))
        return path

"""Writes tar archives and images byte by byte, including those that no library would write."""

import hashlib
import io
import json
import subprocess
import tarfile

END = bytes(1024)


def entry(name, data=b"", form=tarfile.PAX_FORMAT, **fields):
    info = tarfile.TarInfo(name)
    info.size = len(data)
    for item in fields.items():
        setattr(info, *item)
    return info.tobuf(form) + data + bytes(-len(data) % 512)


def directory(name, **fields):
    return entry(name, type=tarfile.DIRTYPE, mode=0o755, **fields)


def link(name, target, **fields):
    return entry(name, type=tarfile.LNKTYPE, linkname=target, **fields)


def xattrs(values):
    return {"SCHILY.xattr." + name: value for name, value in values.items()}


def patch(archive, changes, signed=False):
    """Overwrites the first header at the given offsets, and corrects its checksum."""
    header = bytearray(archive[:512])
    for offset, value in changes.items():
        header[offset : offset + len(value)] = value
    header[148:156] = b"%06o\0 " % tarfile.calc_chksums(header)[signed]
    return bytes(header) + archive[512:]


def digest(data):
    return "sha256:" + hashlib.sha256(data).hexdigest()


def config(layers, **fields):
    rootfs = {"type": "layers", "diff_ids": [digest(layer) for layer in layers]}
    return json.dumps({"os": "linux", "architecture": "amd64", "rootfs": rootfs, **fields}).encode()


def saved(name, document, blobs=()):
    """Returns an image in the format of `docker save` before version 25."""
    files = {f"{number}/layer.tar": blob for number, blob in enumerate(blobs)}
    manifest = json.dumps([{"Config": "config.json", "RepoTags": [name + ":latest"], "Layers": list(files) or None}])
    files |= {"config.json": document, "manifest.json": manifest.encode()}
    return b"".join(entry(*file) for file in files.items()) + END


def run(*command, data=b""):
    """Returns the output of a command, or None if it fails."""
    result = subprocess.run(command, input=data, stdout=subprocess.PIPE, check=False)
    return None if result.returncode else result.stdout


def load(archive):
    return run("docker", "load", "-q", data=archive) is not None


def show_layers(name, layers, blobs=None):
    """Loads an image, and prints the files below its /t."""
    files = (
        load(saved(name, config(layers), blobs or layers))
        and run("docker", "create", "--network=none", "--name", name, name, "true")
        and run("docker", "cp", name + ":/t", "-")
    )
    print(f"{name}:", "accepted" if files else "refused")
    with tarfile.open(fileobj=io.BytesIO(files or END)) as archive:
        for file in sorted(archive, key=lambda file: file.name):
            content = archive.extractfile(file).read() if file.isfile() or file.islnk() else file.linkname
            content = content if len(content) < 20 else digest(content)[:19]
            details = [] if file.isdir() else [int(file.mtime), ascii(content)]
            print(" ", ascii(file.name), f"{file.mode & 0o7777:o} {file.uid}:{file.gid}", *details)

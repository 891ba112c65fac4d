"""Pulls the same image from a local docker-registry with Orca and with dockerd."""

import os
import subprocess
import threading
import time
from pathlib import Path

from .measure import Failed, compare, rounded, timeout
from .hosts import READY_TIMEOUT

SIZE, LAYERS, ROUNDS = 200 << 20, 4, 5
ADDRESS = "127.0.0.1:5000"
IMAGE = f"{ADDRESS}/big:1"


def files(directory):
    """Copies SIZE bytes of files from /usr/lib into one directory per layer."""
    total, layer = 0, 0
    for path in sorted(Path("/usr/lib").rglob("*")):
        if total >= SIZE:
            return directory
        # A file as large as a layer could leave the next layer empty.
        if path.is_file() and not path.is_symlink() and path.stat().st_size < SIZE // LAYERS:
            layer = total * LAYERS // SIZE
            copy = directory / f"layer{layer}" / path.relative_to("/usr/lib")
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(path.read_bytes())
            total += path.stat().st_size
    raise Failed("/usr/lib has too few files for a 200 MB image")


def image(orca, name):
    """Builds the image on a node."""
    directory = files(orca.sandbox.dir / "big")
    lines = ["FROM busybox"] + [f"COPY layer{layer} /usr/lib" for layer in range(LAYERS)]
    (directory / "Dockerfile").write_text("\n".join(lines) + "\n")
    orca.run("build", "-q", "-t", name, directory)
    return name


def registry(engine, data):
    """Starts docker-registry in the engine's network namespace, serving the `data` directory."""
    config = engine.dir / "registry.yml"
    config.write_text(
        f"version: 0.1\nlog: {{level: error}}\nstorage: {{filesystem: {{rootdirectory: {data}}}}}\nhttp: {{addr: {ADDRESS}}}\n"
    )
    inside = ["nsenter", "--target", str(engine.daemon.pid), "--net"]
    # The access log would otherwise be mixed into the results.
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    server = subprocess.Popen([*inside, "docker-registry", "serve", config], **quiet)
    engine.sandbox.at_exit(server.kill)
    with timeout(READY_TIMEOUT, "docker-registry to respond"):
        while subprocess.run([*inside, "curl", "-s", f"http://{ADDRESS}/v2/"], capture_output=True).returncode != 0:
            time.sleep(0.05)


class UnpackMemory(threading.Thread):
    """Samples the peak memory of the processes that unpack layers (VmHWM in proc_pid_status(5))."""

    def __init__(self, sandbox):
        super().__init__(daemon=True)
        self.sandbox, self.peak_memory, self.stopped = sandbox, 0, False
        self.start()

    def run(self):
        while not self.stopped:
            for pid, argv in self.sandbox.processes():
                if len(argv) > 1 and argv[1] == "unpack":
                    try:
                        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
                    except OSError:  # The process has exited.
                        continue
                    peak = [int(line.split()[1]) for line in lines if line.startswith("VmHWM:")]
                    self.peak_memory = max([self.peak_memory, *peak])
            time.sleep(0.005)

    def stop(self):
        """Stops sampling and returns the peak in MiB."""
        self.stopped = True
        self.join()
        return rounded(self.peak_memory / 1024)


def pull(orca, docker):
    """Measures the wall time and CPU time of a pull, alternating between the engines."""
    data = orca.sandbox.dir / "registry"
    for engine in (orca, docker):
        registry(engine, data)
    orca.run("push", "-q", image(orca, IMAGE))

    def sample(engine):
        engine.try_run("rmi", "-f", IMAGE)
        if engine is orca:
            engine.run("builder", "prune", "-af")
        os.sync()
        return engine.timed("pull", "-q", IMAGE)._asdict()

    results = compare([orca, docker], sample, ROUNDS)
    # Memory is sampled in a separate pull, because sampling would distort the timings.
    orca.try_run("rmi", "-f", IMAGE)
    watch = UnpackMemory(orca.sandbox)
    orca.run("pull", "-q", IMAGE)
    return {**results, "unpack_mib": watch.stop()}

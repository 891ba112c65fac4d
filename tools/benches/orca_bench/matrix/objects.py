"""Operations on many containers, images, volumes, networks and services."""

import itertools
import subprocess
from collections.abc import Iterator

from .sides import Argument, Cell, Lab, Side

SLEEPER = {"Image": "busybox", "Cmd": ["sleep", "9000"], "StopSignal": "SIGKILL"}
# The dashboard's name for the node that it is connected to.
LOCAL_NODE = ""


def names(prefix: str, count: int) -> list[Argument]:
    return [f"{prefix}{number}" for number in range(1, count + 1)]


def containers(lab: Lab, count: int) -> Iterator[Cell]:
    for side in lab.daemons:
        side.post(f"/containers/create?name=c[1-{count}]", SLEEPER | {"Env": lab.inputs.variables(10)})
        side.post(f"/containers/c[1-{count}]/start")

    yield Cell("ps", ["ps"], view={"view": "containers"})
    yield Cell("inspect all", ["inspect", *names("c", count)])
    yield Cell("stats --no-stream", ["stats", "--no-stream"])
    yield Cell("events --until", ["events", "--since", "1h", "--until", "0s"])
    yield Cell("system df", ["system", "df"])
    yield Cell("exec", ["exec", "c1", "true"])
    yield Cell("restart one", ["restart", "c1"])
    yield Cell("run --rm", ["run", "--rm", "busybox", "true"])


def images(lab: Lab, count: int) -> Iterator[Cell]:
    archive = lab.inputs.images(count)
    for side in lab.daemons:
        side.run("load", "--input", archive)

    yield Cell("images", ["images"], view={"view": "images", "node": LOCAL_NODE})
    yield Cell("image inspect", ["image", "inspect", "app:v1"])
    yield Cell("system df", ["system", "df"])

    numbers = itertools.count()
    yield Cell("tag", lambda _: ["tag", "busybox", f"copy:v{next(numbers)}"])

    # Each daemon has its own images, and two sides share Orca's.
    unused = {side.engine: iter(names("app:v", count - 1)) for side in lab.daemons}
    yield Cell("rmi of 10", lambda side: ["rmi", *itertools.islice(unused[side.engine], 10)])


def volumes(lab: Lab, count: int) -> Iterator[Cell]:
    def create(side: Side) -> None:
        side.post(f"/volumes/create?number=[1-{count}]", {})

    yield Cell("volume prune", ["volume", "prune", "--force"], before=create)

    for side in lab.daemons:
        create(side)
    yield Cell("volume ls", ["volume", "ls"], view={"view": "localVolumes", "node": LOCAL_NODE})
    yield Cell("volume create", ["volume", "create", "new"], after=lambda side: side.run("volume", "rm", "new"))
    yield Cell("volume rm", ["volume", "rm", "new"], before=lambda side: side.run("volume", "create", "new"))


def networks(lab: Lab, count: int) -> Iterator[Cell]:
    for side, number in itertools.product(lab.daemons, range(count)):
        side.post("/networks/create", {"Name": f"n{number}", "IPAM": {"Config": [{"Subnet": f"10.200.{number}.0/24"}]}})

    def remove(side: Side) -> None:
        side.run("network", "rm", "new")

    yield Cell("network ls", ["network", "ls"], view={"view": "localNetworks", "node": LOCAL_NODE})
    yield Cell("network create", ["network", "create", "new"], after=remove)
    yield Cell("run --rm --network", ["run", "--rm", "--network", "n0", "busybox", "true"])


def project(lab: Lab, count: int) -> Iterator[Cell]:
    file = lab.inputs.compose_file(count, command="sleep 9000", stop_signal="SIGKILL")
    compose: list[Argument] = ["compose", "--project-name", "p", "--file", file]
    up = [*compose, "up", "--detach"]
    down = [*compose, "down", "--volumes"]

    yield Cell("compose config", [*compose, "config"])
    yield Cell("compose up", up, after=lambda side: side.run(*down))
    yield Cell("compose down", down, before=lambda side: side.run(*up))


def stack(lab: Lab, count: int) -> Iterator[Cell]:
    for side in lab.daemons:
        assert side.engine and side.engine.daemon
        inside = ["nsenter", "--target", str(side.engine.daemon.pid), "--net", "ip"]
        subprocess.run([*inside, "link", "add", "eth0", "up", "type", "bridge"], check=True)
        subprocess.run([*inside, "address", "add", "10.98.0.1/24", "dev", "eth0"], check=True)
        side.run("swarm", "init", "--advertise-addr", "10.98.0.1", "--default-addr-pool-mask-length", "20")

    file = lab.inputs.compose_file(count, deploy={"replicas": 0})
    numbers = itertools.count()
    name = ""

    def deploy(_: Side) -> list[Argument]:
        return ["stack", "deploy", "--detach=true", "--resolve-image", "never", "--compose-file", file, name]

    def choose_name(_: Side) -> None:
        # A removed stack's network can outlast the command.
        nonlocal name
        name = f"stack{next(numbers)}"

    def create(side: Side) -> None:
        choose_name(side)
        side.run(*deploy(side))

    def remove(side: Side) -> None:
        side.run("stack", "rm", name)

    yield Cell("stack deploy", deploy, before=choose_name, after=remove)
    yield Cell("stack rm", lambda _: ["stack", "rm", name], before=create)
    yield Cell("stack deploy, unchanged", deploy, before=create, after=remove)

    for side in lab.daemons:
        create(side)
    yield Cell("service ls", ["service", "ls"], view={"view": "services"})
    yield Cell("stack ls", ["stack", "ls"], view={"view": "stacks"})

"""Runs the checks through a proxy, and records or compares the results. Start it with `run`."""

import sys
from pathlib import Path

import proxies
import servers
from checks import CHECKS

HERE = Path(__file__).parent
PEERS = {"caddy": proxies.caddy, "traefik": proxies.traefik}


def load(name):
    lines = (HERE / name).read_text().splitlines()
    return dict(line.split(": ", 1) for line in lines if line and not line.startswith("#"))


def observe(proxy, names):
    for name in names:
        try:
            yield name, str(CHECKS[name]()).strip()
        except Exception as error:
            print(f"{name}: {error}", file=sys.stderr)
            yield name, f"raised {type(error).__name__}"

    proxy.kill()
    proxy.wait()


def record(names):
    for peer, start in PEERS.items():
        results = load(f"{peer}.out") | dict(observe(start(), names))
        (HERE / f"{peer}.out").write_text("".join(f"{name}: {results[name]}\n" for name in CHECKS if name in results))


def compare(orca, names):
    peers = {peer: load(f"{peer}.out") for peer in PEERS}
    intended = load("differences.txt")
    failed = 0

    for name, result in observe(proxies.orca(orca), names):
        sources = {"intended": intended} if name in intended else peers
        expected = {source: results.get(name) for source, results in sources.items()}
        if result not in expected.values() or result.startswith("raised"):
            failed += 1
            print(f"FAIL {name}: {result}", *(f"  {source}: {it}" for source, it in expected.items()), sep="\n")

    print(f"{len(names) - failed} passed, {failed} failed")
    return 1 if failed else 0


def main(subject, *prefixes):
    names = [name for name in CHECKS if name.startswith(prefixes or "")]
    if not names:
        return "no check has such a name; caddy.out lists them"

    servers.start()
    return record(names) if subject == "--record" else compare(subject, names)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

"""Delays and drops the frames that a bridge sends to its ports, on kernels without netem.

Arguments: BRIDGE DELAY_MS LOSS_PERCENT PORT... Prints a line once the ports are rewired, and runs until killed.
"""

import collections
import fcntl
import os
import random
import select
import struct
import subprocess
import sys
import time

TUNSETIFF = 0x400454CA
IFF_TAP_NO_PI = 0x1002


def ip_link(*args: str) -> None:
    subprocess.run(["ip", "link", *args], check=True)


def open_tap(name: str, bridge: str) -> int:
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP_NO_PI))
    ip_link("set", name, "master", bridge, "up")
    return tap


def main() -> None:
    bridge = sys.argv[1]
    delay = int(sys.argv[2]) / 1000
    loss = float(sys.argv[3]) / 100

    to_port: dict[int, int] = {}
    to_bridge: dict[int, int] = {}
    for port in sys.argv[4:]:
        ip_link("add", f"{port}-wire", "up", "type", "bridge")
        inner = open_tap(f"{port}-in", bridge)
        outer = open_tap(f"{port}-out", f"{port}-wire")
        ip_link("set", port, "master", f"{port}-wire")
        to_port[inner] = outer
        to_bridge[outer] = inner
    print("ready", flush=True)

    chance = random.Random(1)
    waiting: collections.deque[tuple[float, int, bytes]] = collections.deque()
    while True:
        timeout = max(0, waiting[0][0] - time.monotonic()) if waiting else None
        for tap in select.select([*to_port, *to_bridge], [], [], timeout)[0]:
            frame = os.read(tap, 65536)
            if tap in to_bridge:
                os.write(to_bridge[tap], frame)
            elif chance.random() >= loss:
                waiting.append((time.monotonic() + delay, to_port[tap], frame))

        while waiting and waiting[0][0] <= time.monotonic():
            _, tap, frame = waiting.popleft()
            os.write(tap, frame)


main()

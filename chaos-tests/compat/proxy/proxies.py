"""Starts each proxy on ports 80 and 443 with its default settings, one wildcard certificate and a route per server."""

import json
import os
import socket
import subprocess
from pathlib import Path

from servers import PORTS, run, spawn


def wait_for_routes(process):
    run("curl -skf --retry 60 --retry-delay 1 --retry-all-errors https://nginx.site.test/")
    return process


def upstream(name):
    return f"{'h2c' if name == 'grpc' else 'http'}://127.0.0.1:{PORTS[name]}"


def caddy():
    text = "{\n admin off\n auto_https off\n}\n"
    for name in PORTS:
        text += f"http://{name}.site.test {{\n reverse_proxy {upstream(name)}\n}}\n"
        text += f"https://{name}.site.test {{\n tls cert.pem key.pem\n reverse_proxy {upstream(name)}\n}}\n"

    Path("Caddyfile").write_text(text)
    return wait_for_routes(spawn("caddy run"))


def traefik():
    routers = {name: {"rule": f"Host(`{name}.site.test`)", "service": name} for name in PORTS}
    routers |= {f"{name}-tls": router | {"tls": {}} for name, router in routers.items()}
    services = {name: {"loadBalancer": {"servers": [{"url": upstream(name)}]}} for name in PORTS}
    tls = {"certificates": [{"certFile": "cert.pem", "keyFile": "key.pem"}]}

    Path("routes.yml").write_text(json.dumps({"http": {"routers": routers, "services": services}, "tls": tls}))
    ports = "--entrypoints.http.address=:80 --entrypoints.https.address=:443"
    return wait_for_routes(spawn(f"traefik {ports} --providers.file.filename=routes.yml"))


def orca(binary):
    """Configures `orca proxy` as the daemon does: see crates/model/src/protocol/proxy/control.rs."""
    process = subprocess.Popen([binary, "proxy", os.getcwd(), os.getcwd()], stdout=subprocess.PIPE)
    greeting = process.stdout.readline()
    assert greeting == b"ready\n", greeting

    certificate = {"chain": Path("cert.pem").read_text(), "key": list(Path("key.pem").read_bytes())}
    hosts = {f"{name}.site.test": {"certificate": certificate} for name in PORTS}
    control(process, {"configure": {"hosts": hosts, "services": [service(*it) for it in PORTS.items()]}})
    control(process, {"listen": {"https_port": 443}}, [socket.create_server(("", port)) for port in (80, 443)])
    return wait_for_routes(process)


def service(name, port):
    return {
        "id": f"{port:025}",
        "name": name,
        "routes": [{"host": f"{name}.site.test", "target": port, "allow_http": True}],
        "backends": [{"task": f"{port:025}", "address": "127.0.0.1", "is_canary": False}],
    }


def control(process, request, listeners=()):
    with socket.socket(socket.AF_UNIX) as stream:
        stream.connect(f"{process.pid}.sock")
        socket.send_fds(stream, [b"\1"], [listener.fileno() for listener in listeners])
        stream.sendall(json.dumps(request).encode())
        stream.shutdown(socket.SHUT_WR)
        reply = stream.makefile("rb").read()
        assert b"failed" not in reply, reply

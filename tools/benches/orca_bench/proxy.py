"""Compares Orca's HTTP proxy with nginx, Traefik and Caddy.

All four run in the node's network namespace, use the same certificate and forward to the same nginx task.
"""

import json
import os
import re
import resource
import shutil
import subprocess
import sys
import time
from pathlib import Path

from . import peers
from .measure import Failed, compare, pss_mib, spread, timeout
from .sandbox import busybox

HOST = "bench.localhost"
# The HTTP and HTTPS ports of each proxy.
PORTS = {"orca": (80, 443), "nginx": (8001, 8441), "traefik": (8002, 8442), "caddy": (8003, 8443)}
ROUNDS = 5
SECONDS = 1
CONNECTIONS = 64
IDLE_CONNECTIONS = 10_000
ROUTES = 1_000

BACKEND = """daemon off; user root; pid /tmp/pid; events { worker_connections 4096; }
http { access_log off; keepalive_requests 10000000; server { listen 80; return 200 "%s"; } }
""" % ("x" * 1000)

NGINX = """daemon off; worker_processes auto; pid %(dir)s/nginx.pid; events { worker_connections 4096; }
http {
  access_log off; keepalive_requests 10000000;
  upstream task { server %(backend)s:80; keepalive 256; keepalive_requests 10000000; }
  server {
    listen 8001 reuseport; listen 8441 ssl http2 reuseport;
    ssl_protocols TLSv1.3; ssl_certificate %(dir)s/cert.pem; ssl_certificate_key %(dir)s/key.pem;
    location / {
      proxy_pass http://task; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $host;
      proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;
    }
  }
}
"""

TRAEFIK = """http:
  routers:
    plain: {entryPoints: [http], rule: "Host(`%(host)s`)", service: task}
    secure: {entryPoints: [https], rule: "Host(`%(host)s`)", service: task, tls: {}}
  services:
    task: {loadBalancer: {servers: [{url: "http://%(backend)s"}]}}
tls:
  certificates: [{certFile: %(dir)s/cert.pem, keyFile: %(dir)s/key.pem}]
"""

CADDY = """{
  admin off
  auto_https off
}
(task) {
  reverse_proxy %(backend)s:80 {
    transport http {
      keepalive_idle_conns_per_host 256
    }
  }
}
http://%(host)s:8003 {
  import task
}
https://%(host)s:8443 {
  tls %(dir)s/cert.pem %(dir)s/key.pem
  import task
}
"""

# Opens connections, completes one request on each, and keeps them open until stdin closes.
HOLD = """
import http.client, ssl, sys
scheme, host, count = sys.argv[1:]
context, sockets = ssl._create_unverified_context(), []
for _ in range(int(count)):
    client = http.client.HTTPSConnection(host, context=context) if scheme == "https" else http.client.HTTPConnection(host)
    client.request("GET", "/")
    client.getresponse().read()
    sockets.append(client)
print("open", flush=True)
sys.stdin.read()
"""


class Site:
    """A routed nginx service on an Orca node."""

    def __init__(self, orca, sandbox, name):
        self.orca, self.sandbox = orca, sandbox
        self.dir = sandbox.dir / name / "proxy"
        self.enter = ["nsenter", f"--net=/proc/{orca.daemon.pid}/ns/net"]
        self.import_image()
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "key.pem"]
        subject = ["-subj", f"/CN={HOST}", "-addext", f"subjectAltName=DNS:{HOST}"]
        self.run("openssl", "req", "-x509", *key, *subject, "-out", "cert.pem")
        # The benchmark has a private mount namespace.
        (self.dir / "hosts").write_text(f"127.0.0.1 localhost {HOST}\n")
        self.run("mount", "--bind", "hosts", "/etc/hosts")
        sandbox.at_exit(lambda: subprocess.run(["umount", "--lazy", "/etc/hosts"], check=True))
        self.deploy([])
        self.wait_for("orca")

    def run(self, *argv):
        return subprocess.run([*self.enter, *argv], cwd=self.dir, check=True, capture_output=True, text=True).stdout

    def import_image(self):
        root, program = busybox(self.dir / "root"), "/usr/sbin/nginx"
        for path in [program, *re.findall(r"/\S+", self.run("ldd", program))]:
            (root / path[1:]).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, root / path[1:])
        (root / "var/lib/nginx").mkdir(parents=True)
        (root / "etc/nginx.conf").write_text(BACKEND)
        self.run("tar", "-cf", "nginx.tar", "-C", root, ".")
        self.orca.run("import", self.dir / "nginx.tar", "nginx")

    def deploy(self, hosts):
        """Deploys the service with additional routes for `hosts`."""
        route = {"host": HOST, "target": 80, "allow_http": True, "tls": {"certificate": "cert", "key": "key"}}
        service = {
            "image": "nginx",
            "command": "/usr/sbin/nginx -e stderr -c /etc/nginx.conf",
            "x-orca-routes": [route, *({"host": host, "target": 80, "tls": "off"} for host in hosts)],
        }
        secrets = {name: {"file": f"{name}.pem"} for name in ("cert", "key")}
        (self.dir / "compose.yml").write_text(json.dumps({"services": {"web": service}, "secrets": secrets}))
        self.orca.run("up", "-d", "-f", self.dir / "compose.yml")

    def responds(self, url):
        return subprocess.run([*self.enter, "curl", "-fsk", "--noproxy", "*", url], capture_output=True).returncode == 0

    def wait_for(self, name):
        with timeout(30, f"{name} to forward a request"):
            while not self.responds(f"https://{HOST}:{PORTS[name][1]}/"):
                time.sleep(0.1)

    def start_peers(self):
        """Starts the other proxies."""
        addresses = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
        values = {"dir": self.dir, "host": HOST, "backend": self.orca.run("inspect", "-f", addresses, "proxy-web-1").strip()}
        for name, template in {"nginx.conf": NGINX, "routes.yml": TRAEFIK, "Caddyfile": CADDY}.items():
            (self.dir / name).write_text(template % values)
        programs = peers.CONDA / "bin"
        listeners = ["--entrypoints.http.address=:8002", "--entrypoints.https.address=:8442"]
        commands = {
            "nginx": ["/usr/sbin/nginx", "-e", "stderr", "-c", self.dir / "nginx.conf"],
            "traefik": [programs / "traefik", *listeners, f"--providers.file.filename={self.dir}/routes.yml"],
            "caddy": [programs / "caddy", "run", "--config", self.dir / "Caddyfile"],
        }
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, "env": os.environ | {"HOME": str(self.dir)}}
        for name, argv in commands.items():
            process = subprocess.Popen([*self.enter, *argv], **quiet)
            self.sandbox.at_exit(lambda process=process: (process.terminate(), process.wait()))
            self.wait_for(name)

    def request_rate(self, name, protocol):
        """Returns the requests per second of one round. Raises Failed if any request fails."""
        http, https = PORTS[name]
        url = f"http://{HOST}:{http}/" if protocol == "http" else f"https://{HOST}:{https}/"
        if protocol == "h2":
            output = self.run("h2load", f"-c{CONNECTIONS // 4}", "-m4", f"-D{SECONDS}", url)
            failed, rate = " 0 failed, 0 errored" not in output, re.search(r"([\d.]+) req/s", output)
        else:
            output = self.run("wrk", "-t1", f"-c{CONNECTIONS}", f"-d{SECONDS}", url)
            failed, rate = re.search("Non-2xx|Socket errors", output), re.search(r"Requests/sec: +([\d.]+)", output)
        if failed:
            raise Failed(f"requests through {name} failed:\n{output}")
        return float(rate[1])

    def memory_mib(self):
        pids = set(re.findall(r"pid=(\d+)", self.run("ss", "-Hltnp", "sport = :80"))) - {str(self.orca.daemon.pid)}
        return pss_mib(pid for pid in pids if b"\0proxy\0" in Path(f"/proc/{pid}/cmdline").read_bytes())

    def idle_connections_mib(self, scheme):
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(limit, 2 * IDLE_CONNECTIONS),) * 2)
        argv = [*self.enter, sys.executable, "-c", HOLD, scheme, HOST, str(IDLE_CONNECTIONS)]
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as clients:
            clients.stdout.readline()
            memory = self.memory_mib()
            established = self.run("ss", "-Htn", "state", "established", "( sport = :80 or sport = :443 )").count("\n")
        if established < IDLE_CONNECTIONS:
            raise Failed(f"only {established} of {IDLE_CONNECTIONS} {scheme} connections are open")
        return memory

    def route_change_ms(self, generation):
        """Replaces the routes, and returns the time from the start of `orca up` until curl reaches the last one."""
        hosts = [f"r{number}-{generation}.localhost" for number in range(ROUTES - 1)]
        begin = time.perf_counter()
        self.deploy(hosts)
        with timeout(30, "the new routes"):
            while not self.responds(f"http://{hosts[-1]}/"):
                pass
        return (time.perf_counter() - begin) * 1000


def rates(orca, sandbox):
    """Yields the request rates of all proxies for each protocol."""
    site = Site(orca, sandbox, "rates")
    site.start_peers()
    for protocol in ("http", "https", "h2"):
        yield protocol, compare(PORTS, lambda name: {"requests_per_s": site.request_rate(name, protocol)}, ROUNDS)
    orca.run("down", "-f", site.dir / "compose.yml")


def cost(orca, sandbox):
    """Yields the memory and the reconfiguration time of Orca's proxy."""
    site = Site(orca, sandbox, "cost")
    idle = site.memory_mib()
    held = {scheme: site.idle_connections_mib(scheme) for scheme in ("http", "https")}
    yield "memory", {"idle_mib": idle, "target_idle_mib": 10, "connections_mib": held, "target_connections_mib": 200}
    yield "routes", {"routes": ROUTES, "change_ms": spread([site.route_change_ms(n) for n in range(5)]), "target_ms": 100}
    orca.run("down", "-f", site.dir / "compose.yml")

"""A volume plugin named `fake` that keeps its state in the current directory.

`volumes/NAME` is a volume, and `mounts/ID` a mount. While `hang` exists, it does not respond to Mount and List.
With the argument `tls`, it listens on TCP and requires a client certificate.
"""

import http.server
import json
import os
import shutil
import socketserver
import ssl
import subprocess
import sys
import time
from pathlib import Path


def call(method, request):
    volume = Path("volumes", request.get("Name", "")).absolute()
    mount = Path("mounts", request.get("ID", ""))
    if method == "Activate":
        return {"Implements": ["VolumeDriver"]}
    if method == "Capabilities":
        return {"Capabilities": {"Scope": "global"}}
    if method == "List":
        return {"Volumes": [{"Name": name} for name in os.listdir("volumes")]}
    if method == "Create":
        if "bad" in request["Opts"]:
            raise OSError("unknown option")
        volume.mkdir()
        (volume / "options").write_text(json.dumps(request["Opts"]))

    volume.stat()
    if method == "Get":
        return {"Volume": {"Name": volume.name, "Status": {"tier": "gold"}}}
    if method == "Remove":
        shutil.rmtree(volume)
    if method == "Mount":
        mount.touch(exist_ok=False)
    if method == "Unmount":
        mount.unlink()
    return {"Mountpoint": str(volume)}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        method = self.path.split(".")[1]
        try:
            reply = call(method, json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        except OSError as error:
            reply = {"Err": str(error)}
        while method in ("Mount", "List") and os.path.exists("hang"):
            time.sleep(0.05)

        body = json.dumps(reply).encode()
        self.send_response(500 if "Err" in reply else 200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def tls_server():
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=fake -keyout key -out cert"
    subprocess.run([*command.split(), "-addext", "subjectAltName=IP:127.0.0.1"], check=True, capture_output=True)
    cert, key = os.path.abspath("cert"), os.path.abspath("key")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=cert)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(cert, key)

    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    settings = {"CAFile": cert, "CertFile": cert, "KeyFile": key}
    Path("fake.json").write_text(json.dumps({"Addr": "https://%s:%d" % server.server_address, "TLSConfig": settings}))
    return server


for name in ("volumes", "mounts"):
    os.makedirs(name, exist_ok=True)
Path("fake.sock").unlink(missing_ok=True)
server = tls_server() if sys.argv[1] == "tls" else socketserver.ThreadingUnixStreamServer("fake.sock", Handler)
Path("ready").touch()
server.serve_forever()

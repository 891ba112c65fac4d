"""Serves the repositories in the current directory on port 8000, to clients with the token `hunter2`."""

import base64
import subprocess
from http.server import BaseHTTPRequestHandler, HTTPServer

ACCEPTED = ("basic " + base64.b64encode(b"x-access-token:hunter2").decode(), "Bearer hunter2")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.upload_pack("advertisement", b"001e# service=git-upload-pack\n0000", "--advertise-refs")

    def do_POST(self):
        self.upload_pack("result", b"")

    def upload_pack(self, kind, prefix, *flags):
        request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers.get("Authorization") not in ACCEPTED:
            return self.send_error(401)

        command = ["git", "upload-pack", "--stateless-rpc", *flags, self.path.split("/")[1]]
        self.send_response(200)
        self.send_header("Content-Type", f"application/x-git-upload-pack-{kind}")
        self.end_headers()
        self.wfile.write(prefix + subprocess.run(command, input=request, capture_output=True).stdout)


HTTPServer(("127.0.0.1", 8000), Handler).serve_forever()

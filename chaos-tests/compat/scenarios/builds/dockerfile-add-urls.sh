# The names, modes and times of files that ADD downloads.
# Source: BuildKit's testDockerfileADDFromURL, testAddURLChmod and testAddChecksum; moby's TestBuildAddRemoteFileMTime.
. "$COMPAT_DIR/dockerfile.sh"

python3 -c '
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.headers.get("Authorization", "data").encode()
        self.send_response({"/moved": 302, "/missing": 404, "/proxied": 203}.get(self.path, 200))
        self.send_header("Location", "/elsewhere")
        self.send_header("Content-Disposition", "attachment; filename=from-header")
        self.send_header("Content-Length", len(body))
        if self.path == "/dated":
            self.send_header("Last-Modified", "Sun, 09 Sep 2001 01:46:40 GMT")
        self.end_headers()
        self.wfile.write(body)
http.server.ThreadingHTTPServer(("127.0.0.1", 8471), Handler).serve_forever()' >&2 &
retry curl -f 127.0.0.1:8471
built_files <<'EOF'
FROM scratch
ARG url=http://127.0.0.1:8471
ADD $url/two%20words $url/query?a=/b $url/slash/ $url/ $url/moved $url/dated $url/a%2Fb $url/proxied /
ADD --chmod=755 --chown=1:2 $url/tool /bin/renamed
ADD http://me:p%40ss@127.0.0.1:8471/private /
ARG sum=3a6eb0790f39ac87c94f3856b2dd2c5d110e6811602261a9a923d3bb23adc8b7
ADD --checksum=sha256:$sum $url/checked /
ADD --checksum=$none --keep-git-dir $url/unchecked /
EOF
tar xf result.tar dated query && stat -c '%n %Y' dated query
each_line try_build scratch <<EOF
ADD http://127.0.0.1:8471/missing /
ADD --checksum=sha256:$(printf %064d 0) http://127.0.0.1:8471/file /
EOF

"""Tests install.sh on a release whose binaries are shell scripts."""

import functools
import http.server
import io
import shutil
import subprocess
import tarfile
import tempfile
import threading
import unittest
from pathlib import Path

# All that install.sh may call, apart from a tool for checksums and one for downloads.
TOOLS = "cat cp dirname find grep gzip id ln mkdir mktemp mv rm sed tar tr".split()


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


class InstallTest(unittest.TestCase):
    def setUp(self):
        self.dir = Path(tempfile.mkdtemp(prefix="orca install "))
        self.addCleanup(shutil.rmtree, self.dir)
        self.prefix = self.dir / "prefix"

    def tarball(self, version, platform, status=0):
        name = f"orca-{version}-{platform}"
        binary = f"#!/bin/sh\necho {version} {platform}\nexit {status}\n"
        with tarfile.open(self.dir / version / f"{name}.tar.gz", "w:gz") as archive:
            for path, text in {"bin/orca": binary, "share/doc/orca/third-party-notices.txt": name}.items():
                entry = tarfile.TarInfo(f"{name}/{path}")
                entry.size = len(text)
                entry.mode = 0o755
                archive.addfile(entry, io.BytesIO(text.encode()))

    def release(self, version, url="", status=0):
        (self.dir / version).mkdir()
        for platform in ["linux-x86_64", "linux-aarch64", "darwin-aarch64"]:
            self.tarball(version, platform, status)
        subprocess.run([Path(__file__).resolve().with_name("seal"), self.dir / version, url], check=True)
        return self.dir / version / "install.sh"

    def install(self, script, *options, host=("Linux", "x86_64"), tools=("sha256sum",)):
        """Runs the script with only the given tools. A text is piped into the shell."""
        path = Path(tempfile.mkdtemp(dir=self.dir))
        for tool in [*TOOLS, *tools]:
            (path / tool).symlink_to(shutil.which(tool) or self.fail(f"{tool} is not installed"))
        (path / "uname").write_text(f'#!/bin/sh\n[ "$1" = -s ] && echo {host[0]} || echo {host[1]}\n')
        (path / "uname").chmod(0o755)

        source, piped = (["-s", "--"], script) if isinstance(script, str) else ([script], "")
        command = ["/bin/sh", *source, "--prefix", self.prefix, *options]
        return subprocess.run(command, input=piped, env={"PATH": str(path)}, capture_output=True, text=True)

    def assert_installs(self, *args, **settings):
        result = self.install(*args, **settings)
        self.assertEqual(result.returncode, 0, result.stderr)

    def assert_changes_nothing(self, message, *args, **settings):
        before = self.files()
        result = self.install(*args, **settings)
        self.assertNotEqual(result.returncode, 0)
        self.assertIn(message, result.stderr)
        self.assertEqual(self.files(), before)

    def files(self):
        return {path: path.read_bytes() for path in self.prefix.rglob("*") if path.is_file()}

    def versions(self):
        binaries = [self.prefix / "bin/orca", *sorted(self.prefix.glob("lib/orca/*"))]
        return [subprocess.check_output([binary], text=True).strip() for binary in binaries]

    def test_mac_gets_the_client_and_both_server_binaries(self):
        self.assert_installs(self.release("1"), host=("Darwin", "arm64"), tools=["shasum"])
        self.assertEqual(self.versions(), ["1 darwin-aarch64", "1 linux-aarch64", "1 linux-x86_64"])

    def test_piped_script_downloads_with_curl_or_wget(self):
        server = http.server.HTTPServer(("127.0.0.1", 0), functools.partial(QuietHandler, directory=self.dir))
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        url = f"http://127.0.0.1:{server.server_port}"

        for version, tool in [("1", "curl"), ("2", "wget")]:
            script = self.release(version, f"{url}/{version}").read_text()
            self.assert_changes_nothing("cannot fetch", script, "--from", url, tools=["sha256sum", tool])
            self.assert_installs(script, tools=["sha256sum", tool])
            self.assertEqual(self.versions(), [f"{version} linux-{it}" for it in ["x86_64", "aarch64", "x86_64"]])

    def test_upgrade_keeps_an_open_binary_intact_and_removes_old_server_binaries(self):
        self.assert_installs(self.release("1"))
        with open(self.prefix / "bin/orca") as running:
            self.assert_installs(self.release("2"), "--no-server-binaries")
            self.assertIn("echo 1", running.read())
        self.assertEqual(self.versions(), ["2 linux-x86_64"])

    def test_changed_tarball_is_refused_even_with_matching_sha256sums(self):
        self.assert_installs(self.release("1"))
        for version, platform in [("2", "linux-x86_64"), ("3", "linux-aarch64")]:
            script = self.release(version)
            self.tarball(version, platform, status="0 # changed")
            subprocess.run("sha256sum orca-* >SHA256SUMS", shell=True, cwd=script.parent, check=True)
            self.assert_changes_nothing(f"{platform}.tar.gz from {script.parent} has the wrong checksum", script)

    def test_failures_keep_the_installed_release(self):
        self.assert_installs(self.release("1"))
        script = self.release("2")
        self.assert_changes_nothing("cannot verify", script, tools=[])
        self.assert_changes_nothing("no build for linux-armv7l", script, host=("Linux", "armv7l"))
        self.assert_changes_nothing("does not run here", self.release("3", status=1))

        shutil.rmtree(self.prefix / "bin")
        (self.prefix / "bin").touch()
        self.assert_changes_nothing("cannot write", script)

    def test_truncated_script_does_nothing(self):
        script = self.release("1", self.dir / "1").read_text()
        lines = script.splitlines(keepends=True)
        for missing in range(1, 20):
            self.assertNotEqual(self.install("".join(lines[:-missing])).returncode, 0)
            self.assertFalse(self.prefix.exists())
        self.assert_installs(script)


if __name__ == "__main__":
    unittest.main()

//! Tests a realistic Dockerfile: a Debian base, apt packages, and a program compiled in one stage and copied into
//! another.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use crate::cluster::{start, task_nodes};

const DOCKERFILE: &str = "FROM debian AS build\n\
    RUN apt-get update && apt-get install -y --no-install-recommends tcc libc6-dev && rm -rf /var/lib/apt/lists/*\n\
    WORKDIR /src\nCOPY hello.c .\nRUN tcc -o hello hello.c && ./hello\n\
    FROM debian\nRUN useradd --system app\nCOPY --from=build --chown=app /src/hello /usr/local/bin/\nUSER app\nCMD [\"hello\", \"wait\"]\n";

const PROGRAM: &str = "#include <stdio.h>\n#include <unistd.h>\n\
    int main(int count, char **words) { printf(\"compiled, as %d\\n\", getuid() > 0); fflush(stdout); if (count > 1) pause(); return 0; }\n";

const PROJECT: &str = "name: shop\nservices:\n  web:\n    image: hello\n    build: {context: ., network: host, args: [http_proxy]}\n    \
    network_mode: none\n    init: true\n    deploy: {mode: global}\n";

/// Starts an HTTP proxy in the network namespace `network`. The proxy forwards to this machine's package mirror,
/// through apt's configured proxy if there is one.
fn start_apt_proxy(network: &Path) -> SocketAddr {
    let listener = net::netlink::netns::within(network, || Ok(TcpListener::bind("127.0.0.1:0").unwrap())).unwrap();
    let output = Command::new("sh").args(["-c", "apt-config shell P Acquire::http::Proxy; echo"]).output().unwrap();
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    let upstream_proxy =
        output.split_once("http://").map(|(_, rest)| rest.trim_end_matches(['\'', '/', '\n']).to_owned());
    let address = listener.local_addr().unwrap();

    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let upstream_proxy = upstream_proxy.clone();
            std::thread::spawn(move || relay(client, upstream_proxy));
        }
    });
    address
}

fn relay(mut client: TcpStream, upstream_proxy: Option<String>) -> Option<()> {
    let mut reader = BufReader::new(client.try_clone().ok()?);
    let mut first = String::new();
    reader.read_line(&mut first).ok()?;
    let host = first.split_once("://")?.1.split('/').next()?.to_owned();
    let host = if host.contains(':') { host } else { format!("{host}:80") };
    let mut upstream = TcpStream::connect(upstream_proxy.unwrap_or(host)).ok()?;

    // Origin servers also accept an absolute URL in the request line.
    upstream.write_all(first.as_bytes()).ok()?;
    let mut back = upstream.try_clone().ok()?;
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut back, &mut client);
        let _ = client.shutdown(std::net::Shutdown::Both);
    });
    std::io::copy(&mut reader, &mut upstream).ok()?;
    upstream.shutdown(std::net::Shutdown::Write).ok()
}

#[test]
fn debian_build_runs_on_single_node_and_cluster() {
    let mut cluster = start(5);
    let first = cluster.host(1);
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in [("Dockerfile", DOCKERFILE), ("hello.c", PROGRAM), ("compose.yml", PROJECT)] {
        std::fs::write(dir.path().join(name), text).unwrap();
    }

    first.ok(&["import", crate::support::cached_rootfs("debian").to_str().unwrap(), "debian"]);
    let proxy = format!("http://{}", start_apt_proxy(&first.network()));
    let project = dir.path().join("compose.yml");
    let project = project.to_str().unwrap();
    let up = |cluster: &testkit::Cluster| {
        let mut command = cluster.host(1).orca_command(&["compose", "-f", project, "up", "-d", "--build"]);
        let output = command.env("http_proxy", &proxy).output().unwrap();
        let progress = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{progress}");
        progress
    };
    assert!(up(&cluster).contains("compiled, as 0"), "the build stage's output is shown");
    let logs = || first.ok(&["compose", "-f", project, "logs", "--no-log-prefix", "web"]);
    cluster.wait_for("the program has printed its line", || !logs().is_empty());
    assert_eq!(logs(), "compiled, as 1\n");

    cluster.form(1, 4);
    std::fs::write(dir.path().join("hello.c"), PROGRAM.replace("compiled", "changed")).unwrap();
    let progress = up(&cluster);
    assert!(progress.contains("changed, as 0"), "the package layer is still cached: {progress}");
    assert!(!progress.contains("Setting up tcc"), "the package layer is still cached: {progress}");

    cluster.host(1).ok(&["compose", "-f", project, "down", "-t", "0"]);
    cluster.wait_for("the image resolves in the cluster", || {
        cluster.host(1).orca(&["stack", "deploy", "-c", project, "shop"]).status.success()
    });
    assert_eq!(task_nodes(cluster.host(1)), ["host1", "host2", "host3", "host4", "host5"]);

    for host in &cluster.hosts {
        let id = host.ok(&["ps", "-q"]);
        assert_eq!(host.ok(&["exec", id.trim(), "hello"]), "changed, as 1\n");
    }
}

//! Tests that only managers and registries decide which image a tag resolves to, and that a worker cannot block a
//! download.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::tls::{ClientAuth, Identity, ServerConfig};
use serde_json::{Value, json};
use testkit::{Cluster, Host};
use tokio_rustls::rustls::{ServerConnection, StreamOwned};

use super::crafted;
use crate::cluster::start;
use crate::cluster_images::peer_request;

/// An image in the registry on the first manager's loopback.
const BANK: &str = "127.0.0.1:5005/bank:1";

struct Registry(Child);

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Loads an image that prints `origin`, and returns its id.
fn load(host: &Host, dir: &Path, name: &str, origin: &str) -> String {
    let config = json!({"Cmd": ["sh", "-c", format!("echo {origin}; exec sleep 600")]});
    host.ok(&["load", "-q", "-i", crafted::archive(dir, name, &config, &[]).to_str().unwrap()]);
    host.ok(&["image", "inspect", "-f", "{{.Id}}", name]).trim().to_owned()
}

fn create<'a>(service: &'a str, image: &'a str) -> Vec<&'a str> {
    let flags = ["--network", "none", "--stop-grace-period", "0s", "--constraint", "node.hostname==host1"];
    [&["service", "create", "-d", "--name", service][..], &flags, &[image]].concat()
}

/// Runs `image` as a service on the first manager, and returns what it prints.
fn run(cluster: &Cluster, service: &str, image: &str) -> String {
    let manager = cluster.host(1);
    manager.ok(&create(service, image));
    let logs =
        || String::from_utf8_lossy(&manager.orca(&["service", "logs", "--raw", service]).stdout).trim().to_owned();
    cluster.wait_for("the service prints its origin", || !logs().is_empty());
    logs()
}

/// A malicious registry server that listens on the cluster port of a host whose daemon is stopped. The server claims to
/// have every image, and sends response bodies one byte at a time.
struct HostileNode {
    listener: Arc<TcpListener>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl HostileNode {
    /// Starts the server on `host`, with the certificate of `node`.
    fn start(host: &Host, node: &Host) -> Self {
        let read = |file: &str| std::fs::read_to_string(node.data_dir().join("swarm").join(file)).unwrap();
        let document: Value = serde_json::from_str(&read("node.json")).unwrap();
        let text = |key: &str| document[key].as_str().unwrap().to_owned();
        let identity = Identity { ca: text("ca"), cert: text("certificate"), key: read("key.pem") };
        let mut config = identity.server(ClientAuth::Optional).unwrap();
        config.alpn_protocols.clear();

        let listener = Arc::new(host.in_netns(|| TcpListener::bind("0.0.0.0:2377").unwrap()));
        let server = Self { listener: Arc::clone(&listener), requests: Arc::default() };
        let config = Arc::new(config);
        let seen = Arc::clone(&server.requests);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let config = Arc::clone(&config);
                let seen = Arc::clone(&seen);
                std::thread::spawn(move || trickle(stream, config, &seen));
            }
        });
        server
    }

    /// Returns the request lines received so far.
    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

impl Drop for HostileNode {
    fn drop(&mut self) {
        // Ends the accept loop and frees the port for the daemon.
        let _ = rustix::net::shutdown(&*self.listener, rustix::net::Shutdown::Both);
    }
}

fn trickle(stream: TcpStream, config: Arc<ServerConfig>, seen: &Mutex<Vec<String>>) -> Option<()> {
    let mut stream = StreamOwned::new(ServerConnection::new(config).ok()?, stream);
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let request = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().into_iter().next()?;
    seen.lock().unwrap().push(request.clone());
    let digest = oci::Digest::sha256(b"of the worker");
    let newest = i64::MAX;
    let headers = format!("Docker-Content-Digest: {digest}\r\nOrca-Named-At: {newest}\r\nContent-Length: 1000");
    write!(stream, "HTTP/1.1 200 OK\r\n{headers}\r\nConnection: close\r\n\r\n").and_then(|()| stream.flush()).ok()?;

    for _ in 0..if request.starts_with("GET") { 1000 } else { 0 } {
        stream.write_all(b" ").and_then(|()| stream.flush()).ok()?;
        std::thread::sleep(Duration::from_millis(500));
    }
    Some(())
}

#[test]
fn worker_cannot_control_tag_resolution() {
    let mut cluster = start(3);
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    cluster.form(2, 1);
    let manager = cluster.host(1);
    let other_manager = cluster.host(2);
    let worker = cluster.host(3);
    let mut registry = manager.command(manager.program().to_str().unwrap());
    registry.args(["registry", "serve", "--listen", "127.0.0.1:5005", "--data-dir"]).arg(dir.join("registry"));
    let _registry = Registry(registry.stderr(Stdio::null()).spawn().unwrap());
    for (name, origin) in [(BANK, "registry"), ("127.0.0.1:5005/late:1", "late")] {
        load(manager, dir, name, origin);
        cluster.wait_for("the image is pushed", || manager.orca(&["push", "-q", name]).status.success());
        manager.ok(&["rmi", name]);
    }
    // Nothing listens on port 9, so these images can only come from nodes.
    let shared = "127.0.0.1:9/shared:1";
    let built = "127.0.0.1:9/built:1";
    load(other_manager, dir, shared, "manager");
    let id = load(worker, dir, built, "worker");
    for name in [BANK, shared, "registry.orca/app:1"] {
        worker.ok(&["tag", built, name]);
    }
    for (to, path) in
        [(worker, "bank/manifests/1?ns=127.0.0.1:5005"), (other_manager, "shared/manifests/1?ns=127.0.0.1:9")]
    {
        cluster.wait_for("the node offers its tag", || peer_request(manager, to, path, &[]).starts_with("200 "));
    }

    assert_eq!(run(&cluster, "bank", BANK), "registry");
    assert_eq!(run(&cluster, "shared", shared), "manager");
    assert!(manager.fails(&create("app", "registry.orca/app:1")).contains("no manager has the image"));
    check_worker_image_needs_explicit_copy(&cluster, dir, built, &id);
    check_worker_cannot_publish_or_list_tags(&cluster);

    cluster.stop_daemon(3);
    let hostile = HostileNode::start(cluster.host(3), cluster.host(3));
    assert_eq!(run(&cluster, "late", "127.0.0.1:5005/late:1"), "late");
    let requests = hostile.requests();
    assert!(requests.iter().any(|line| line.starts_with("GET /v2/late/manifests/")), "{requests:?}");
    assert!(requests.iter().all(|line| line.contains("/sha256:")), "a worker is queried by digest only: {requests:?}");

    // An impostor presents a worker's certificate at a manager's address.
    cluster.stop_daemon(2);
    let impostor = HostileNode::start(cluster.host(2), cluster.host(3));
    let manager = cluster.host(1);
    assert!(manager.fails(&["pull", "registry.orca/app:1"]).contains("no manager has this image"));
    let rejected = format!("{}:2377 is not trusted", cluster.host(2).address());
    cluster.wait_for("the manager logs the rejected certificate", || manager.daemon_log().contains(&rejected));
    assert_eq!(impostor.requests(), Vec::<String>::new());

    // Restart the daemons, because without a quorum the test's cleanup would wait for timeouts.
    drop((hostile, impostor));
    cluster.start_daemon(2);
    cluster.start_daemon(3);
}

fn check_worker_image_needs_explicit_copy(cluster: &Cluster, dir: &Path, image: &str, id: &str) {
    let manager = cluster.host(1);
    let file = dir.join("stack.yml");
    std::fs::write(&file, format!("services:\n  a:\n    image: {image}\n")).unwrap();
    let file = file.to_str().unwrap();
    let target = format!("docker-daemon:{image}");

    for command in [
        create("built", image),
        vec!["service", "update", "--image", image, "bank"],
        vec!["stack", "deploy", "-c", file, "shop"],
        vec!["plan", "--stack", "shop", "-f", file],
    ] {
        let error = manager.fails(&command);
        assert!(error.contains(&format!("orca image copy node:NODE/{image} {target}")), "{error}");
    }

    // A name takes precedence over an ID prefix, so the worker returns another image for this ID.
    let short_id = &id["sha256:".len()..][..12];
    let decoy = "decoy:1";
    load(cluster.host(3), dir, decoy, "decoy");
    cluster.host(3).ok(&["tag", decoy, short_id]);

    let error = manager.fails(&["image", "copy", &format!("node:host3/{short_id}"), &target]);
    assert!(error.contains("returned a different image"), "{error}");
    manager.ok(&["image", "copy", &format!("node:host3/{id}"), &target]);
    assert_eq!(run(cluster, "built", image), "worker");
}

fn check_worker_cannot_publish_or_list_tags(cluster: &Cluster) {
    let manager = cluster.host(1);
    let other_manager = cluster.host(2);
    let worker = cluster.host(3);
    assert!(worker.fails(&["push", "registry.orca/app:1"]).contains("push from a manager"));

    let status =
        |from: &Host, method: &str, path: &str| peer_request(from, manager, path, &["-X", method])[..3].to_owned();
    assert_eq!(status(worker, "GET", ""), "200");
    let publish = format!("app/manifests/1?ns=registry.orca&digest={}", oci::Digest::sha256(b""));
    assert_eq!(status(worker, "PUT", &publish), "403");

    for (method, path, for_worker, for_manager) in [
        ("DELETE", "gone/manifests/1?ns=registry.orca&since=1", "403", "202"),
        ("GET", "built/manifests/1?ns=127.0.0.1:9", "403", "200"),
        ("GET", "_catalog?ns=registry.orca", "404", "200"),
        ("GET", "built/tags/list?ns=127.0.0.1:9", "404", "404"),
    ] {
        assert_eq!([status(worker, method, path), status(other_manager, method, path)], [for_worker, for_manager]);
    }
}

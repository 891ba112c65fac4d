//! Tests the API socket inside containers.

use std::os::unix::net::UnixStream;

use serde_json::json;

use super::http::{Api, Reply};
use crate::support::{Node, orca_binary};

/// Returns a client of the socket that the container sees at `/api.sock`.
fn api_in(node: &Node, container: &str) -> Api {
    let pid = node.ok(&["inspect", "-f", "{{.State.Pid}}", container]);
    Api(format!("/proc/{}/root/api.sock", pid.trim()).into())
}

#[test]
fn mounted_socket_outlives_the_daemon() {
    let mut node = Node::start().with_busybox();
    let host = Api::of(&node);
    let sources = [("docker", "/var/run/docker.sock"), ("own", host.0.to_str().unwrap())];
    for (name, source) in sources {
        let mount = format!("--mount=type=bind,src={source},dst=/api.sock,readonly");
        node.ok(&["create", "--name", name, "--network=none", "--stop-timeout=0", &mount, "busybox", "sleep", "1d"]);
        node.ok(&["cp", &format!("{name}:/etc/passwd"), "."]);
        node.ok(&["start", name]);
        api_in(&node, name).call("GET /containers/docker/json").json(200);
    }
    let clients = sources.map(|(name, _)| api_in(&node, name));

    node.kill_daemon();
    node.wait_for("the host's socket refuses clients", || UnixStream::connect(&host.0).is_err());
    let waiting = clients.map(|api| api.raw(b"GET /_ping HTTP/1.1\r\nHost: orca\r\n\r\n"));
    node.start_daemon();
    assert_eq!(waiting.map(|stream| Reply::read(stream).status), [200, 200]);

    node.ok(&["restart", "own"]);
    api_in(&node, "own").call_json("POST /volumes/create", &json!({"Name": "data"})).json(201);
}

#[test]
fn viewer_socket_is_read_only_for_every_user() {
    let node = Node::start().with_busybox();
    // The Compose loader does not know this daemon's socket path, so the agent has to restrict that mount.
    let own_socket = format!("{}:/api.sock", Api::of(&node).0.display());
    let service = json!({
        "image": "busybox", "command": "sleep 1d", "container_name": "viewer", "network_mode": "none", "user": "1234:1234",
        "stop_grace_period": "0s", "x-orca-api-role": "viewer",
        "volumes": [format!("{}:/orca:ro", orca_binary()), own_socket],
    });
    node.file("compose.yml", &json!({"name": "app", "services": {"viewer": service}}).to_string());
    node.ok(&["up", "-d"]);

    let orca = ["exec", "viewer", "/orca", "-H", "unix:///var/run/docker.sock"];
    assert_eq!(node.ok(&[&orca[..], &["ps", "--format", "{{.Names}}"]].concat()), "viewer\n");
    assert!(!node.orca(&[&orca[..], &["volume", "create", "data"]].concat()).status.success());
    node.ok(&["run", "-d", "--name=heir", "--network=none", "--volumes-from=viewer", "busybox", "sleep", "1d"]);
    for container in ["viewer", "heir"] {
        let error = api_in(&node, container).call_json("POST /volumes/create", &json!({"Name": "data"})).error(403);
        assert!(error.contains("viewer"), "{error}");
    }
    assert_eq!(node.ok(&["volume", "ls", "-q"]), "");
}

//! Tests of the rules that apply to every route, and of clients that misbehave.

use std::net::Shutdown;

use serde_json::json;

use super::http::{Api, Reply};
use crate::support::Node;

#[test]
fn versions_and_errors_have_dockers_format() {
    let node = Node::start();
    let api = Api::of(&node);
    for prefix in ["", "/v1.24", "/v1.54"] {
        assert_eq!(api.call(&format!("GET {prefix}/volumes")).headers["Api-Version"], "1.54");
        assert_eq!(api.call(&format!("GET {prefix}/containers/json")).json(200), json!([]));
    }
    assert!(api.call("GET /v1.23/info").error(400).contains("too old. Minimum supported API version is 1.24"));
    assert!(api.call("GET /v1.55/info").error(400).contains("too new. Maximum supported API version is 1.54"));
    assert_eq!(api.call("GET /nothing").error(404), "page not found");
    assert_eq!(api.call("GET /_ping/../volumes?a=b").headers["Location"], "/volumes?a=b");
    for request in ["POST /plugins/pull", "DELETE /containers/a/checkpoints/b"] {
        assert!(api.call(request).error(501).contains("not supported"));
    }

    let create = |media_type: &str, body: &[u8]| {
        api.send("POST /volumes/create", &[&format!("Content-Type: {media_type}")], body)
    };
    assert!(create("application/json", b"{").error(400).starts_with("invalid JSON"));
    assert!(create("application/json", &[b'['; 100_000]).error(400).starts_with("invalid JSON"));
    assert!(create("text/plain", b"{}").error(400).contains("Content-Type"));
    let huge = api.raw(b"POST /volumes/create HTTP/1.1\r\nContent-Length: 9000000000\r\n\r\n");
    assert!(Reply::read(huge).error(413).contains("exceeds"));
    assert_eq!(create("application/json; charset=utf-8", br#"{"name":"db","labels":null}"#).json(201)["Name"], "db");

    // `nc` and `socat` close their sending side before they read.
    let stream = api.raw(b"GET /volumes/db HTTP/1.0\r\n\r\n");
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(Reply::read(stream).json(200)["Name"], "db");
}

#[test]
fn newer_versions_add_to_responses() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    node.ok(&["create", "--name=box", "busybox", "true"]);
    node.ok(&["network", "create", "--subnet=10.77.0.0/24", "net"]);

    for (path, pointer, expected) in [
        ("containers/json?all=1", "/0/Health/Status", json!("none")),
        ("containers/box/stats?stream=0", "/os_type", json!("linux")),
        ("networks/net", "/Status/IPAM/Subnets/10.77.0.0~124/DynamicIPsAvailable", json!(253)),
        ("system/df", "/ImageUsage/ActiveCount", json!(1)),
        ("system/df?verbose=1", "/ContainerUsage/Items/0/Names/0", json!("/box")),
    ] {
        assert_eq!(api.call(&format!("GET /v1.52/{path}")).json(200).pointer(pointer), Some(&expected), "{path}");
        assert_eq!(api.call(&format!("GET /v1.51/{path}")).json(200).pointer(pointer), None, "{path}");
    }

    let mut events = api.send("GET /events?since=1", &["Accept: application/jsonl;q=0.5, application/json-seq"], b"");
    assert_eq!(events.headers["Content-Type"], "application/json-seq");
    assert!(events.chunk().unwrap().starts_with(b"\x1e{"));

    let other = "{%22os%22:%22linux%22,%22architecture%22:%22s390x%22}";
    node.ok(&["tag", "busybox", "copy"]);
    api.call(&format!("GET /images/copy/json?platform={other}")).error(404);
    assert_ne!(api.call(&format!("DELETE /images/copy?platforms={other}")).status, 200);
    api.call("GET /images/copy/json?platform=linux").json(200);
}

#[test]
fn prune_with_an_invalid_filter_deletes_nothing() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    node.ok(&["create", "busybox", "true"]);
    node.ok(&["volume", "create"]);
    node.ok(&["network", "create", "unused"]);

    let list =
        || ["container ls -aq", "volume ls -q", "network ls -q"].map(|line| node.ok(&Vec::from_iter(line.split(' '))));
    let before = list();
    for kind in ["containers", "volumes", "networks", "images", "build"] {
        for filter in ["{%22lable%22:[%22a%22]}", "{%22until%22:[%22soon%22]}", "{%22label%22:%22a%22}", "label=a"] {
            api.call(&format!("POST /{kind}/prune?filters={filter}")).error(400);
            let form = ["Content-Type: application/x-www-form-urlencoded"];
            api.send(&format!("POST /{kind}/prune"), &form, format!("filters={filter}").as_bytes()).error(400);
        }
    }
    assert_eq!(list(), before);
}

#[test]
fn vanishing_clients_leak_no_descriptors() {
    const ROUNDS: usize = 20;
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    node.ok(&["run", "-di", "--name=idle", "busybox", "sleep", "600"]);
    let open_files = || std::fs::read_dir(format!("/proc/{}/fd", node.daemon_pid())).unwrap().count();
    let before = open_files();

    for _ in 0..ROUNDS {
        let unfinished = [
            "",
            "GET /in",
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            "POST /containers/create HTTP/1.1\r\nContent-Length: 9\r\n\r\n{",
            "POST /images/load HTTP/1.1\r\nContent-Length: 9999\r\n\r\nx",
            "POST /build HTTP/1.1\r\nContent-Length: 9999\r\n\r\nx",
            "PUT /containers/idle/archive?path=/ HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n",
            "POST /grpc HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\nPRI",
        ];

        let _open = unfinished.map(|request| api.raw(request.as_bytes()));
        for request in [
            "GET /events",
            "GET /containers/idle/logs?follow=1&stdout=1",
            "GET /containers/idle/stats",
            "POST /containers/idle/wait",
            "POST /containers/idle/attach?stream=1&stdin=1&stdout=1",
        ] {
            assert_eq!(api.call(request).status, 200, "{request}");
        }
    }
    node.wait_for("the daemon closes the connections", || open_files() < before + ROUNDS / 2);
}

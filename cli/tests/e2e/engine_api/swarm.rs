//! Engine API tests: swarm.

use serde_json::{Value, json};

use super::http::Api;
use crate::support::Node;

const STACK: &str = "
services:
  web: {image: busybox, command: sleep 600, stop_grace_period: 0s, shm_size: 1m}
";

fn init(api: &Api) {
    api.call_json("POST /swarm/init", &json!({"AdvertiseAddr": "127.0.0.1"})).json(200);
}

/// Returns the request that updates the object at `path` from the version of `object`.
fn update(path: &str, object: &Value) -> String {
    format!("POST {path}/update?version={}", object["Version"]["Index"])
}

#[test]
fn swarm_routes_have_dockers_statuses() {
    let node = Node::start();
    let api = Api::of(&node);
    for path in ["swarm", "nodes", "services", "tasks", "secrets", "configs"] {
        assert!(api.call(&format!("GET /{path}")).error(503).contains("not a swarm manager"), "{path}");
    }

    init(&api);
    assert!(api.call_json("POST /swarm/init", &json!({})).error(503).contains("already part of a swarm"));
    assert_eq!(api.call("GET /services/web").error(404), "service web not found");
    for path in ["/secrets", "/configs"] {
        let create = format!("POST {path}/create");
        let key = format!("{path}/key");
        let spec = |data: &str| json!({"Name": "key", "Data": data});
        api.call_json(&create, &spec("YQ==")).json(201);
        api.call_json(&create, &spec("YQ==")).error(409);
        let shown = api.call(&format!("GET {key}")).json(200);
        assert_eq!(shown["Spec"]["Data"].is_null(), path == "/secrets");
        assert!(api.call_json(&update(&key, &shown), &spec("Yg==")).error(400).contains("only updates to Labels"));
        assert_eq!(api.call_json(&update(&key, &shown), &spec("YQ==")).status, 200);
        assert!(api.call_json(&update(&key, &shown), &spec("YQ==")).error(500).ends_with("update out of sequence"));
        assert_eq!(api.call(&format!("DELETE {key}")).status, 204);
    }

    api.call("POST /swarm/leave").error(503);
    assert_eq!(api.call("POST /swarm/leave?force=1").status, 200);
}

#[test]
fn bad_input_gets_the_same_error_as_in_the_cli_and_creates_nothing() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    init(&api);
    let compare = |command: &str, request: &str, body: &Value, expected: &str| {
        let message = api.call_json(request, body).error(400);
        assert!(message.contains(expected), "{command}: {message}");

        let output = node.orca(&Vec::from_iter(command.split(' ')));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{command}");
        assert!(error.contains(&message), "{command}: {error} lacks {message}");
    };

    for (flags, host, expected) in [
        ("-m 1m", json!({"Memory": 1_048_576}), "6 MiB"),
        ("--restart often", json!({"RestartPolicy": {"Name": "often"}}), "unknown policy"),
        ("--rm --restart always", json!({"AutoRemove": true, "RestartPolicy": {"Name": "always"}}), "removed on exit"),
        ("-v one:/a -v two:/a", json!({"Binds": ["one:/a", "two:/a"]}), "Duplicate mount point"),
    ] {
        let body = json!({"Image": "busybox", "Cmd": ["true"], "HostConfig": host});
        compare(&format!("create {flags} busybox true"), "POST /containers/create", &body, expected);
    }

    for (flags, mut body, expected) in [
        ("--limit-memory 512", json!({"TaskTemplate": {"Resources": {"Limits": {"MemoryBytes": 512}}}}), "6 MiB"),
        ("--update-max-failure-ratio 2", json!({"UpdateConfig": {"MaxFailureRatio": 2.0}}), "from 0 to 1"),
        ("--replicas 4294967295", json!({"Mode": {"Replicated": {"Replicas": u32::MAX}}}), "too many"),
    ] {
        body["TaskTemplate"]["ContainerSpec"] = json!({"Image": "busybox"});
        compare(&format!("service create -d {flags} busybox"), "POST /services/create", &body, expected);
    }

    let long = "x".repeat(65);
    let hostname = format!("--hostname {long}");
    for (flags, mut container, expected) in [
        ("-w relative", json!({"Dir": "relative"}), "absolute path"),
        ("--cap-add CAP_FLY", json!({"CapabilityAdd": ["CAP_FLY"]}), "unknown capability"),
        ("--stop-signal NOPE", json!({"StopSignal": "NOPE"}), "invalid signal"),
        ("--sysctl vm.swappiness=1", json!({"Sysctls": {"vm.swappiness": "1"}}), "not namespaced"),
        ("--ulimit nofile=9:1", json!({"Ulimits": [{"Name": "nofile", "Soft": 9, "Hard": 1}]}), "soft limit"),
        ("--oom-score-adj 2000", json!({"OomScoreAdj": 2000}), "-1000 to 1000"),
        (hostname.as_str(), json!({"Hostname": long}), "at most 64"),
    ] {
        container["Image"] = "busybox".into();
        let body = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": container}});
        compare(&format!("service create -d --name web {flags} busybox"), "POST /services/create", &body, expected);
    }

    assert_eq!(node.ok(&["ps", "-aq"]), "");
    assert_eq!(node.ok(&["volume", "ls", "-q"]), "");
    assert_eq!(node.ok(&["service", "ls", "-q"]), "");
}

#[test]
fn stack_of_the_cli_can_be_inspected_updated_and_removed() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    init(&api);
    node.ok(&["stack", "deploy", "-c", node.file("stack.yml", STACK).to_str().unwrap(), "shop"]);
    let current_tasks = || api.call("GET /tasks?filters=%7B%22_up-to-date%22:[%22true%22]%7D").json(200);
    let write_back = |force_update: u64| {
        node.wait_for("the update is based on the current version", || {
            let mut service = api.call("GET /services/shop_web?insertDefaults=1").json(200);
            service["Spec"]["TaskTemplate"]["ForceUpdate"] = force_update.into();
            api.call_json(&update("/services/shop_web", &service), &service["Spec"]).status == 200
        });
    };
    let task = current_tasks()[0].clone();
    assert!(task["NetworksAttachments"][0]["Addresses"][0].as_str().unwrap().ends_with("/24"), "{task}");
    for name in [task["ID"].as_str().unwrap(), "shop_web.1"] {
        assert_eq!(api.call(&format!("GET /containers/{name}/json")).status, 404, "{name}");
    }
    write_back(0);
    assert_eq!(current_tasks()[0]["ID"], task["ID"]);
    write_back(1);
    assert_ne!(current_tasks()[0]["ID"], task["ID"]);

    assert_eq!(api.call("DELETE /services/shop_web").status, 200);
    assert_eq!(api.call("GET /services").json(200), json!([]));
    assert_eq!(node.ok(&["service", "ls", "-q"]), "");
    node.wait_for("the service is gone", || !node.orca(&["service", "inspect", "shop_web"]).status.success());
    api.call("GET /networks/shop_default").json(200);
    node.ok(&["stack", "rm", "shop"]);
    node.wait_for("the network is gone", || api.call("GET /networks/shop_default").status == 404);
}

#[test]
fn local_image_is_pinned_and_kept_while_a_revision_needs_it() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    init(&api);
    let inspect = || api.call("GET /services/web").json(200);
    let image = || node.ok(&["service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "web"]);
    let spec = json!({
        "Name": "web",
        "Mode": {"Replicated": {"Replicas": 0}},
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Command": ["sleep", "600"], "StopGracePeriod": 0}},
    });

    api.call_json("POST /services/create", &spec).json(201);
    let pinned = image();
    assert!(pinned.starts_with("busybox:latest@sha256:"), "{pinned}");
    assert_eq!(inspect()["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"], "busybox");

    // Move the tag to another image.
    let id = node.ok(&["images", "-q", "busybox"]);
    node.ok(&["run", "--name", "next", "--network", "none", "busybox", "touch", "/next"]);
    node.ok(&["commit", "next", "busybox"]);
    node.ok(&["rm", "next"]);
    node.wait_for("the spec is accepted", || api.call_json(&update("/services/web", &inspect()), &spec).status == 200);
    assert_eq!(image(), pinned);

    node.ok(&["image", "prune", "-af"]);
    assert!(api.call(&format!("DELETE /images/{}", id.trim())).error(409).contains("service web needs the image"));
    node.ok(&["service", "scale", "web=1"]);

    node.ok(&["service", "rm", "web"]);
    node.wait_for("the image is released", || node.ok(&["image", "prune", "-af"]).contains(id.trim()));
}

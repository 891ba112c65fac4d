//! Engine API tests: images, networks, volumes and system information.

use std::net::Shutdown;

use serde_json::{Value, json};

use super::http::{Api, Reply};
use crate::registry::Registry;
use crate::support::Node;

/// Reads a progress stream, which must have one message per chunk.
fn messages(mut reply: Reply) -> Vec<Value> {
    assert_eq!(reply.status, 200);
    let chunks = std::iter::from_fn(|| reply.chunk()).inspect(|chunk| assert!(chunk.ends_with(b"\r\n")));
    chunks.map(|chunk| serde_json::from_slice(&chunk).unwrap()).collect()
}

fn filtered(request: &str, filters: &Value) -> String {
    let encoded: String = url::form_urlencoded::byte_serialize(filters.to_string().as_bytes()).collect();
    format!("{request}?filters={encoded}")
}

#[test]
fn images_are_pushed_described_and_pulled() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let registry = Registry::start(&node, "127.0.0.1:5000", "");
    let name = registry.name("team/box");
    api.call(&format!("POST /images/busybox/tag?repo={name}&tag=1")).json(201);
    let pushed = messages(api.call(&format!("POST /images/{name}/push?tag=1")));
    let digest = pushed.last().unwrap()["aux"]["Digest"].as_str().unwrap();

    let remote = api.call(&format!("GET /distribution/{name}:1/json")).json(200);
    assert_eq!(remote["Descriptor"]["digest"], digest);
    assert_eq!(remote["Platforms"][0]["os"], "linux");
    assert_eq!(api.call(&format!("GET /images/search?term={name}")).json(200)[0]["name"], name);

    assert_eq!(api.call(&format!("DELETE /images/{name}:1")).json(200)[0], json!({"Untagged": format!("{name}:1")}));
    assert!(api.call(&format!("POST /images/create?fromImage={name}&tag=2")).error(404).contains("manifest"));
    let pulled =
        messages(api.send(&format!("POST /images/create?fromImage={name}&tag=1"), &["X-Registry-Auth: !"], b""));
    assert_eq!(pulled.last().unwrap()["status"], format!("Status: Downloaded newer image for {name}:1"));
    let listed = api.call(&filtered("GET /images/json", &json!({"reference": [name]}))).json(200);
    assert_eq!(listed[0]["RepoTags"], json!([format!("{name}:1")]));

    // A layer in the registry serves as the archive of an import by URL.
    let base = format!("http://{}/v2/team/box", registry.address);
    let accept = format!("Accept: {}", remote["Descriptor"]["mediaType"].as_str().unwrap());
    let manifest: Value =
        serde_json::from_str(&node.in_host(&["curl", "-sH", &accept, &format!("{base}/manifests/1")])).unwrap();
    let url = format!("{base}/blobs/{}", manifest["layers"][0]["digest"].as_str().unwrap());
    messages(api.call(&format!("POST /images/create?fromSrc={url}&repo=copy&changes=CMD+echo+hi")));
    assert_eq!(node.ok(&["run", "--rm", "copy"]), "hi\n");
}

#[test]
fn saved_image_loads_and_truncated_upload_is_discarded() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    api.call("GET /images/missing/get").error(404);
    let archive = api.call("GET /images/get?names=busybox").bytes();
    api.call("DELETE /images/busybox").json(200);
    assert_eq!(
        messages(api.send("POST /images/load", &[], &archive)),
        [json!({"stream": "Loaded image: busybox:latest\n"})]
    );
    assert!(messages(api.send("POST /images/load", &[], b"garbage"))[0]["errorDetail"]["message"].is_string());

    // The part that arrives is a valid archive.
    let length = archive.len() + 512;
    let head = format!("POST /images/create?fromSrc=-&repo=cut HTTP/1.1\r\nContent-Length: {length}\r\n\r\n");
    let stream = api.raw(&[head.as_bytes(), &archive].concat());
    stream.shutdown(Shutdown::Write).unwrap();
    assert!(Reply::read(stream).status >= 400);
    assert!(api.call("GET /images/cut/json").error(404).starts_with("No such image"));
}

#[test]
fn prune_deletes_only_what_valid_filters_select() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    for (kind, deleted) in [("networks", "NetworksDeleted"), ("volumes", "VolumesDeleted")] {
        for name in ["one", "two"] {
            api.call_json(&format!("POST /{kind}/create"), &json!({"Name": name, "Labels": {name: ""}})).json(201);
        }
        let prune = |filters| api.call(&filtered(&format!("POST /v1.41/{kind}/prune"), &filters));
        for invalid in [json!({"name": ["one"]}), json!({"label": "one"}), json!({"until": ["soon"]}), json!([1])] {
            prune(invalid).error(400);
        }
        assert_eq!(prune(json!({"label": {"one": true}})).json(200)[deleted], json!(["one"]));
        api.call(&format!("GET /{kind}/one")).error(404);
        api.call(&format!("GET /{kind}/two")).json(200);
    }
    assert_eq!(api.call("POST /volumes/prune").json(200)["VolumesDeleted"], json!([]), "named volumes are kept");

    let prune = |filters| api.call(&filtered("POST /images/prune", &filters));
    prune(json!({"dangling": ["false"], "reference": ["other"]})).error(400);
    prune(json!({"dangling": ["true", "false"]})).error(400);
    prune(json!({"dangling": ["false"], "label": ["other"]})).json(200);
    assert_eq!(prune(json!({"dangling": ["false"]})).json(200)["ImagesDeleted"][0]["Untagged"], "busybox:latest");
}

#[test]
fn networks_and_volumes_in_use_have_docker_status_codes() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let create = |body| api.call_json("POST /networks/create", &body);
    create(json!({"Name": "my net", "IPAM": {"Config": [{"Subnet": "10.77.0.0/24", "Gateway": ""}]}})).json(201);
    create(json!({"Name": "my net"})).error(409);
    create(json!({"Name": "wide", "Driver": "overlay"})).error(503);
    api.call("DELETE /networks/bridge").error(403);

    let id = node.ok(&["run", "-d", "--init", "--name", "box", "-v", "data:/data", "busybox", "sleep", "600"]);
    // The network has no IPv6, so that address is ignored.
    let addresses = json!({"IPv4Address": "10.77.0.9", "IPv6Address": "fd00::9"});
    let endpoint = json!({"Container": "box", "EndpointConfig": {"IPAMConfig": addresses}});
    api.call_json("POST /networks/my%20net/connect", &endpoint).json(200);
    assert_eq!(api.call("GET /networks/my%20net").json(200)["Containers"][id.trim()]["IPv4Address"], "10.77.0.9/24");
    assert!(api.call("DELETE /networks/my%20net").error(403).contains("has active endpoints"));
    api.call_json("POST /networks/my%20net/disconnect", &endpoint).json(200);
    api.call("DELETE /networks/my%20net").json(204);

    assert!(api.call("DELETE /volumes/data?force=1").error(409).contains("volume is in use"));
    let usage = api.call("GET /system/df?type=volume").json(200);
    assert_eq!((&usage["Volumes"][0]["UsageData"]["RefCount"], &usage["Images"]), (&json!(1), &Value::Null));
}

#[test]
fn ping_info_and_networks_follow_the_swarm_state() {
    let node = Node::start();
    let api = Api::of(&node);
    assert_eq!(api.call("HEAD /_ping").headers["Swarm"], "inactive");
    assert_eq!(api.call("GET /_ping").bytes(), b"OK");
    assert_eq!(api.call("GET /version").json(200)["MinAPIVersion"], "1.24");

    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    assert_eq!(api.call("HEAD /_ping").headers["Swarm"], "active/manager");
    assert_eq!(api.call("GET /info").json(200)["Swarm"]["ControlAvailable"], true);
    api.call_json("POST /networks/create", &json!({"Name": "wide", "Driver": "overlay"})).json(201);
    assert_eq!(api.call(&filtered("GET /networks", &json!({"scope": ["swarm"]}))).json(200)[0]["Name"], "wide");
    api.call("GET /networks/wide?scope=local").error(404);
    api.call("DELETE /networks/wide").json(204);
    api.call("GET /networks/wide").error(404);
}

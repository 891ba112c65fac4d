//! Sends hostile names, parameters and JSON values to every route of a real daemon.

use serde_json::{Value, json};

use super::http::{Api, Reply};
use crate::support::Node;

const PARAMETERS: &str = "all changes condition container detachKeys filters h limit name names path platform ps_args \
    repo rollback signal since t tag tail type until version w";
const TEXTS: [&str; 8] = [
    "-1",
    "9223372036854775807",
    "18446744073709551615",
    "1e999",
    "%00",
    "%C3%A9%FF:%C3%A9",
    "..%2F..",
    "{%22until%22:[%221.%C3%A9%22]}",
];

/// Checks that a failure has Docker's error format. A successful response may be an endless stream.
fn check(request: &str, reply: Reply) {
    let status = reply.status;
    if status >= 400 && !request.starts_with("HEAD") {
        assert!(!reply.error(status).is_empty(), "{request}");
    }
}

#[test]
fn hostile_parameters_get_a_response() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    // These would contact a registry, or remove the objects that the other requests need.
    let skipped = ["/push", "/distribution", "/auth", "/search", "/prune", "/rename", "POST /swarm/"];
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    node.ok(&["create", "--name=busybox", "--network=none", "busybox", "true"]);

    let is_slow = |route: &str| ["/start", "/restart", "/export", "/get", "/df"].iter().any(|end| route.ends_with(end));
    let routes = docker_api::routes::all();
    for route in routes.names().filter(|route| !skipped.iter().any(|part| route.contains(part))) {
        let target =
            route.replace("{name}", if route.starts_with("DELETE") || is_slow(route) { "none" } else { "busybox" });
        let mut requests = Vec::from(TEXTS.map(|text| route.replace("{name}", text)));
        for (index, key) in PARAMETERS.split(' ').enumerate() {
            // Use a third of the combinations, and a different third for each route.
            let texts = TEXTS.iter().skip((index + route.len()) % 3).step_by(3);
            requests.extend(texts.map(|text| format!("{target}?{key}={text}&stdout=1")));
        }

        for request in requests {
            println!("{request}");
            check(&request, api.call(&request));
        }
    }
    assert!(!node.daemon_log().contains("panicked"));
}

/// Returns the JSON pointer of every value in `value`.
fn pointers(value: &Value, path: &str) -> Vec<String> {
    let children: Vec<(String, &Value)> = match value {
        Value::Object(map) => map.iter().map(|(key, child)| (key.replace('/', "~1"), child)).collect(),
        Value::Array(items) => items.iter().enumerate().map(|(index, child)| (index.to_string(), child)).collect(),
        _ => Vec::new(),
    };
    children
        .into_iter()
        .flat_map(|(key, child)| pointers(child, &format!("{path}/{key}")))
        .chain([path.into()])
        .collect()
}

fn replacements(value: &Value) -> Vec<Value> {
    match value {
        Value::Number(_) => vec![json!(i64::MIN), json!(-1), json!(i64::MAX), json!(u64::MAX)],
        Value::String(_) => vec![json!(""), json!("é\0:é/,=é"), json!("0-65536/0")],
        Value::Bool(value) => vec![json!(!value)],
        _ => vec![json!([null]), json!(["é:"]), json!({"": null})],
    }
}

#[test]
fn hostile_json_values_get_a_response() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let run = |line: &str| node.ok(&Vec::from_iter(line.split(' ')));
    run("swarm init --advertise-addr 127.0.0.1");
    let flags = "-p 81:80 -e A=1 --health-cmd=true --health-interval=9s --ulimit=nofile=9 --mount=type=tmpfs,dst=/t,tmpfs-size=9m";
    run(&format!("create --name=ab -v data:/v --add-host=a:10.0.0.1 --stop-timeout=1 {flags} busybox true"));
    run(&format!(
        "service create -d --name=ab --replicas=0 --limit-memory=9m --constraint=node.id==x {flags} busybox true"
    ));
    run("network create --subnet=10.9.0.0/24 --ip-range=10.9.0.0/25 ab");

    let inspect = |path: &str| api.call(&format!("GET {path}")).json(200);
    let mut container = inspect("/containers/ab/json")["Config"].take();
    container["HostConfig"] = inspect("/containers/ab/json")["HostConfig"].take();
    let service = inspect("/services/ab?insertDefaults=1")["Spec"].take();
    let secret = json!({"Data": "YQ==", "Labels": {}, "Templating": {"Name": "golang"}});
    let samples =
        [("containers", container), ("services", service), ("networks", inspect("/networks/ab")), ("secrets", secret)];
    run("network rm ab");
    run("service rm ab");
    for (kind, mut sample) in samples {
        sample["Name"] = json!("fuzzed");
        let mut created = 0;
        for pointer in pointers(&sample, "") {
            for replacement in replacements(sample.pointer(&pointer).unwrap()) {
                println!("{kind}: {pointer} = {replacement}");
                let mut body = sample.clone();
                *body.pointer_mut(&pointer).unwrap() = replacement;
                let reply = api.call_json(&format!("POST /{kind}/create"), &body);
                if reply.status != 201 {
                    check(kind, reply);
                    continue;
                }

                let reply = reply.json(201);
                let id = reply["Id"].as_str().or(reply["ID"].as_str()).unwrap();
                inspect(&format!("/{kind}/{id}{}", if kind == "containers" { "/json" } else { "" }));
                assert!(api.call(&format!("DELETE /{kind}/{id}")).status < 300);
                created += 1;
            }
        }
        assert!(created > 0, "the sample for {kind} is invalid");
    }
    assert!(!node.daemon_log().contains("panicked"));
}

#[test]
fn cli_shows_and_changes_a_service_with_extreme_values() {
    let node = Node::start().with_busybox();
    let run = |line: &str| node.ok(&Vec::from_iter(line.split(' ')));
    run("swarm init --advertise-addr 127.0.0.1");

    let long = "a".repeat(70_000);
    let service = json!({
        "Name": "web",
        "UpdateConfig": {"Parallelism": u32::MAX, "Delay": i64::MAX, "Monitor": i64::MAX},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox", "Args": [long], "StopGracePeriod": i64::MAX},
            "Placement": {"Constraints": [format!("node.labels.a=={long}")]},
            "Resources": {"Reservations": {"NanoCPUs": i64::MAX, "MemoryBytes": i64::MAX}},
            "ForceUpdate": u64::MAX,
        },
    });
    Api::of(&node).call_json("POST /services/create", &service).json(201);
    run(&format!("create --network=none busybox {long}"));

    assert!(run("ps -a --no-trunc").contains(&long));
    assert!(run("service inspect --pretty web").contains(&long));
    for command in ["service ls", "service ps --no-trunc web", "why web", "service update -d --force web"] {
        run(command);
    }
    run("service rm web");
}

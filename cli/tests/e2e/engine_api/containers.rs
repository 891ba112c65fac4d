//! Engine API tests: containers, and projects that both Docker Compose and `orca up` manage.

use serde_json::{Value, json};

use super::http::Api;
use crate::schedules::RARELY;
use crate::support::Node;

fn create(api: &Api, name: &str, mut body: Value) -> String {
    body["Image"] = "busybox".into();
    body["Cmd"] = json!(["sleep", "100000"]);
    body["StopSignal"] = "SIGKILL".into();
    api.call_json(&format!("POST /containers/create?name={name}"), &body).json(201)["Id"].as_str().unwrap().to_owned()
}

fn names(api: &Api, query: &str) -> Vec<Value> {
    let list = api.call(&format!("GET /containers/json?{query}")).json(200);
    list.as_array().unwrap().iter().map(|entry| entry["Names"][0].clone()).collect()
}

fn filter(key: &str, value: &str) -> String {
    format!("filters=%7B%22{key}%22:%5B%22{value}%22%5D%7D")
}

#[test]
fn lifecycle_has_docker_status_codes() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let id = create(&api, "web", json!({"HostConfig": {"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}}}));
    let again = |image: &str| api.call_json("POST /containers/create?name=web", &json!({"Image": image, "Cmd": "x"}));
    assert!(again("busybox").error(409).contains(&id));
    assert!(again("missing").error(404).starts_with("No such image: missing"));

    let steps = [("stop", 304), ("kill", 409), ("start", 204), ("start", 304), ("pause", 204), ("start", 409)];
    for (action, status) in steps.into_iter().chain([("unpause", 204), ("restart?t=0", 204), ("stop?t=x", 400)]) {
        assert_eq!(api.call(&format!("POST /containers/web/{action}")).status, status, "{action}");
    }

    let entry = &api.call("GET /containers/json").json(200)[0];
    assert_eq!(entry["Ports"][0], json!({"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp"}));
    assert!(entry["NetworkSettings"]["Networks"]["bridge"]["IPAddress"].as_str().unwrap().contains('.'));
    assert!(api.call("DELETE /containers/web").error(409).contains("stop the container before"));

    api.call("DELETE /containers/web?force=True").json(204);
    assert_eq!(api.call("GET /containers/web/json").error(404), "No such container: web");
}

#[test]
fn list_and_prune_apply_their_filters() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let old = create(&api, "old", json!({"Labels": {"session": "1"}}));
    create(&api, "new", json!({"Labels": {"session": "2"}}));
    assert_eq!(names(&api, "limit=-1").len(), 0);
    assert_eq!(names(&api, "limit=1"), ["/new"]);
    assert_eq!(names(&api, &format!("all=1&{}", filter("label", "session=1"))), ["/old"]);

    let prune = |key, value| api.call(&format!("POST /containers/prune?{}", filter(key, value)));
    prune("name", "old").error(400);
    prune("until", "soon").error(400);
    assert_eq!(prune("label", "session=1").json(200)["ContainersDeleted"], json!([old]));
    assert_eq!(names(&api, "all=1"), ["/new"]);
}

#[test]
fn files_are_copied_and_committed_before_the_start() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    node.ok(&["run", "--name", "source", "busybox", "sh", "-c", "echo hello > /note"]);
    create(&api, "target", json!({"User": "5:6"}));
    assert_eq!(api.call("HEAD /containers/target/archive?path=/note").status, 404);

    let archive = api.call("GET /containers/source/archive?path=/note");
    let stat = archive.headers["X-Docker-Container-Path-Stat"].clone();
    assert_eq!(api.call("HEAD /containers/source/archive?path=/note").headers["X-Docker-Container-Path-Stat"], stat);
    api.send("PUT /containers/target/archive?path=/&copyUIDGID=1", &[], &archive.bytes()).json(200);
    let changes = api.call("GET /containers/target/changes").json(200);
    assert!(changes.as_array().unwrap().contains(&json!({"Path": "/note", "Kind": 1})), "{changes}");

    let config = json!({"Cmd": ["sh", "-c", "cat $FILE; stat -c %u:%g $FILE"]});
    api.call_json("POST /commit?container=target&repo=copy&tag=1&changes=ENV+FILE%3D/note", &config).json(201);
    assert_eq!(node.ok(&["run", "--rm", "copy:1"]).trim(), "hello\n5:6");
}

#[test]
fn each_tool_replaces_and_removes_the_replicas_of_the_other() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let service = "{image: busybox, command: sleep 100000, stop_signal: SIGKILL, volumes: [/data], ports: ['8080:80']}";
    let file = node.file("compose.yaml", &format!("name: app\nservices:\n  db: {service}\n"));
    let compose = |args: &[&str]| node.ok(&[&["compose", "-f", file.to_str().unwrap()], args].concat());
    let docker_compose_up = || {
        let labels = [("project", "app"), ("service", "db"), ("config-hash", "0"), ("container-number", "1")];
        let labels: Value =
            labels.into_iter().map(|(key, value)| (format!("com.docker.compose.{key}"), value)).collect();
        let host = json!({"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}});
        create(&api, "app-db-1", json!({"Labels": labels, "Volumes": {"/data": {}}, "HostConfig": host}));
        api.call("POST /containers/app-db-1/start").json(204);
    };
    docker_compose_up();
    compose(&["exec", "-T", "--index", "1", "db", "touch", "/data/kept"]);

    // This `up` ends after it has stopped the container, because the subnet is taken.
    node.ok(&["network", "create", "--subnet", "10.66.0.0/24", "other"]);
    let broken = node.file("broken.yaml", "networks: {default: {ipam: {config: [{subnet: 10.66.0.0/24}]}}}");
    node.fails(1, &["compose", "-f", file.to_str().unwrap(), "-f", broken.to_str().unwrap(), "up", "-d"]);
    assert_eq!(names(&api, "all=1"), ["/app-db-1"]);

    compose(&["up", "-d"]);
    assert_eq!(names(&api, "all=1"), ["/app-db-1"]);
    assert_eq!(node.ok(&["exec", "app-db-1", "ls", "/data"]).trim(), "kept");

    api.call("POST /containers/app-db-1/stop").json(204);
    api.call("DELETE /containers/app-db-1").json(204);
    docker_compose_up();
    compose(&["stop"]);
    assert_eq!(names(&api, "").len(), 0);
    compose(&["down"]);
    assert_eq!(names(&api, "all=1").len(), 0);
}

#[test]
fn starting_a_run_of_a_scheduled_job_only_resumes_its_schedule() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let job = format!("{{image: busybox, command: echo ran, deploy: {{x-orca-schedule: '{RARELY}'}}}}");
    let file = node.file("compose.yaml", &format!("name: app\nservices:\n  job: {job}\n"));
    node.ok(&["up", "-d", "-f", file.to_str().unwrap()]);
    node.ok(&["service", "run", "app-job"]);

    let paused = || node.ok(&["service", "inspect", "--format", "{{.Schedule.Paused}}", "app-job"]);
    node.ok(&["compose", "-p", "app", "stop"]);
    assert_eq!(paused(), "true\n");

    assert_eq!(api.call("POST /containers/app-job-1-run1/start").status, 304);
    assert_eq!(api.call("POST /containers/app-job-1-run1/restart").status, 204);
    assert_eq!(paused(), "false\n");
    assert_eq!(node.ok(&["logs", "app-job-1-run1"]), "ran\n");
}

#[test]
fn copy_of_an_inspected_container_keeps_only_a_chosen_mac_address() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let run = |name: &str, endpoint: &Value| {
        create(&api, name, json!({"NetworkingConfig": {"EndpointsConfig": {"bridge": endpoint}}}));
        api.call(&format!("POST /containers/{name}/start")).json(204);
        api.call(&format!("GET /containers/{name}/json")).json(200)["NetworkSettings"]["Networks"]["bridge"].take()
    };
    let mut original = run("original", &json!({}));
    assert_ne!(run("copy", &original)["MacAddress"], original["MacAddress"]);
    original["MacAddress"] = "02:00:00:00:00:01".into();
    assert_eq!(run("chosen", &original)["MacAddress"], original["MacAddress"]);
}

#[test]
fn stopped_container_can_be_reconnected_to_its_own_network() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let change = |action: &str, network: &str, container: &str| {
        api.call_json(&format!("POST /networks/{network}/{action}"), &json!({"Container": container}))
    };

    for network in ["bridge", "host", "none"] {
        let id = create(&api, &format!("on-{network}"), json!({"HostConfig": {"NetworkMode": network}}));
        for action in ["connect", "disconnect", "connect"] {
            assert_eq!(change(action, network, &id).status, 200, "{action} {network}");
        }
        api.call(&format!("POST /containers/{id}/start")).json(204);
    }

    assert!(change("connect", "bridge", "on-bridge").error(403).contains("already exists in network bridge"));
    change("connect", "host", "on-bridge").error(400);
    change("disconnect", "none", "on-bridge").error(403);
    change("disconnect", "host", "on-host").error(400);
    change("disconnect", "none", "on-none").json(200);
    change("connect", "bridge", "on-none").json(200);
}

//! Engine API tests for attach, exec, wait, logs, stats and events.

use std::io::{BufRead, Read, Write};
use std::net::Shutdown;

use serde_json::{Value, json};

use super::http::{Api, Reply};
use crate::cluster::{start, with_busybox};
use crate::support::Node;

const UPGRADE: &[&str] = &["Connection: Upgrade", "Upgrade: tcp"];

/// Creates the container `box`, which runs `script`.
fn create(node: &Node, flags: &[&str], script: &str) {
    node.ok(&[&["create", "--name", "box", "--network", "none"], flags, &["busybox", "sh", "-c", script]].concat());
}

fn create_exec(api: &Api, container: &str, config: Value) -> String {
    api.call_json(&format!("POST /containers/{container}/exec"), &config).json(201)["Id"].as_str().unwrap().into()
}

fn frames(reply: Reply) -> Vec<(u8, String)> {
    let bytes = reply.bytes();
    let mut frames = Vec::new();
    let mut rest = bytes.as_slice();
    while let Some((&[channel, _, _, _, a, b, c, d], tail)) = rest.split_first_chunk::<8>() {
        let payload;
        (payload, rest) = tail.split_at(u32::from_be_bytes([a, b, c, d]) as usize);
        frames.push((channel, String::from_utf8(payload.to_vec()).unwrap()));
    }
    frames
}

/// Returns standard output and standard error.
fn output(reply: Reply) -> [String; 2] {
    let frames = frames(reply);
    [1, 2].map(|channel| frames.iter().filter(|frame| frame.0 == channel).map(|frame| frame.1.as_str()).collect())
}

fn send_and_close(reply: &mut Reply, input: &[u8]) {
    reply.stream.get_mut().write_all(input).unwrap();
    reply.stream.get_ref().shutdown(Shutdown::Write).unwrap();
}

fn next_json(reply: &mut Reply) -> Value {
    serde_json::from_slice(&reply.chunk().unwrap()).unwrap()
}

#[test]
fn attach_and_wait_before_start_miss_nothing_of_an_auto_removed_container() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    for (headers, status) in [(UPGRADE, 101), (&[][..], 200)] {
        create(&node, &["--rm", "-i"], "cat; echo err >&2; exit 3");
        assert_eq!(api.call("POST /containers/box/wait").json(200), json!({"StatusCode": 0}));
        let mut attached = api.send("POST /containers/box/attach?stream=1&stdin=1&stdout=1&stderr=1", headers, b"");
        assert_eq!(attached.status, status);
        send_and_close(&mut attached, b"in\x10\x11");
        let waits = ["next-exit", "removed"].map(|it| api.call(&format!("POST /containers/box/wait?condition={it}")));
        node.ok(&["start", "box"]);
        assert_eq!(output(attached), ["in\x10\x11", "err\n"]);
        assert!(waits.into_iter().all(|wait| wait.json(200)["StatusCode"] == 3));
        api.call("POST /containers/box/wait").error(404);
    }
    create(&node, &["--rm", "--entrypoint=missing"], "");
    let waits = ["next-exit", "removed"].map(|it| api.call(&format!("POST /containers/box/wait?condition={it}")));
    node.fails(1, &["start", "box"]);
    assert!(waits.into_iter().all(|wait| wait.json(200) == json!({"StatusCode": 127})));

    create(&node, &[], "true");
    let attached = api.send("POST /containers/box/attach?stream=1&stdout=1", UPGRADE, b"");
    node.ok(&["rm", "box"]);
    assert!(attached.bytes().is_empty(), "the removal ends the stream");
}

#[test]
fn terminal_is_resized_and_survives_detaching() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    create(&node, &["-it"], "read line; stty size");
    api.call("POST /containers/box/resize?h=11&w=22").error(409);
    node.ok(&["start", "box"]);
    api.call("POST /containers/box/resize?h=11&w=22").json(200);

    let mut first = api.send("POST /containers/box/attach?stream=1&stdin=1&stdout=1&detachKeys=ctrl-x", UPGRADE, b"");
    first.stream.get_mut().write_all(b"\x18").unwrap();
    assert!(first.bytes().is_empty());
    let mut second = api.send("POST /containers/box/attach?stream=1&stdin=1&stdout=1", UPGRADE, b"");
    second.stream.get_mut().write_all(b"\n").unwrap();
    assert!(second.stream.lines().any(|line| line.unwrap() == "11 22"));
}

#[test]
fn websocket_carries_input_and_output() {
    let node = Node::start().with_busybox();
    create(&node, &["-i"], "head -n 1");
    // The key and its response are the example of RFC 6455.
    let headers = ["Upgrade: websocket", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="];
    let mut reply = Api::of(&node).send("GET /containers/box/attach/ws?stream=1&stdin=1&stdout=1", &headers, b"");
    assert_eq!(reply.headers["Sec-Websocket-Accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    reply.stream.get_mut().write_all(b"\x81\x83\0\0\0\0hi\n").unwrap();
    node.ok(&["start", "box"]);
    let mut received = [0; 6];
    reply.stream.read_exact(&mut received).unwrap();
    assert_eq!(&received, b"\x82\x03hi\n\x88", "a binary message and a close frame");
}

#[test]
fn exec_keeps_its_id_and_exit_code() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    create(&node, &[], "sleep 1000");
    api.call_json("POST /containers/box/exec", &json!({"Cmd": ["true"]})).error(409);
    node.ok(&["start", "box"]);
    let mut events = api.call("GET /events");
    let start = |id: &str| api.call_json(&format!("POST /exec/{id}/start"), &json!({}));
    let exit_code = |id: &str| api.call(&format!("GET /exec/{id}/json")).json(200)["ExitCode"].clone();
    let config = json!({"Cmd": ["sh", "-c", "cat; echo x >&2; exit 7"], "AttachStdin": true, "AttachStdout": true});
    let id = create_exec(&api, "box", config.clone());
    assert_eq!(api.call("GET /containers/box/json").json(200)["ExecIDs"], json!([id]));
    let mut session = start(&id);
    assert!(output(start(&id))[0].contains("is already running"));
    assert_eq!(exit_code(&id), Value::Null);
    send_and_close(&mut session, b"in");
    assert_eq!(output(session), ["in", ""]);
    assert_eq!(exit_code(&id), 7);
    assert!(output(start(&id))[0].contains("has already run"));
    api.call_json(&format!("POST /exec/{id}/start"), &json!({"Detach": true})).error(409);
    for action in ["exec_create: sh -c", "exec_start: sh -c", "exec_die"] {
        let event = next_json(&mut events);
        assert!(event["status"].as_str().unwrap().starts_with(action), "{event}");
        assert_eq!(event["Actor"]["Attributes"]["execID"], id);
    }

    let echo = json!({"Cmd": ["sh", "-c", "echo $A"], "Env": ["A=1", "A"], "AttachStdout": true});
    assert_eq!(output(start(&create_exec(&api, "box", echo))), ["1\n", ""]);
    assert_eq!(node.ok(&["exec", "-e", "A=1", "-e", "A", "box", "sh", "-c", "echo $A"]), "1\n");

    let abandoned = create_exec(&api, "box", config);
    drop(start(&abandoned));
    node.wait_for("the exec without a client has exited", || exit_code(&abandoned) == 7);
    let missing = create_exec(&api, "box", json!({"Cmd": ["missing"], "AttachStdout": true}));
    assert!(output(start(&missing))[0].contains("not found"));
    assert_eq!(exit_code(&missing), 126);
    let terminal = create_exec(
        &api,
        "box",
        json!({"Cmd": ["sh", "-c", "until stty size | grep '11 22'; do sleep 0.1; done"], "Tty": true}),
    );
    let session = start(&terminal);
    api.call(&format!("POST /exec/{terminal}/resize?h=11&w=22")).json(200);
    session.bytes();
    assert_eq!(exit_code(&terminal), 0);
}

#[test]
fn logs_and_events_are_replayed() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    create(&node, &[], r"printf 'one\r\ntwo'");
    node.ok(&["start", "-a", "box"]);
    assert_eq!(frames(api.call("GET /containers/box/logs?stdout=1")), [(1, "one\r\n".into()), (1, "two".into())]);
    assert_eq!(output(api.call("POST /containers/box/attach?logs=1&stdout=1")), ["one\r\ntwo", ""]);
    api.call("GET /containers/box/logs").error(400);

    let request = "GET /events?since=1&filters=%7B%22event%22:[%22die%22,%22destroy%22]%7D";
    let mut events = api.call(request);
    let died = next_json(&mut events);
    node.ok(&["rm", "-f", "box"]);
    assert_eq!((&died["from"], &next_json(&mut events)["Action"]), (&json!("busybox"), &json!("destroy")));
    let until = model::time_spec::format_unix(model::Timestamp(died["timeNano"].as_i64().unwrap()));
    assert_eq!(api.call(&format!("{request}&until={until}")).json(200), died);
}

#[test]
fn streams_reach_a_task_on_another_node() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let manager = cluster.host(1);
    let api = Api(manager.socket().trim_start_matches("unix://").into());
    let mut events = api.call("GET /events?filters=%7B%22type%22:[%22service%22]%7D");
    let script = "echo ready; until [ -e /go ]; do sleep 0.1; done; echo done; sleep 1000";
    let create = ["service", "create", "-d", "--name=web", "--constraint=node.role==worker", "--stop-grace-period=0s"];
    manager.ok(&[&create[..], &["busybox", "sh", "-c", script]].concat());
    assert_eq!(next_json(&mut events)["scope"], "swarm");
    assert!(api.call("GET /services/web/logs?stdout=1&follow=1").chunk().unwrap().ends_with(b"ready\n"));

    let task = api.call("GET /tasks").json(200)[0].clone();
    let text = |pointer: &str| task.pointer(pointer).unwrap().as_str().unwrap();
    let details = [("node", "/NodeID"), ("service", "/ServiceID"), ("task", "/ID")];
    let details = details.map(|(kind, pointer)| format!("com.docker.swarm.{kind}.id={}", text(pointer))).join(",");
    let logs = api.call(&format!("GET /tasks/{}/logs?stdout=1&details=1", text("/ID")));
    assert_eq!(frames(logs), [(1, format!("{details} ready\n"))]);

    let container = text("/Status/ContainerStatus/ContainerID");
    assert_eq!(output(api.call(&format!("GET /containers/{container}/logs?stdout=1")))[0], "ready\n");
    let stats = api.call(&format!("GET /containers/{container}/stats?stream=0")).json(200);
    assert!(stats["precpu_stats"]["system_cpu_usage"].is_u64(), "{stats}");
    assert!(stats["memory_stats"]["limit"].is_u64(), "{stats}");
    let attached = api.send(&format!("POST /containers/{container}/attach?stream=1&stdout=1"), UPGRADE, b"");
    let exec = create_exec(&api, container, json!({"Cmd": ["touch", "/go"]}));
    api.call_json(&format!("POST /exec/{exec}/start"), &json!({"Detach": true})).json(200);
    assert!(attached.stream.lines().next().unwrap().unwrap().ends_with("done"));
}

#[test]
fn distant_times_and_unknown_event_filters_are_accepted() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    node.ok(&["run", "--name", "box", "busybox", "echo", "hi"]);
    let logs = |range: &str| api.call(&format!("GET /containers/box/logs?stdout=1&{range}"));
    for range in ["since=-62135596800.000000000&until=-62135596800", "since=-62135596801&until=253370764800"] {
        assert_eq!(output(logs(range)), ["hi\n", ""], "{range}");
    }

    assert_eq!(output(logs("since=253370764800")), ["", ""]);
    logs("since=1.x").error(400);
    let filters = "%7B%22event%22:[%22die%22],%22status%22:[%22start%22]%7D";
    let event = api.call(&format!("GET /events?since=1&until=253370764800&filters={filters}")).chunk().unwrap();
    assert!(String::from_utf8_lossy(&event).contains(r#""Action":"die""#));
}

#[test]
fn followed_log_ends_although_the_container_restarts() {
    let node = Node::start().with_busybox();
    let script = "until [ -e /go/exit ]; do sleep 0.1; done; rm /go/exit; echo bye";
    let bind = format!("--volume={}:/go", node.files().display());
    node.ok(&["run", "-d", "--name=app", "--restart=always", "--stop-timeout=0", &bind, "busybox", "sh", "-c", script]);
    let logs = Api::of(&node).call("GET /containers/app/logs?stdout=1&follow=1");
    node.file("exit", "");
    assert_eq!(output(logs)[0], "bye\n");
}

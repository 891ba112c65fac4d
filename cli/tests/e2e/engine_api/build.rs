//! Tests of `POST /build` and of BuildKit's upgrades. `make test-clients` runs buildx.

use std::io::{Read, Write};

use serde_json::{Value, json};

use super::http::{Api, Reply};
use crate::support::Node;

/// Sends a build with a compressed context.
fn start(api: &Api, query: &str, files: &[(&str, &str)]) -> Reply {
    let mut archive = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    for (path, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, text.as_bytes()).unwrap();
    }
    api.send(&format!("POST /build?{query}"), &[], &archive.into_inner().unwrap().finish().unwrap())
}

/// Reads the remaining messages, each of which must be a separate chunk.
fn messages(mut reply: Reply) -> Vec<Value> {
    assert_eq!(reply.status, 200);
    let chunks = std::iter::from_fn(|| reply.chunk()).inspect(|chunk| assert!(chunk.ends_with(b"\r\n")));
    chunks.map(|chunk| serde_json::from_slice(&chunk).unwrap()).collect()
}

fn text(messages: &[Value]) -> String {
    messages.iter().filter_map(|message| message["stream"].as_str()).collect()
}

#[test]
fn classic_build_reports_steps_in_order_and_is_cached() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let dockerfile = "FROM busybox AS a\nCOPY . /c\nRUN ls -A /c\nFROM busybox\nENV A=b\nCOPY --from=a /c/f /\n";
    let files = [("Dockerfile", dockerfile), ("f", "data"), (".dockerignore", "*\n")];
    let output = messages(start(&api, "t=app&t=app:2", &files));
    let id = output.iter().find_map(|message| message["aux"]["ID"].as_str()).unwrap();
    let expected = format!(
        "Step 1/6 : FROM busybox AS a\nStep 2/6 : COPY . /c\nStep 3/6 : RUN ls -A /c\nf\nStep 4/6 : FROM busybox\n\
         Step 5/6 : ENV A=b\nStep 6/6 : COPY --from=a /c/f /\nSuccessfully built {}\n\
         Successfully tagged app:latest\nSuccessfully tagged app:2\n",
        &id[7..19]
    );
    assert_eq!(text(&output), expected);
    assert_eq!(node.ok(&["run", "--rm", "app:2", "cat", "/f"]), "data");

    api.call("POST /build/prune?filters=%7B%22shared%22:%5B%22true%22%5D%7D").error(400);
    assert_eq!(text(&messages(start(&api, "", &files))).matches("Using cache").count(), 3);
    assert_eq!(messages(start(&api, "q=1", &files)), [json!({"stream": format!("{id}\n")})]);
    let buildkit = messages(start(&api, "version=2", &[("Dockerfile", "FROM app\n")]));
    assert_eq!([&buildkit[0]["id"], &buildkit.last().unwrap()["id"]], ["moby.buildkit.trace", "moby.image.id"]);
}

#[test]
fn failed_and_cancelled_builds_end_with_an_error() {
    let node = Node::start().with_busybox();
    let api = Api::of(&node);
    let failing = [("Dockerfile", "FROM busybox\nRUN exit 3\n")];
    for (query, reason) in [
        ("dockerfile=../../etc/passwd", "Cannot locate specified Dockerfile"),
        ("remote=/etc", "not a git repository or an HTTP URL"),
        ("t=UPPER", "invalid reference"),
        ("squash=1", "not supported"),
    ] {
        let error = start(&api, query, &failing).error(400);
        assert!(error.contains(reason), "{error}");
    }
    assert!(start(&api, "", &[("Dockerfile", "FORM a\n")]).error(400).contains("parse error on line 1"));
    let detail = json!({"code": 3, "message": "The command '/bin/sh -c exit 3' returned a non-zero code: 3"});
    assert_eq!(messages(start(&api, "", &failing)).last().unwrap()["errorDetail"], detail);

    let running = start(&api, "buildid=b", &[("Dockerfile", "FROM busybox\nRUN sleep 1000\n")]);
    assert_eq!(api.call("POST /build/cancel?id=b").status, 200);
    assert_eq!(messages(running).last().unwrap()["error"], "the build was cancelled");
}

#[test]
fn upgrades_switch_to_http2_in_opposite_directions() {
    const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let node = Node::start();
    let api = Api::of(&node);
    assert!(api.call("POST /session").error(400).contains("no upgrade proto"));
    let headers = ["Connection: Upgrade", "Upgrade: h2c", "X-Docker-Expose-Session-Uuid: s"];
    let mut session = api.send("POST /session", &headers, b"");
    let mut preface = [0; 24];
    session.stream.read_exact(&mut preface).unwrap();
    assert_eq!((session.status, &preface), (101, PREFACE));
    assert_eq!(api.send("POST /session", &headers, b"").error(409), "session s already exists");

    let mut grpc = api.send("POST /grpc", &headers, b"");
    let mut frame = [0; 9];
    grpc.stream.get_mut().write_all(PREFACE).unwrap();
    grpc.stream.read_exact(&mut frame).unwrap();
    assert_eq!((grpc.status, frame[3]), (101, 4), "expected a SETTINGS frame");
}

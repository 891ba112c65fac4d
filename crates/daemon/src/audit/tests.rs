//! Tests what the node's audit log records and keeps.

use api::node::{ExecInput, ExecStart, exec_input};
use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use prost::Message;

use super::*;

/// Returns a request whose message arrives one byte at a time.
fn request(path: &str, message: &impl Message) -> Request<Body> {
    let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
    let bytes = [0].into_iter().chain(length).chain(message.encode_to_vec());
    let frames = bytes.map(|byte| Ok::<_, Status>(Frame::data(Bytes::from(vec![byte]))));
    Request::post(path).body(Body::new(StreamBody::new(futures::stream::iter(frames)))).unwrap()
}

fn lines(audit: &Recorder) -> Vec<String> {
    let line = |it: AuditEvent| format!("{} {} {} {} {:?}", it.actor, it.action, it.kind, it.name, it.attributes);
    audit.events(0).unwrap().map(line).collect()
}

#[tokio::test]
async fn exec_is_recorded_without_arguments_even_if_the_response_comes_first() {
    let dir = tempfile::tempdir().unwrap();
    let audit = Recorder::new(dir.path());
    let start = ExecStart { container: "db".into(), args: vec!["psql".into(), "tiger".into()], ..ExecStart::default() };
    let message = ExecInput { input: Some(exec_input::Input::Start(start)) };
    let (request, change) = audit.change("ann", request("/orca.node.v1.Node/Exec", &message));
    change.finish(Response::default());
    let forwarded = request.into_body().collect().await.unwrap().to_bytes();
    assert!(forwarded.ends_with(&message.encode_to_vec()));
    assert_eq!(lines(&audit), [r#"ann exec container db {"detail": "psql"}"#]);
}

#[test]
fn failed_interrupted_and_undescribed_calls_are_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let audit = Recorder::new(dir.path());
    let start = |path| audit.change("ann", request(path, &())).1;
    start("/orca.swarm.v1.Swarm/Join").finish(Status::invalid_argument("bad token tiger").into_http());
    drop(start("/orca.node.v1.Node/Future"));
    drop(start("/orca.control.v1.Control/ApplyStack"));
    let expected = [
        r#"ann join node  {"result": "failed (InvalidArgument)"}"#,
        r#"ann Node/Future request  {"result": "interrupted"}"#,
    ];
    assert_eq!(lines(&audit), expected);
}

#[test]
fn flood_of_denials_is_bounded_and_evicts_no_changes() {
    let dir = tempfile::tempdir().unwrap();
    let audit = Recorder::new(dir.path());
    audit.change("ann", request("/orca.image.v1.Images/Prune", &())).1.finish(Response::default());
    let long = "é\n".repeat(10_000);
    (0..5000).for_each(|_| audit.denial("eve", &long, &long));
    audit.denial("bob", "/orca.node.v1.Node/Exec", "no");

    let files = std::fs::read_dir(dir.path().join("audit")).unwrap();
    assert!(files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>() < 2 * DENIALS_BYTES + 4096);
    let lines = lines(&Recorder::new(dir.path()));
    assert_eq!(lines[0], "ann prune image  {}");
    assert_eq!(lines.last().unwrap(), r#"bob deny request Node/Exec {"detail": "no"}"#);
    assert!(lines.len() > 1000);
    assert!(!lines[1].contains('\n'));
}

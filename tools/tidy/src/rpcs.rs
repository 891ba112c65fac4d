//! Front ends leave every RPC that changes something to `crates/client`, so that they cannot disagree.

use std::fs;

use super::source::{code, files, root, without_tests};

const FRONT_ENDS: &[&str] = &["cli", "crates/compose", "crates/docker-api", "crates/dashboard"];

pub fn violations() -> Vec<String> {
    let client = fs::read_to_string(root().join("crates/api/src/client.rs")).unwrap();
    let (read_only, _) = client.split_once("const READ_ONLY_METHODS").unwrap().1.split_once("];").unwrap();
    let protos = files(&root().join("crates/api/proto"), ".proto");
    let rpcs = Vec::from_iter(protos.iter().flat_map(|path| changing_rpcs(&code(path), read_only)));
    assert!(rpcs.len() >= 50, "expected at least 50 changing RPCs");

    let mut found = Vec::new();
    for name in FRONT_ENDS {
        let code = product_code(name);
        let sent = rpcs.iter().filter(|rpc| sends(&code, rpc));
        found.extend(sent.map(|rpc| format!("{name} sends {rpc}: call an operation in crates/client instead")));
    }
    found
}

/// Returns the RPCs as `service.method`. Leaves out those that only read, and two-way streams such as `Attach`.
fn changing_rpcs(proto: &str, read_only: &str) -> Vec<String> {
    let mut service = "";
    let mut found = Vec::new();
    for line in proto.lines() {
        let words: Vec<&str> = line.trim().split([' ', '(']).collect();
        match words[..] {
            ["service", name, ..] => service = name,
            ["rpc", name, ..] => {
                let reads = name.starts_with("Get") || read_only.contains(&format!(".{service}/{name}\""));
                if !reads && line.matches("(stream ").count() < 2 {
                    found.push(format!("{}.{}", snake_case(service), snake_case(name)));
                }
            }
            _ => {}
        }
    }
    found
}

fn snake_case(name: &str) -> String {
    let letters = name.chars().flat_map(|c| c.is_uppercase().then_some('_').into_iter().chain(c.to_lowercase()));
    letters.skip(1).collect()
}

fn product_code(krate: &str) -> String {
    let mut paths = files(&root().join(krate).join("src"), ".rs");
    paths.retain(|path| !path.ends_with("tests.rs") && !path.parent().unwrap().ends_with("tests"));
    paths.iter().map(|path| compact(&without_tests(&code(path)))).collect()
}

/// Reduces `node().method(` and `node.clone().method(`, on one line or several, to `node.method(`.
fn compact(code: &str) -> String {
    code.split_whitespace().collect::<String>().replace(".clone()", "").replace("().", ".")
}

/// Returns whether [`compact`] code calls `rpc` on a receiver that is named after its service.
fn sends(code: &str, rpc: &str) -> bool {
    // `images.push` can also be a call on a vector.
    let is_awaited = |rest: &str| rest.split(';').next().unwrap().contains(").await?.into_inner");
    code.split(format!("{rpc}(").as_str()).skip(1).any(|rest| rpc != "images.push" || is_awaited(rest))
}

#[test]
fn reads_and_two_way_streams_are_exempt() {
    let proto = "service Node {
        rpc GetNode(A) returns (B);
        rpc Stats(A) returns (stream B);
        rpc Exec(stream A) returns (stream B);
        rpc LoadImage(stream A) returns (B);";
    assert_eq!(changing_rpcs(proto, "\"orca.node.v1.Node/Stats\""), ["node.load_image"]);
}

#[test]
fn calls_are_matched_by_service_and_method() {
    for (code, rpc, expected) in [
        ("client\n  .swarm\n  .clone()\n  .join(request)", "swarm.join", true),
        ("swarm::join(client, path.join(name))", "swarm.join", false),
        ("session.swarm_control().create_network(request)", "control.create_network", true),
        ("client.networks.create_network(request)", "control.create_network", false),
        ("client.images.push(request).await?.into_inner();", "images.push", true),
        ("images.push(store(image).await?);", "images.push", false),
    ] {
        assert_eq!(sends(&compact(code), rpc), expected, "{code}");
    }
}

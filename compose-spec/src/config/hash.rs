//! Computes the config hashes of services, networks and volumes exactly as Docker Compose does.

use ring::digest::{SHA256, digest};

use super::{empty_objects, json};
use crate::node::{Map, Node, Span, Value};
use crate::typed;

/// Attributes excluded from the hash, because changing them does not require recreating the container.
const UNHASHED_KEYS: [&str; 5] = ["build", "pull_policy", "scale", "depends_on", "profiles"];

/// Returns the hex SHA-256 of the service's JSON, encoded as Go would encode it. Omits the keys in `excluded` and in
/// [`UNHASHED_KEYS`].
pub fn service_hash(service: &Node, excluded: &[&str]) -> String {
    sha256_hex(go_json(&service_json(service, excluded)).as_bytes())
}

/// Returns the hex SHA-256 of a network's JSON.
pub fn network_hash(network: &Node) -> String {
    sha256_hex(go_json(&to_json("networks", network.clone())).as_bytes())
}

/// Returns the hex SHA-256 of a volume's JSON, with the default driver filled in.
pub fn volume_hash(volume: &Node) -> String {
    let mut volume = volume.clone();
    if let Some(map) = volume.as_map_mut() {
        map.entry("driver".to_owned()).or_insert_with(|| Node::string("local".to_owned(), Span::default()));
    }
    sha256_hex(go_json(&to_json("volumes", volume)).as_bytes())
}

/// Converts the service to Docker Compose's JSON form, with the same key order.
fn service_json(service: &Node, excluded: &[&str]) -> serde_json::Value {
    let mut node = service.clone();
    if let Some(map) = node.as_map_mut() {
        map.retain(|key, _| {
            !UNHASHED_KEYS.contains(&key.as_str()) && !excluded.contains(&key.as_str()) && !key.starts_with("x-")
        });
        if let Some(deploy) = map.get_mut("deploy").and_then(Node::as_map_mut) {
            deploy.shift_remove("replicas");
        }
    }
    to_json("services", node)
}

/// Converts one entry of a top-level section to JSON.
fn to_json(section: &str, node: Node) -> serde_json::Value {
    let span = Span::default();
    let entries = Node::new(Value::Map(Map::from_iter([("s".to_owned(), node)])), span);
    let mut project = Node::new(Value::Map(Map::from_iter([(section.to_owned(), entries)])), span);
    empty_objects::add(&mut project);
    let mut value = json::to_ordered_value(&typed::without_extensions(&project));
    json::apply_docker_quirks(&mut value);
    value[section]["s"].take()
}

/// Encodes JSON like Go's `encoding/json`, which escapes HTML special characters.
fn go_json(value: &serde_json::Value) -> String {
    let text = value.to_string();
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => out.push(c),
        }
    }
    out
}

/// Returns the SHA-256 of `bytes` in hex.
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(text: &str) -> Node {
        crate::yaml::parse(text.as_bytes(), crate::node::SourceId::default()).unwrap().remove(0)
    }

    /// The service and the expected hash come from Docker Compose's own hash test.
    #[test]
    fn hash_matches_docker_compose() {
        let service = service(
            r#"
annotations: {note: x}
cap_add: [NET_ADMIN]
command: [nginx, -g, daemon off;]
deploy: {replicas: 3, resources: {}, placement: {}}
entrypoint: null
environment: {B: null, A: "1"}
extra_hosts: [alpha=10.0.0.1]
healthcheck: {test: [CMD, "true"]}
image: nginx:latest
labels: {com.example: v}
networks: {default: null}
ports: [{target: 80, published: "8080", protocol: tcp}]
restart: always
scale: 3
stdin_open: true
tty: true
user: nobody
volumes: [{type: volume, source: data, target: /data}]
x-note: not hashed
"#,
        );

        let expected = "75bc312132c71fac4971d123202631b6978ac9d796336621af744d46611b42a2";
        assert_eq!(service_hash(&service, &[]), expected);
    }

    #[test]
    fn html_characters_are_escaped_like_go() {
        let service = service("{command: ['a<b>&c'], image: x}");
        assert_eq!(go_json(&service_json(&service, &["image"])), r#"{"command":["a\u003cb\u003e\u0026c"]}"#);
        assert_eq!(go_json(&serde_json::json!("\u{2028}")), r#""\u2028""#);
    }
}

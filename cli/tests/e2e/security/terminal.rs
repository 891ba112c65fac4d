//! Text from images does not reach the terminal as control characters.

use serde_json::{Value, json};

use super::crafted::{self, Entry};
use crate::support::Node;

/// The marker `evil`, followed by OSC, BEL, a C1 CSI, a carriage return and a right-to-left override.
const HOSTILE: &str = "evil\x1b]0;t\x07\u{9b}2J\rx\u{202e}";

/// Asserts that the command printed the word `evil` from `HOSTILE`, but none of the control characters that follow it.
fn assert_escaped(args: &[&str], output: &std::process::Output) {
    let text = String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap();
    assert!(text.contains("evil"), "{args:?} does not show the text: {text:?}");
    assert!(!text.contains(['\x1b', '\x07', '\u{9b}', '\r', '\u{202e}']), "{args:?}: {text:?}");
}

#[test]
fn text_from_an_image_is_escaped_and_container_output_is_not() {
    let node = Node::start();
    let config = json!({"Labels": {"note": HOSTILE}, "Cmd": ["sh", "-c", format!("touch '/{HOSTILE}'; cat /text")]});
    crafted::load(&node, "hostile:1", &config, &[Entry::file("text", HOSTILE)]);
    crafted::load(&node, "broken:1", &json!({"Cmd": [format!("/{HOSTILE}")]}), &[]);
    assert_eq!(node.ok(&["run", "--name", "box", "hostile:1"]), HOSTILE);
    assert_eq!(node.ok(&["logs", "box"]), HOSTILE);
    let commands: [&[&str]; 9] = [
        &["ps", "-a", "--no-trunc"],
        &["ps", "-a", "--format", "{{.Labels}}"],
        &["ps", "-a", "--format", "table {{.Label \"note\"}}"],
        &["ps", "-a", "--format", "json"],
        &["inspect", "box"],
        &["image", "inspect", "-f", "{{.Config.Labels.note}}", "hostile:1"],
        &["events", "--since", "1h", "--until", "0s", "--format", "{{.Actor.Attributes.note}}"],
        &["diff", "box"],
        &["run", "--rm", "broken:1"],
    ];
    for args in commands {
        assert_escaped(args, &node.orca(args));
    }
    let inspected: Value = serde_json::from_str(&node.ok(&["inspect", "box"])).unwrap();
    assert_eq!(inspected[0]["Config"]["Labels"]["note"], HOSTILE, "JSON keeps the exact value");
    let styled = node.ok(&["inspect", "-f", "\x1b[1m{{.Config.Labels.note}}", "box"]);
    assert!(styled.starts_with("\x1b[1mevil\\u001b]0;t"), "{styled:?}");

    let dockerfile = node.file("build/Dockerfile", "FROM hostile:1\nRUN cat /text\n");
    let build = node.orca(&["build", "--progress", "plain", dockerfile.parent().unwrap().to_str().unwrap()]);
    assert!(String::from_utf8_lossy(&build.stderr).contains(HOSTILE), "{build:?}");

    let file = node.file("compose.yml", "name: a\nservices:\n  web: {image: x, labels: {note: \"a\\u202eb\"}}\n");
    let config = node.ok(&["compose", "-f", file.to_str().unwrap(), "config"]);
    assert!(config.contains("note: \"a\\u202eb\""), "{config}");

    // Managers may reject such text from workers, so the test stores it through `node update` instead.
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    let id = node.ok(&["node", "ls", "-q"]);
    node.ok(&["node", "update", "--label-add", &format!("note={HOSTILE}"), id.trim()]);
    let args = ["node", "inspect", "--pretty", id.trim()];
    assert_escaped(&args, &node.orca(&args));
}

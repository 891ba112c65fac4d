//! Tests `x-orca-update` against a real registry.

use testkit::Wait;

use crate::backups::{create_target, ok};
use crate::registry::Registry;
use crate::support::Node;

/// The stacks, each with its image and the rest of its file.
const STACKS: [(&str, &str, &str); 5] = [
    ("site", "5000/good", "}}}"),
    ("broken", "5000/bad", "}}}"),
    ("orphan", "5001/good", "}}}"),
    ("database", "5000/good", "}, volumes: [data:/d]}}\nvolumes: {data: {}}"),
    ("saved", "5000/good", ", action: apply}, volumes: [data:/d]}}\nvolumes: {data: {x-orca-backup: {target: disk}}}"),
];

/// Moves a tag to an image that runs `command`.
fn publish(node: &Node, name: &str, command: &str) {
    let tag = format!("127.0.0.1:{name}");
    node.file("app/Dockerfile", &format!("FROM busybox\nCMD {command}\n"));
    node.ok(&["build", "-t", &tag, node.files().join("app").to_str().unwrap()]);
    node.ok(&["push", &tag]);
}

#[test]
fn services_follow_their_tags_as_far_as_their_data_allows() {
    let node = Node::start().with_busybox();
    let [_registry, other] = ["127.0.0.1:5000", "127.0.0.1:5001"].map(|address| Registry::start(&node, address, ""));
    ok(&node, "swarm init --advertise-addr 127.0.0.1");
    create_target(&node);
    for name in ["5000/good", "5000/bad", "5001/good"] {
        publish(&node, name, "sleep 1001");
    }

    for (stack, image, rest) in STACKS {
        let text = format!(
            "services: {{a: {{image: '127.0.0.1:{image}', stop_signal: SIGKILL, deploy: {{update_config: {{monitor: 2s}}}}, \
             x-orca-update: {{schedule: '*/2 * * * * *'{rest}"
        );
        node.ok(&["stack", "deploy", "-c", node.file("stack.yml", &text).to_str().unwrap(), stack]);
    }
    publish(&node, "5000/good", "sleep 1002");
    publish(&node, "5000/bad", "false");
    drop(other);

    let wait = |line: &str, expected: &str| {
        let shows = || String::from_utf8_lossy(&node.orca(&crate::backups::words(line)).stdout).contains(expected);
        Wait::every_millis(500).for_secs(150).until(&format!("`{line}` shows {expected}"), shows);
    };
    let history = |stack: &str| format!("stack history {stack} --format {{{{.By}}}}:{{{{.Status}}}}");
    wait(&history("site"), "x-orca-update:succeeded");
    wait(&history("saved"), "x-orca-update:succeeded");
    wait(&history("broken"), "x-orca-update:rolled back");
    wait("why database_a", "Its tag has moved");
    wait("why orphan_a", "the last check has failed");

    assert_eq!(ok(&node, &history("database")).lines().count(), 1);
    assert!(ok(&node, "backup ls saved_data").contains("saved_data"));
}

//! Tests for SOPS files, with a fake `sops`. `chaos-tests/compat/clients/tests/sops.sh` uses the real one.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::support::Node;

/// Its cipher is upper case. It counts its calls.
const FAKE_SOPS: &str = "#!/bin/sh\necho >>calls\ngrep -v ^sops_ | tr A-Z a-z\n";

const COMPOSE: &str = "
name: shop
services:
  web:
    image: busybox
    command: sleep 600
    stop_grace_period: 0s
    env_file: web.env
    environment: {interpolated: $a}
    secrets: [key, own]
    configs: [site]
secrets:
  key: {file: key}
  own: {file: key, x-orca-sops: false}
configs:
  site: {file: key}
";

fn encrypt(node: &Node, name: &str, line: &str, nonce: u32) {
    node.file(name, &format!("{}\nsops_mac=ENC[AES256_GCM,{nonce}]\n", line.to_uppercase()));
}

fn start() -> Node {
    let node = Node::start();
    std::fs::set_permissions(node.file("bin/sops", FAKE_SOPS), std::fs::Permissions::from_mode(0o755)).unwrap();
    node.file("compose.yml", COMPOSE);
    encrypt(&node, ".env", "a=first-value", 0);
    encrypt(&node, "web.env", "b=second-value", 0);
    encrypt(&node, "key", "c=third-value", 0);
    node
}

fn orca(node: &Node, line: &str) -> Command {
    let mut command = node.orca_command(&Vec::from_iter(line.split(' ')));
    command.env("PATH", format!("{}/bin:/usr/bin:/bin", node.files().display()));
    command
}

/// Returns both output streams of a command.
fn output(command: &mut Command, succeeds: bool) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.success(), succeeds, "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn containers_get_the_plain_text_and_the_disk_does_not() {
    let node = start().with_busybox();
    let ok = |line: &str| output(&mut orca(&node, line), true);
    let in_web = |script: &str| node.ok(&["exec", "shop-web-1", "sh", "-c", script]);

    ok("up -d");
    assert_eq!(std::fs::read(node.files().join("calls")).unwrap().len(), 3);
    assert_eq!(in_web("echo $interpolated $b"), "first-value second-value\n");
    assert_eq!(in_web("cat /run/secrets/key /site"), "c=third-value\n".repeat(2));
    assert!(in_web("cat /run/secrets/own").contains("sops_mac"));
    assert!(ok("run --rm --env-file web.env busybox env").contains("b=second-value"));

    ok("plan -o saved");
    let mut grep = Command::new("grep");
    grep.args(["-rls", "third-value"]).arg(node.data_dir()).arg(node.files());
    assert_eq!(output(&mut grep, false), "");

    let container = node.ok(&["ps", "-q"]);
    encrypt(&node, "key", "c=third-value", 1);
    encrypt(&node, "web.env", "b=second-value", 1);
    ok("up -d");
    assert_eq!(node.ok(&["ps", "-q"]), container);

    encrypt(&node, "key", "c=new", 2);
    ok("up -d");
    assert_eq!(in_web("cat /run/secrets/key"), "c=new\n");
}

#[test]
fn failures_are_reported_once_and_without_the_plain_text() {
    let node = start();
    assert!(output(&mut orca(&node, "compose config -o out"), false).contains("decrypted variables"));
    assert!(output(orca(&node, "compose config").env("ORCA_SOPS", "0"), true).contains("SECOND-VALUE"));

    for (line, succeeds) in [("b=\"hunter2", false), ("b=x$hunter2", true)] {
        encrypt(&node, "web.env", line, 0);
        let message = output(&mut orca(&node, "compose config -q"), succeeds);
        assert!(message.contains("web.env"), "{message}");
        assert!(!message.contains("hunter2"), "{message}");
    }

    node.file("compose.yml", "services: {a: {image: x, ports: [$a]}}");
    assert!(!output(&mut orca(&node, "compose config"), false).contains("first-value"));

    node.file(".env", "");
    node.file("compose.yml", "services: {a: {image: x, env_file: key}, b: {image: x, env_file: web.env}}");
    let message = output(orca(&node, "compose config").env("PATH", "/nowhere"), false);
    assert_eq!(message.matches("`sops` is not in PATH").count(), 1, "{message}");
}

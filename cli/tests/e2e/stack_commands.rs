//! Tests the commands that show a deployed stack, as its deployer, a viewer and an admin.

use std::path::Path;

use crate::support::{Node, orca_binary};
use crate::users::{LISTEN, as_user, create, run};

const STACK: &str = "services:
  migrate: {image: busybox, command: echo migrated}
  web:
    image: busybox
    init: true
    command: sh -c 'echo serving $$SLOT; exec httpd -f'
    environment: {SLOT: '{{.Task.Slot}}'}
    ports: ['127.0.0.1:8080:80']
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {replicas: 2, update_config: {monitor: 1ms}}
";

fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines = Vec::from_iter(text.lines());
    lines.sort_unstable();
    lines
}

#[test]
fn stack_of_a_deployer_is_shown_as_it_is() {
    let node = Node::start_with(&LISTEN).with_busybox();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let viewer = create(&node, &["ann", "--role=viewer"]);
    let outsider = create(&node, &["bob", "--role=deployer", "--stack=blog"]);
    let command =
        |user: &Path, line: &str| as_user(node.host_command(orca_binary()), user, &Vec::from_iter(line.split(' ')));

    let path = node.files().join("shop.yml");
    std::fs::write(&path, STACK).unwrap();
    let file = path.to_str().unwrap();
    let refusal = run(command(&ci, &format!("stack deploy -c {file} shop"))).unwrap_err();
    assert!(refusal.starts_with("orca: using the daemon at tcp://127.0.0.1\n"), "{refusal}");
    assert!(refusal.contains("would open the port to all clients"), "{refusal}");

    node.ok(&["stack", "grant", "shop", "--address", "127.0.0.1"]);
    let deployed = command(&ci, &format!("stack deploy --progress json -c {file} shop")).output().unwrap();
    assert!(deployed.status.success(), "{deployed:?}");
    let notice = serde_json::from_slice::<serde_json::Value>(deployed.stderr.split(|it| *it == b'\n').next().unwrap());
    assert_eq!(notice.unwrap()["msg"], "using the daemon at tcp://127.0.0.1");

    let listed = run(command(&ci, "stack services shop --format={{.Replicas}}/{{.Ports}}")).unwrap();
    assert_eq!(listed, "0/0 (1/1 completed)/\n2/2/127.0.0.1:8080->80/tcp\n");
    assert_eq!(node.ok(&["network", "doctor"]), "All checks passed on 1 node. Add --verbose to list them.\n");
    assert!(node.fails(1, &["plan", "-p", "shop", "-f", file]).contains("add `--stack shop`"));

    for user in [&ci, &viewer] {
        let logs = || run(command(user, "stack logs --raw shop")).unwrap();
        node.wait_for("all lines are logged", || sorted_lines(&logs()) == ["migrated", "serving 1", "serving 2"]);
        assert_eq!(run(command(user, "stack logs --raw shop migrate")).unwrap(), "migrated\n");
        assert_eq!(run(command(user, "logs shop_web")).unwrap().matches("| serving").count(), 2);
    }
    assert!(run(command(&outsider, "stack logs shop")).is_err());
    assert!(run(command(&outsider, "logs shop_web")).unwrap_err().contains("No such container"));
    assert!(node.fails(1, &["stack", "logs", "shop", "db"]).contains("choose migrate, web"));

    assert_eq!(node.ok(&["exec", "shop_web", "sh", "-c", "echo $SLOT"]), "1\n");
    assert!(node.fails(1, &["exec", "shop_migrate", "true"]).contains("has no running task"));
    node.ok(&["run", "--name", "shop_web", "busybox", "echo", "container"]);
    assert_eq!(node.ok(&["logs", "shop_web"]), "container\n");
}

#[test]
fn name_of_a_service_precedes_the_start_of_a_container_id() {
    let node = Node::start().with_busybox();
    let id = node.ok(&["run", "-d", "--init", "--name", "solo", "busybox", "sleep", "600"]);
    let name = &id[..8];
    node.ok(&["service", "create", "-d", "--name", name, "--init", "-e", "KIND=service", "busybox", "sleep", "600"]);
    node.wait_for("the replica answers", || {
        node.orca(&["exec", name, "sh", "-c", "echo $KIND"]).stdout == b"service\n"
    });

    // The audit log has the name, even of a container that the request removes.
    node.ok(&["rm", "-f", id.trim()]);
    let actions = node.ok(&["system", "audit", "--filter", "name=solo", "--format", "{{.Action}}"]);
    assert!(actions.ends_with("remove\n"), "{actions}");
}

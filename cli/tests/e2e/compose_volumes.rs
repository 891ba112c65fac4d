//! Tests for anonymous volumes in Compose: how recreated containers inherit them, and when they are removed.

use testkit::busybox;

use crate::support::{Node, orca_binary};

const FILE: &str = "
name: shop
services:
  db:
    image: stateful
    init: true
    command: sleep 1000
    stop_grace_period: 0s
    environment: {ROUND: '1'}
    volumes: [/data]
";

fn node_with_project() -> Node {
    let node = Node::start();
    let tar = busybox(&node.files());
    node.ok(&["import", tar.to_str().unwrap(), "stateful", "-c", "CMD [\"sh\"]", "-c", "VOLUME /state"]);
    node.file("compose.yml", FILE);
    node
}

fn volume_count(node: &Node) -> usize {
    node.ok(&["volume", "ls", "-q"]).lines().count()
}

fn write(node: &Node, text: &str) {
    node.ok(&["exec", "shop-db-1", "sh", "-c", &format!("echo {text} > /data/x; echo {text} > /state/x")]);
}

fn read(node: &Node) -> String {
    node.ok(&["exec", "shop-db-1", "sh", "-c", "cat /data/x /state/x 2>/dev/null; true"])
}

/// A background process that runs `volume prune` in a loop.
struct PruneLoop(std::process::Child);

impl PruneLoop {
    fn start(node: &Node, flags: &str) -> Self {
        let script = format!("while :; do \"$0\" volume prune {flags} > /dev/null || exit 1; done");
        let mut command = std::process::Command::new("sh");
        let command = command.args(["-c", &script, orca_binary()]).env("ORCA_HOST", node.address());
        Self(command.spawn().unwrap())
    }

    fn stop(mut self) {
        assert!(self.0.try_wait().unwrap().is_none(), "a prune has failed");
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn prune_keeps_volumes_being_inherited_or_mounted() {
    let node = node_with_project();
    node.ok(&["up", "-d"]);
    write(&node, "kept");
    let pruning = PruneLoop::start(&node, "-f");
    for round in 2..6 {
        change_project(&node, round);
        node.ok(&["up", "-d"]);
        assert_eq!(read(&node), "kept\nkept\n");
    }

    pruning.stop();
    // Prune removes the volumes of a scaled-down replica, and then those of a removed service.
    node.ok(&["up", "-d", "--scale", "db=2"]);
    node.ok(&["up", "-d"]);
    node.wait_for("the second replica is removed", || !node.ok(&["ps", "-a"]).contains("shop-db-2"));
    assert_eq!(volume_count(&node), 4);

    node.ok(&["volume", "prune", "-f"]);
    assert_eq!(volume_count(&node), 2);
    node.ok(&["down"]);
    assert_eq!(volume_count(&node), 2);

    node.ok(&["volume", "prune", "-f"]);
    assert_eq!(volume_count(&node), 0);
    let pruning = PruneLoop::start(&node, "-af");
    for round in 0..12 {
        let named = format!("v{}:/named", round % 2);
        let script = "echo x > /data/x && echo x > /named/x && sync";
        node.ok(&["run", "--rm", "-v", "/data", "-v", &named, "stateful", "sh", "-c", script]);
    }

    pruning.stop();
    node.ok(&["volume", "prune", "-af"]);
    assert_eq!(volume_count(&node), 0);
}

#[test]
fn volume_of_the_image_stays_when_volumes_from_is_added() {
    let node = node_with_project();
    node.ok(&["up", "-d"]);
    write(&node, "kept");

    for round in [2, 3] {
        let file = FILE.replace("'1'", &format!("'{round}'"));
        node.file(
            "compose.yml",
            &format!("{file}    volumes_from: [seed]\n  seed: {{image: stateful, command: 'true'}}\n"),
        );
        node.ok(&["up", "-d"]);
        assert_eq!(read(&node), "kept\nkept\n");
    }
}

/// Changes the Compose file so that the service must be recreated.
fn change_project(node: &Node, round: u32) {
    node.file("compose.yml", &FILE.replace("ROUND: '1'", &format!("ROUND: '{round}'")));
}

#[test]
fn recreated_container_inherits_anonymous_volumes() {
    let mut node = node_with_project();
    node.ok(&["up", "-d"]);
    write(&node, "kept");
    change_project(&node, 2);
    node.ok(&["up", "-d"]);
    assert_eq!(node.ok(&["exec", "shop-db-1", "sh", "-c", "echo $ROUND"]), "2\n");
    assert_eq!((read(&node).as_str(), volume_count(&node)), ("kept\nkept\n", 2));

    // The volumes survive an update with a missing image, and a daemon crash in the middle of an update.
    node.file(
        "compose.yml",
        &FILE.replace("stateful", "absent").replace("    volumes", "    pull_policy: never\n    volumes"),
    );
    assert!(!node.orca(&["up", "-d"]).status.success());

    change_project(&node, 3);
    let file = std::fs::read_to_string(node.files().join("compose.yml")).unwrap();
    node.file("compose.yml", &file.replace("stop_grace_period: 0s", "stop_grace_period: 3s").replace("init: true", ""));
    node.ok(&["up", "-d"]);
    change_project(&node, 4);

    let stderr_file = node.files().join("said");
    let mut up = node.orca_command(&["up", "-d"]).stderr(std::fs::File::create(&stderr_file).unwrap()).spawn().unwrap();
    node.wait_for("the old container is being replaced", || {
        std::fs::read_to_string(&stderr_file).unwrap().contains("Recreate")
    });
    node.kill_daemon();
    node.start_daemon();
    assert!(up.wait().unwrap().success(), "up kept waiting across the daemon restart");
    assert_eq!(node.ok(&["exec", "shop-db-1", "sh", "-c", "echo $ROUND"]), "4\n");
    assert_eq!((read(&node).as_str(), volume_count(&node)), ("kept\nkept\n", 2));

    // Prune removes only unused volumes, so the inherited ones stay.
    node.ok(&["volume", "prune", "-f"]);
    assert_eq!(read(&node), "kept\nkept\n");
    node.ok(&["down", "-v"]);
    assert_eq!(volume_count(&node), 0);
}

#[test]
fn anonymous_volumes_are_renewed_and_removed_on_request() {
    let node = node_with_project();
    node.ok(&["up", "-d"]);
    write(&node, "first");
    let id = || node.ok(&["ps", "-q", "--no-trunc"]);
    let before = id();
    node.ok(&["up", "-d", "-V"]);
    assert_ne!(id(), before, "renewing the volumes recreates the container");
    assert_eq!((read(&node).as_str(), volume_count(&node)), ("", 4), "the old volumes are kept");

    write(&node, "second");
    node.ok(&["up", "-d", "--force-recreate"]);
    assert_eq!(
        (read(&node).as_str(), volume_count(&node)),
        ("second\nsecond\n", 4),
        "the renewed volumes are inherited"
    );

    node.ok(&["volume", "prune", "-f"]);
    assert_eq!(volume_count(&node), 2);
    node.fails(1, &["up", "-d", "-V", "--no-recreate"]);

    // A replica that is scaled up again gets new volumes.
    node.ok(&["up", "-d", "--scale", "db=2"]);
    assert_eq!(volume_count(&node), 4);
    node.ok(&["exec", "shop-db-2", "sh", "-c", "echo mine > /data/x"]);
    node.ok(&["up", "-d", "--scale", "db=1"]);
    node.ok(&["volume", "prune", "-f"]);
    node.ok(&["up", "-d", "--scale", "db=2"]);
    assert_eq!(node.ok(&["exec", "shop-db-2", "ls", "/data"]), "");
    assert_eq!((read(&node).as_str(), volume_count(&node)), ("second\nsecond\n", 4));

    // A one-off container's volumes are removed with `--rm` and kept without it.
    assert_eq!(node.ok(&["compose", "run", "--rm", "-T", "db", "echo", "once"]), "once\n");
    assert_eq!(volume_count(&node), 4);
    node.ok(&["compose", "run", "-T", "--name", "once", "db", "true"]);
    assert_eq!(volume_count(&node), 6);

    node.ok(&["compose", "rm", "-sf"]);
    assert_eq!((volume_count(&node), node.ok(&["ps", "-aq"]).lines().count()), (6, 1));
    node.ok(&["up", "-d"]);
    assert_eq!(read(&node), "", "volumes are not inherited after rm");

    node.ok(&["compose", "rm", "-sfv"]);
    assert_eq!(volume_count(&node), 6);
    node.ok(&["up", "-d"]);
    node.ok(&["down", "-v", "--remove-orphans", "-t", "0"]);
    assert_eq!((volume_count(&node), node.ok(&["ps", "-aq"]).lines().count()), (4, 0));
}

//! Tests for the `prune` commands: the confirmation prompt, and what is removed and kept.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Output, Stdio};

use crate::support::Node;

fn run_with_answer(node: &Node, args: &[&str], answer: &str) -> Output {
    let mut command = node.orca_command(args);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(answer.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
fn system_prune_removes_unused_objects() {
    let node = Node::start().with_busybox();
    for number in ["one", "two"] {
        // The second commit takes the tag, which leaves the first image dangling.
        node.ok(&["run", "--name", "maker", "busybox", "sh", "-c", &format!("echo {number} > /made")]);
        node.ok(&["commit", "maker", "made"]);
        node.ok(&["rm", "maker"]);
    }
    node.ok(&["run", "-d", "--name", "runs", "-v", "used:/u", "busybox", "sleep", "1000"]);
    node.ok(&["run", "--name", "ended", "busybox", "sh", "-c", "head -c 50000 /dev/zero > /zeros"]);
    node.ok(&["run", "--name", "kept", "-l", "keep=1", "busybox", "true"]);
    node.ok(&["network", "create", "spare"]);
    node.ok(&["volume", "create", "named"]);
    node.ok(&["volume", "create"]);

    let refused = run_with_answer(&node, &["system", "prune", "--volumes", "--filter", "label!=keep"], "n\n");
    assert_eq!(refused.status.code(), Some(1));
    let question = "WARNING! This will remove:\n\
        \x20 - all stopped containers\n\
        \x20 - all networks not used by at least one container\n\
        \x20 - all anonymous volumes not used by at least one container\n\
        \x20 - all dangling images\n\x20 - unused build cache\n\n\
        \x20 Items to be pruned will be filtered with:\n\
        \x20 - label!=keep\n\n\
        Are you sure you want to continue? [y/N] ";
    assert_eq!(String::from_utf8_lossy(&refused.stdout), question);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("system prune has been cancelled"));
    assert_eq!(node.ok(&["ps", "-aq"]).lines().count(), 3, "nothing was removed");
    node.fails(1, &["system", "prune"]);
    node.fails(1, &["system", "prune", "-f", "--volumes", "--filter", "until=1h"]);
    node.fails(1, &["system", "prune", "-f", "--filter", "color=red"]);
    assert_eq!(node.ok(&["system", "prune", "-f", "--filter", "until=1h"]), "Total reclaimed space: 0B\n");

    let pruned = run_with_answer(&node, &["system", "prune", "--volumes", "--filter", "label!=keep"], "y\n");
    let text = String::from_utf8_lossy(&pruned.stdout).into_owned();
    for kind in ["Containers", "Networks", "Volumes", "Images"] {
        assert!(text.contains(&format!("Deleted {kind}:\n")), "{kind}: {text}");
    }
    assert!(text.contains("Networks:\nspare\n"), "{text}");
    assert!(!text.ends_with(" 0B\n"), "{text}");
    assert_eq!(node.ok(&["ps", "-a", "--format", "{{.Names}}"]), "kept\nruns\n");
    assert_eq!(node.ok(&["volume", "ls", "-q"]), "named\nused\n");
    assert!(node.ok(&["images"]).contains("made"));
    let all = node.ok(&["system", "prune", "-af"]);
    assert!(all.contains("untagged: made:latest\n"), "{all}");
    assert!(!all.contains("busybox"), "{all}");
    assert_eq!(node.ok(&["ps", "-a", "--format", "{{.Names}}"]), "runs\n");
    let freed = node.ok(&["container", "prune", "-f"]);
    assert_eq!(freed, "Total reclaimed space: 0B\n");
}

#[test]
fn until_filter_accepts_same_time_formats_in_all_prune_commands() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "--name", "ended", "busybox", "true"]);
    node.ok(&["commit", "ended", "made"]);
    node.ok(&["network", "create", "spare"]);
    let remaining = || {
        [(&["ps", "-a"][..], "ended"), (&["network", "ls"], "spare"), (&["images"], "made")]
            .map(|(list, name)| node.ok(list).contains(name))
    };
    let commands = [
        &["container", "prune", "-f"][..],
        &["network", "prune", "-f"],
        &["image", "prune", "-af"],
        &["builder", "prune", "-f"],
        &["system", "prune", "-af"],
    ];
    for command in commands {
        for past in ["until=0", "until=2001-02-03", "until=2d"] {
            node.ok(&[command, &["--filter", past]].concat());
        }
        let error = node.fails(1, &[command, &["--filter", "until=2200-02-31"]].concat());
        assert!(error.contains("invalid time"), "{error}");
        assert_eq!(remaining(), [true; 3], "{command:?}");
    }

    // A time without a zone is interpreted as local time. The filter is 23:59:59 on the container's creation date. That
    // is before the creation in a zone 24 hours ahead of UTC, and after the creation in a zone behind UTC.
    let created = node.ok(&["inspect", "--format", "{{.Created}}", "ended"]);
    let until = format!("until={}T23:59:59", &created[.."2006-01-02".len()]);
    let prune_in = |zone: &str| {
        let mut command = node.orca_command(&["container", "prune", "-f", "--filter", &until]);
        assert!(command.env("TZ", zone).output().unwrap().status.success());
        node.ok(&["ps", "-aq"]).lines().count()
    };
    assert_eq!((prune_in("EAST-24"), prune_in("WEST1")), (1, 0));

    node.ok(&["run", "--name", "ended", "busybox", "true"]);
    node.ok(&["system", "prune", "-af", "--filter", "until=2200-01-02"]);
    assert_eq!(remaining(), [false; 3]);
}

#[test]
fn prune_applies_every_label_filter() {
    let node = Node::start();
    for (name, label) in [("first", "keep=1"), ("second", "keep=2"), ("third", "keep=3")] {
        node.ok(&["volume", "create", "--label", label, name]);
    }
    let prune = |filters: &[&str]| {
        let filters = filters.iter().flat_map(|filter| ["--filter", filter]);
        node.ok(&["volume", "prune", "-a", "-f"].into_iter().chain(filters).collect::<Vec<_>>());
        node.ok(&["volume", "ls", "-q"])
    };
    assert_eq!(prune(&["label=keep=1", "label=keep=2"]), "first\nsecond\nthird\n", "no volume has both labels");
    assert_eq!(prune(&["label!=keep=1", "label!=keep=2"]), "first\nsecond\n", "either negated label protects a volume");
}

#[test]
fn removed_project_containers_return_on_next_up() {
    let node = Node::start().with_busybox();
    let file = "
name: shop
services:
  web: {image: busybox, command: sleep 1000, init: true, scale: 2, depends_on: [db]}
  db: {image: busybox, command: sleep 1000, init: true}
";

    node.file("compose.yml", file);
    let names = || node.ok(&["ps", "-a", "--format", "{{.Names}}"]).lines().map(str::to_owned).collect::<BTreeSet<_>>();
    let up = || {
        node.ok(&["up", "-d"]);
        assert_eq!(names().len(), 3);
    };
    up();
    assert!(node.fails(1, &["rm", "shop-db-1"]).contains("is running"));

    let all = node.ok(&["ps", "-aq"]);
    let removed = node.ok(&["rm", "-f"].into_iter().chain(all.lines()).collect::<Vec<_>>());
    assert_eq!((removed, names().len()), (all, 0));
    up();
    node.ok(&["stop", "-t", "0", "shop-db-1"]);
    assert!(node.ok(&["container", "prune", "-f"]).starts_with("Deleted Containers:\n"));
    assert_eq!(names(), ["shop-web-1", "shop-web-2"].map(str::to_owned).into());

    up();
    node.ok(&["compose", "down", "-t", "0"]);
}

#[test]
fn prune_keeps_a_container_whose_start_is_retried() {
    let node = Node::start().with_busybox();
    let text = "name: app\nservices: { db: { image: busybox, entrypoint: [/absent], restart: always, volumes: [/d] } }";
    node.fails(1, &["up", "-d", "-f", node.file("compose.yml", text).to_str().unwrap()]);
    let objects = || [node.ok(&["ps", "-aq"]), node.ok(&["volume", "ls", "-q"])];
    let before = objects();
    assert_ne!(before[1], "");

    node.ok(&["system", "prune", "-f", "--volumes"]);
    assert_eq!(objects(), before);
}

//! Tests that `orca compose --dry-run` reports what it would do and changes nothing.

use crate::support::Node;

const FILE: &str = "
name: dry
services:
  db:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    volumes: ['data:/data']
    healthcheck: {test: 'true', interval: 100ms}
  web:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    depends_on: {db: {condition: service_healthy}}
volumes: {data: {}}
";

/// Returns a snapshot of the node: the cluster state version, containers, networks, volumes and images.
fn snapshot(node: &Node) -> String {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let version = runtime.block_on(async {
        let address = api::client::Endpoint::parse(&node.address()).unwrap();
        let channel = api::client::connect(&address).await.unwrap();
        let mut control =
            api::client::control_client(channel, api::client::CallPolicy { read_only: true, ..Default::default() });
        control.get_cluster(api::control::GetClusterRequest::default()).await.unwrap().into_inner().version
    });

    let mut found = format!("version {version}\n");
    for list in [
        &["ps", "-a", "--no-trunc", "--format", "{{.ID}} {{.Names}} {{.State}} {{.Image}}"][..],
        &["network", "ls", "--no-trunc"],
        &["volume", "ls"],
        &["images", "-a", "--format", "{{.ID}} {{.Repository}}:{{.Tag}}"],
    ] {
        found.push_str(&node.ok(list));
    }
    found
}

/// Returns a snapshot once it stops changing. Status reports may still be in flight to the managers.
fn stable_snapshot(node: &Node) -> String {
    let mut last = snapshot(node);
    node.wait_for("the node's state is stable", || {
        std::thread::sleep(std::time::Duration::from_millis(300));
        let now = snapshot(node);
        std::mem::replace(&mut last, now.clone()) == now
    });
    last
}

#[test]
fn dry_run_changes_nothing_for_any_command() {
    let node = Node::start().with_busybox();
    let file = node.file("compose.yml", FILE);
    let file = file.to_str().unwrap();
    let dry_run = |args: &[&str]| {
        let output = node.orca(&[&["compose", "-f", file, "--dry-run"], args].concat());
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{args:?}: {text}\n{}", node.daemon_log());
        assert!(output.stdout.is_empty(), "{args:?}");
        text.lines()
            .filter_map(|line| line.strip_prefix(" DRY-RUN MODE -  "))
            .map(str::to_owned)
            .collect::<Vec<String>>()
    };
    let initial = stable_snapshot(&node);
    let up = dry_run(&["up", "-d"]);
    let expected = [
        "Network dry_default Created",
        "Volume dry_data Created",
        "Container dry-db-1 Created",
        "Container dry-db-1 Started",
        "Container dry-db-1 Healthy",
        "Container dry-web-1 Started",
    ];
    let mut rest = up.iter();
    assert!(expected.iter().all(|step| rest.any(|found| found == step)), "{up:?}");
    assert!(dry_run(&["create"]).iter().all(|step| step.ends_with("Created")));
    assert_eq!(dry_run(&["run", "--rm", "--name", "once", "web", "true"]).last().unwrap(), "Container once Started");
    assert_eq!(dry_run(&["scale", "web=2"]).iter().filter(|step| step.starts_with("Container dry-web-")).count(), 4);
    assert_eq!(dry_run(&["up", "-d", "web", "--no-deps"]).len(), 3);
    node.file("other.yml", "name: dry\nservices: {far: {image: 'registry.invalid/far:1'}}");
    let pulled = node.orca(&["up", "-d", "-f", "other.yml", "--dry-run"]);
    let pulled = String::from_utf8_lossy(&pulled.stderr).into_owned();
    assert!(pulled.contains("DRY-RUN MODE -  Image registry.invalid/far:1 Pulled"), "{pulled}");
    assert!(pulled.contains("DRY-RUN MODE -  Container dry-far-1 Started"), "{pulled}");
    assert_eq!(snapshot(&node), initial);

    node.ok(&["up", "-d", "--wait", "-f", file]);
    let running = stable_snapshot(&node);
    assert_eq!(dry_run(&["up", "-d"]), ["Container dry-db-1 Running", "Container dry-web-1 Running"]);
    let forced = dry_run(&["up", "-d", "--force-recreate", "--no-deps", "web"]);
    assert_eq!(
        forced,
        [
            "Container dry-db-1 Running",
            "Container dry-web-1 Stopped",
            "Container dry-web-1 Removed",
            "Container dry-web-1 Created",
            "Container dry-web-1 Started"
        ]
    );
    assert_eq!(dry_run(&["stop"]), ["Container dry-web-1 Stopped", "Container dry-db-1 Stopped"]);
    assert_eq!(dry_run(&["restart", "db"]), ["Container dry-db-1 Restarted"]);
    assert_eq!(dry_run(&["start"]), [""; 0]);
    assert_eq!(dry_run(&["pause", "db"]), ["Container dry-db-1 Paused"]);
    assert_eq!(dry_run(&["kill", "web"]), ["Container dry-web-1 Killed"]);
    assert_eq!(dry_run(&["exec", "web", "rm", "-rf", "/"]), ["Command \"rm -rf /\" in dry-web-1 Executed"]);
    assert_eq!(dry_run(&["cp", file, "web:/x"]).len(), 1);
    assert_eq!(dry_run(&["commit", "web", "mine"]), ["Container dry-web-1 Committed"]);
    assert_eq!(dry_run(&["pull", "--policy", "missing"]), ["Image busybox Pulled"], "`latest` is always pulled");
    assert_eq!(dry_run(&["publish", "-y", "127.0.0.1:1/app"]), ["Application 127.0.0.1:1/app Published"]);
    assert_eq!(dry_run(&["rm", "-sf", "web"]), ["Container dry-web-1 Stopped", "Container dry-web-1 Removed"]);
    let down = dry_run(&["down", "-v"]);
    assert_eq!(down[..2], ["Container dry-web-1 Stopped", "Container dry-web-1 Removed"], "dependents first");
    assert_eq!(down.last().unwrap(), "Volume dry_data Removed");
    assert!(down.contains(&"Network dry_default Removed".to_owned()));
    let refused = node.fails(1, &["compose", "-f", file, "--dry-run", "attach", "--no-stdin", "web"]);
    assert!(refused.contains("does not support --dry-run"), "a command without dry-run support is rejected: {refused}");
    assert_eq!(stable_snapshot(&node), running);
    node.ok(&["down", "-v", "-f", file]);
}

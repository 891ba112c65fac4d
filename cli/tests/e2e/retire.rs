//! Tests `orca node retire`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use tempfile::TempDir;
use testkit::Cluster;

use crate::cluster::{node_ls, start, with_busybox};
use crate::cluster_volumes::{create_database, wait_for_starts};
use crate::support::orca_binary;
use crate::users::run;
use crate::volume_moves::{fails, ok, on_disk};

/// A client with the context that `node add` would have written.
struct Laptop(TempDir);

impl Laptop {
    fn new(cluster: &Cluster, managers: usize) -> Self {
        let laptop = Self(tempfile::tempdir().unwrap());
        let sockets = Vec::from_iter(cluster.hosts.iter().map(|host| host.socket()));
        let ids = cluster.hosts.iter().map(|host| ok(host, "info -f {{.Swarm.NodeID}}").trim().into());
        let context = serde_json::json!({
            "Name": "cluster",
            "Host": sockets[0],
            "Cluster": {
                "Id": ok(cluster.host(1), "info -f {{.Swarm.Cluster.ID}}").trim(),
                "Managers": sockets[1..managers],
                "Nodes": serde_json::Map::from_iter(sockets.iter().cloned().zip(ids)),
            },
        });

        fs::create_dir(laptop.0.path().join("contexts")).unwrap();
        fs::write(laptop.0.path().join("contexts/cluster.json"), context.to_string()).unwrap();
        laptop
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(orca_binary());
        command.env_remove("ORCA_HOST").arg("--config").arg(self.0.path()).args(["-c", "cluster"]);
        command.args(args.split(' ')).stdin(Stdio::null());
        command
    }

    #[track_caller]
    fn ok(&self, args: &str) -> String {
        run(self.command(args)).unwrap_or_else(|error| panic!("{args}: {error}"))
    }

    #[track_caller]
    fn fails(&self, args: &str, expected: &[&str]) {
        let error = run(self.command(args)).unwrap_err();
        expected.iter().for_each(|words| assert!(error.contains(words), "{words}: {error}"));
    }

    /// Kills the command as soon as it reports `step`, unless it has ended by then.
    fn interrupt_at(&self, args: &str, step: &str) {
        let mut child = self.command(args).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
        lines.inspect(|line| eprintln!("{line}")).find(|line| line.contains(step));
        child.kill().unwrap();
        child.wait().unwrap();
    }

    fn knows(&self, address: &str) -> bool {
        fs::read_to_string(self.0.path().join("contexts/cluster.json")).unwrap().contains(address)
    }
}

fn create_service(cluster: &Cluster, flags: &str) {
    let create = "service create -q --network none --stop-grace-period 0s --update-monitor 1ms";
    ok(cluster.host(1), &format!("{create} {flags} busybox sleep 600"));
}

#[test]
fn only_manager_hands_over_its_role_data_and_context_across_interruptions() {
    let mut cluster = start(2);
    let dir = tempfile::tempdir().unwrap();
    let first = cluster.host(1);
    ok(first, &format!("import {} busybox", testkit::busybox(dir.path()).display()));
    cluster.form(1, 1);

    let first = cluster.host(1);
    create_database(first, "data", &["--constraint", "node.role==manager"]);
    wait_for_starts(&cluster, "db.1", 1);
    ok(first, "volume create spare");
    let laptop = Laptop::new(&cluster, 1);

    fails(first, "node retire --yes host1", "Add --address ssh://USER@HOST for host2");
    laptop.fails("node retire host1", &["Promote host2", "Move volume data", "add --yes"]);
    assert_eq!(node_ls(first), ["host1 Ready Active Leader", "host2 Ready Active"]);

    for step in ["Promoted", "Volume data", "Drained", "Demoted", "Left the cluster"] {
        laptop.interrupt_at("node retire --yes host1", step);
    }
    laptop.ok("node retire --yes host1");

    assert_eq!(node_ls(cluster.host(2)), ["host2 Ready Active Leader"]);
    cluster.wait_for("the database has its data", || {
        run(laptop.command("exec db.1 cat /d/log")).is_ok_and(|log| log == "started\nstarted\n")
    });
    assert!(on_disk(cluster.host(2)).contains("spare"));
    assert!(!laptop.knows(&first.socket()));
    assert_eq!(ok(first, "info -f {{.Swarm.LocalNodeState}}"), "inactive\n");
    assert_eq!(laptop.ok("node retire --yes host1"), "Node host1 has already been removed.\n");
    laptop.fails("node retire --yes host7", &["host7"]);
    laptop.ok("logs db");
    laptop.fails("node retire --yes host2", &["it is the last node"]);
}

#[test]
fn data_that_cannot_move_is_named_before_any_change() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let first = cluster.host(1);
    let second = cluster.host(2);
    let directory = second.data_dir().with_file_name("files");

    ok(first, "node update --availability pause host1");
    create_service(&cluster, "--name anonymous --mount type=volume,dst=/d");
    create_service(&cluster, &format!("--name path --mount type=bind,src={},dst=/d", directory.display()));
    create_service(&cluster, "--name pinned --constraint node.hostname==host2");
    create_service(&cluster, "--name cache --mount src=pages,dst=/d,volume-label=io.orca.volume.cache=true");
    ok(first, "node update --availability active host1");
    let project = "services: {app: {image: busybox, command: sleep 600, network_mode: none, volumes: ['own:/d']}}
volumes: {own: }";
    assert!(second.orca_with(&["up", "-d", "-p", "blog", "-f", "-"], project).status.success());

    let laptop = Laptop::new(&cluster, 1);
    let named = ["Service anonymous", "Service path", "Service pinned", "Project blog", "Nothing was changed"];
    laptop.fails("node retire --yes host2", &named);
    laptop.fails("node retire --yes --accept-data-loss host2", &["node.hostname"]);
    assert_eq!(node_ls(first), ["host1 Ready Active Leader", "host2 Ready Active"]);

    ok(first, "service rm pinned");
    laptop.ok("node retire --yes --accept-data-loss host2");
    assert_eq!(node_ls(first), ["host1 Ready Active Leader"]);
    assert!(on_disk(second).contains("blog_own"));
    cluster.wait_for("the services run on the first host", || ok(first, "ps -q").lines().count() == 3);
}

#[test]
fn dead_manager_is_replaced_once_the_loss_of_its_volume_is_accepted() {
    let mut cluster = start(4);
    with_busybox(&cluster);
    cluster.form(3, 1);
    ok(cluster.host(1), "volume create data");
    cluster.wait_for("the volume is reported", || ok(cluster.host(1), "volume ls --cluster").contains("data"));
    create_database(cluster.host(1), "data", &[]);
    wait_for_starts(&cluster, "db.1", 1);
    let laptop = Laptop::new(&cluster, 1);

    cluster.cut_power(1);
    let second = cluster.host(2);
    laptop.fails("node retire --yes host1", &["name a remaining manager with --address"]);

    // The managers may not have noticed the loss yet.
    let retire = format!("node retire --yes --address {} host1", second.socket());
    laptop.fails(&retire, &["Volume data: its data is on host1, which is down"]);
    laptop.ok(&format!("{retire} --accept-data-loss"));

    assert_eq!(ok(second, "node ls -q --filter role=manager").lines().count(), 3);
    assert_eq!(node_ls(second).len(), 3);
    assert!(!laptop.knows(&cluster.host(1).socket()));
    cluster.wait_for("the database starts again", || run(laptop.command("exec db.1 true")).is_ok());

    // Each of these commands needs the result of the previous one.
    ok(second, "node demote host4");
    ok(cluster.host(4), "swarm leave");
    ok(cluster.host(3), "node demote host3");
    ok(second, "node rm --force --keep-volumes host3");
}

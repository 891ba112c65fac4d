//! Follows `docs/runbooks/two-servers.md`, with the commands of its `sh` blocks.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use model::Timestamp;
use tempfile::TempDir;
use testkit::Cluster;

use crate::cluster::{node_ls, start, with_busybox};
use crate::support::orca_binary;
use crate::volume_moves::{fails, ok};

const RUNBOOK: &str = include_str!("../../../docs/runbooks/two-servers.md");

const STACK: &str = "
services:
  db:
    image: busybox
    command: [sh, -c, 'trap \"sleep 1; exit\" TERM; sleep 600 & wait']
    network_mode: none
    volumes: ['data:/data']
    deploy: {restart_policy: {delay: 0s}, update_config: {monitor: 1ms}}
volumes:
  data:
    x-orca-standby: {interval: 1s, max_pause: 30s}
";

/// A service that only the worker runs, with a secret and a volume without a standby.
const NOTES: &str = "service create -q --name notes --init --update-monitor 1ms --network host --secret key \
    --constraint node.hostname==host2 --mount src=notes,dst=/data busybox sleep 600";

/// The manager `host1` and the worker `host2`.
struct Servers {
    cluster: Cluster,
    dir: TempDir,
    lost: usize,
    survivor: usize,
}

impl Servers {
    /// Deploys the stack with its volume on the server that will be `lost`.
    fn deploy(mut cluster: Cluster, lost: usize) -> Self {
        with_busybox(&cluster);
        cluster.form(1, 1);
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("compose.yml"), STACK).unwrap();

        let survivor = 3 - lost;
        let manager = cluster.host(1);
        ok(manager, "swarm update --dispatcher-heartbeat 2s");
        // A server keeps the cluster's rules when it leaves.
        ok(manager, "firewall deny 198.51.100.7");
        ok(manager, &format!("node update --availability pause host{survivor}"));
        ok(manager, &format!("stack deploy -c {}/compose.yml shop", dir.path().display()));
        ok(manager, &format!("node update --availability active host{survivor}"));
        Self { cluster, dir, lost, survivor }
    }

    fn write(&self, service: &str, text: &str) {
        let args = ["exec", &format!("{service}.1"), "sh", "-c", &format!("echo {text} >/data/row")];
        self.cluster.wait_for("the row is written", || self.cluster.host(1).orca(&args).status.success());
    }

    fn wait_for_row(&self, service: &str, text: &str) {
        let read = || self.cluster.host(self.survivor).orca(&["exec", &format!("{service}.1"), "cat", "/data/row"]);
        self.cluster.wait_for(&format!("{service} runs"), || read().status.success());
        assert_eq!(String::from_utf8_lossy(&read().stdout).trim(), text);
    }

    /// Waits until `holder` has a standby copy with all writes so far.
    fn wait_for_copy(&self, manager: usize, holder: usize) {
        let now = Timestamp::NEVER.plus(std::time::UNIX_EPOCH.elapsed().unwrap());
        self.cluster.wait_for("the standby copy is current", || {
            let listed =
                ok(self.cluster.host(manager), "volume ls --cluster --format {{.StandbyNode}}{{.StandbyTime}}");
            let mut times = listed.lines().filter_map(|line| line.strip_prefix(&format!("host{holder}")));
            times.any(|time| model::rfc3339::parse(time.as_bytes()).is_ok_and(|at| at > now))
        });
    }

    /// Writes a row that only the standby gets, and cuts the power.
    fn lose_server(&mut self) {
        self.write("shop_db", "fresh");
        self.wait_for_copy(1, self.survivor);
        self.cluster.cut_power(self.lost);
    }

    /// Runs the commands between `heading` and the next one on `host`, and returns their output.
    fn follow(&self, host: usize, heading: &str) -> String {
        let (_, rest) = RUNBOOK.split_once(&format!("# {heading}\n")).unwrap();
        let section = rest.split("\n#").next().unwrap();
        let script: String = section.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap()).collect();
        assert!(script.contains("orca "), "{heading} has no commands");

        let survivor = self.cluster.host(self.survivor);
        let token = survivor.orca(&["swarm", "join-token", "-q", "worker"]).stdout;
        let bin = Path::new(orca_binary()).parent().unwrap();
        let mut bash = self.cluster.host(host).command("bash");
        bash.args(["-euxc", &format!("cd {}\n{script}", self.dir.path().display())]).stdin(Stdio::null());
        bash.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()));
        bash.env("ORCA_HOST", self.cluster.host(host).socket());
        bash.env("ADDRESS", survivor.address());
        bash.env("LOST", self.cluster.host(self.lost).name());
        bash.env("TARGET", self.dir.path().join("target"));
        bash.env("TOKEN", String::from_utf8_lossy(&token).trim());

        let output = bash.output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{heading}:\n{text}");
        text
    }

    /// Starts the lost server, and checks that it ends up with the standby.
    fn bring_back(&mut self) {
        self.cluster.boot(self.lost);
        self.follow(self.lost, "If the lost server returns");
        self.wait_for_copy(self.survivor, self.lost);
        self.wait_for_row("shop_db", "fresh");
    }
}

#[test]
fn manager_continues_with_the_standby_of_a_lost_worker() {
    let mut servers = Servers::deploy(start(2), 2);
    servers.lose_server();
    let is_down = || node_ls(servers.cluster.host(1)).iter().any(|line| line.starts_with("host2 Down"));
    servers.cluster.wait_for("the worker is down", is_down);

    servers.follow(1, "The worker is lost");
    servers.wait_for_row("shop_db", "fresh");
    servers.bring_back();
}

#[test]
fn deployment_on_a_surviving_worker_starts_on_its_standby() {
    let mut servers = Servers::deploy(start(2), 1);
    servers.lose_server();
    // The new daemon has no assignment for the copy.
    servers.cluster.kill_daemon(2);
    servers.cluster.start_daemon(2);

    for command in ["volume promote shop_data", "swarm init --force-new-cluster"] {
        fails(servers.cluster.host(2), command, "two-servers.md");
    }
    let left = servers.follow(2, "The manager is lost");
    assert!(left.contains("is now the volume shop_data"), "{left}");

    servers.follow(2, "Deploy again without a target");
    servers.wait_for_row("shop_db", "fresh");
    servers.bring_back();
}

#[test]
fn rebuild_on_a_surviving_worker_prefers_its_data_to_the_backups() {
    let mut servers = Servers::deploy(start(3), 1);
    let path = servers.dir.path().display().to_string();
    let manager = servers.cluster.host(1);
    let password = ok(manager, &format!("backup target create offsite {path}/target"));
    fs::write(format!("{path}/password.txt"), password).unwrap();
    assert!(manager.orca_with(&["secret", "create", "key", "-"], "tiger").status.success());
    ok(manager, NOTES);

    for (service, volume) in [("shop_db", "shop_data"), ("notes", "notes")] {
        servers.write(service, "old");
        ok(manager, &format!("backup create --target offsite {volume}"));
    }
    ok(manager, "backup create --cluster");
    servers.write("notes", "fresh");
    servers.lose_server();

    let rebuild = format!("backup rebuild {path}/target --password-file {path}/password.txt");
    fails(servers.cluster.host(3), &rebuild, "may have newer data than the backups: host2");
    fails(servers.cluster.host(2), &rebuild, "orca swarm leave --force");

    servers.follow(2, "The manager is lost");
    servers.follow(2, "Rebuild from a backup target");
    servers.wait_for_row("shop_db", "fresh");
    servers.wait_for_row("notes", "fresh");
    assert_eq!(ok(servers.cluster.host(2), "exec notes.1 cat /run/secrets/key"), "tiger");
}

//! Tests for users: their bundles, revocation and the audit log.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use testkit::{Cluster, Host};

use crate::support::{Node, orca_binary};

pub const LISTEN: [&str; 3] = ["-H", "tcp://127.0.0.1", "--tlsverify"];

/// Makes `orca` connect to the local `tcp://` listener with a bundle.
pub fn as_user(mut orca: Command, bundle: &Path, args: &[&str]) -> Command {
    orca.env("ORCA_HOST", LISTEN[1]).env("ORCA_TLS_VERIFY", "1").env("ORCA_CERT_PATH", bundle).args(args);
    orca
}

pub fn curl(node: &Node, bundle: &Path, path: &str, args: &[&str]) -> Command {
    curl_as_user(node.host_command("curl"), bundle, path, args)
}

pub fn curl_as_user(mut curl: Command, bundle: &Path, path: &str, args: &[&str]) -> Command {
    curl.args(["-sSN", "--noproxy", "*", "--fail-with-body"]);
    for (flag, file) in [("--cacert", "ca.pem"), ("--cert", "cert.pem"), ("--key", "key.pem")] {
        curl.arg(flag).arg(bundle.join(file));
    }
    curl.args(args).arg(format!("https://localhost:2376{path}"));
    curl
}

/// Returns the command's standard output and error, as an error if it failed.
pub fn run(mut command: Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[track_caller]
pub fn assert_fails(command: Command, expected: &str) {
    let error = run(command).unwrap_err();
    assert!(error.contains(expected), "{error}");
}

/// A client with an open stream.
pub struct Stream(Child);

impl Stream {
    /// Starts the client and waits for its first line.
    pub fn open(mut command: Command) -> Self {
        let mut stream = Self(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
        assert!(BufReader::new(stream.0.stdout.as_mut().unwrap()).skip_until(b'\n').unwrap() > 0, "{command:?}");
        stream
    }

    pub fn is_closed(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub fn create(node: &Node, args: &[&str]) -> PathBuf {
    node.files().join(node.ok(&[&["--config=config", "user", "create"], args].concat()).trim())
}

#[test]
fn revocation_closes_streams_and_outlasts_the_name() {
    let node = Node::start_with(&LISTEN).with_busybox();
    let orca = |bundle: &Path, args: &[&str]| as_user(node.host_command(orca_binary()), bundle, args);
    let ann = create(&node, &["ann", "--role=admin"]);
    let bob = create(&node, &["bob", "--role=viewer"]);
    let brief = create(&node, &["brief", "--role=viewer", "--ttl=1s"]);
    node.ok(&["run", "-d", "--name=web", "--stop-timeout=0", "busybox", "sh", "-c", "echo up; sleep 9999"]);
    let mut other = Stream::open(orca(&bob, &["logs", "-f", "web"]));
    let mut streams = [
        orca(&ann, &["logs", "-f", "web"]),
        curl(&node, &ann, "/containers/web/logs?follow=1&stdout=1", &[]),
        curl(&node, &ann, "/containers/web/attach?stream=1&logs=1&stdout=1", &["-XPOST"]),
    ]
    .map(Stream::open);
    assert!(!streams.iter_mut().any(Stream::is_closed));

    node.ok(&["user", "revoke", "ann"]);
    node.wait_for("ann's streams are closed", || streams.iter_mut().all(Stream::is_closed));
    let again = create(&node, &["ann", "--role=admin", "-o", "again"]);
    run(orca(&again, &["ps"])).unwrap();
    assert_fails(orca(&ann, &["ps"]), "was revoked");
    assert_fails(curl(&node, &ann, "/_ping", &[]), r#"{"message":"the certificate was revoked"#);
    node.wait_for("brief expires", || run(orca(&brief, &["ps"])).is_err_and(|error| error.contains("has expired")));
    assert_eq!(node.ok(&["user", "ls", "--format={{.Name}} {{.Status}}"]), "ann active\nbob active\nbrief expired\n");
    assert!(!other.is_closed());

    node.ok(&["user", "revoke", "--all"]);
    node.wait_for("bob's stream is closed", || other.is_closed());
    let fresh = create(&node, &["fresh", "--role=viewer"]);
    run(orca(&fresh, &["ps"])).unwrap();
    assert_ne!(std::fs::read(fresh.join("ca.pem")).unwrap(), std::fs::read(bob.join("ca.pem")).unwrap());
}

#[test]
fn renewal_keeps_connections_open_until_the_overlap_ends() {
    let node = Node::start_with(&LISTEN).with_busybox();
    let orca = |bundle: &Path, args: &[&str]| as_user(node.host_command(orca_binary()), bundle, args);
    let renew = |args: &[&str]| {
        node.files().join(node.ok(&[&["--config=config", "user", "renew", "ann"], args].concat()).trim())
    };
    let first = create(&node, &["ann", "--role=viewer"]);
    assert_eq!(first, node.files().join("config/users/ann"));
    node.ok(&["run", "-d", "--name=web", "--stop-timeout=0", "busybox", "sh", "-c", "echo up; sleep 9999"]);
    let mut stream = Stream::open(orca(&first, &["logs", "-f", "web"]));
    let expiry = node.ok(&["user", "ls", "--format={{.Expires}}"]);

    let second = renew(&[]);
    assert_eq!(second, node.files().join("config/users/ann-2"));
    run(orca(&first, &["ps"])).unwrap();
    run(orca(&second, &["ps"])).unwrap();
    assert_eq!(node.ok(&["user", "ls", "--format={{.Overlap}}"]), expiry);
    assert!(!stream.is_closed());

    let third = renew(&["-o", "third", "--overlap=0s"]);
    node.wait_for("the stream is closed", || stream.is_closed());
    assert_fails(orca(&second, &["ps"]), "ask an admin for a new one");
    assert_fails(orca(&third, &["stop", "web"]), "ann has the viewer role");
}

#[test]
fn audit_log_names_the_user_of_changes_and_denials() {
    let mut node = Node::start_with(&LISTEN).with_busybox();
    let orca = |bundle: &Path, args: &[&str]| run(as_user(node.host_command(orca_binary()), bundle, args));
    let ann = create(&node, &["ann", "--role=admin"]);
    let bob = create(&node, &["bob", "--role=viewer"]);
    orca(&ann, &["run", "-d", "--name=web", "-e", "PASSWORD=tiger", "busybox", "sleep", "9999"]).unwrap();
    orca(&ann, &["exec", "web", "echo", "tiger"]).unwrap();
    orca(&bob, &["volume", "create"]).unwrap_err();
    run(curl(&node, &bob, "/containers/web?force=1", &["-XDELETE"])).unwrap_err();
    run(curl(&node, &ann, "/containers/web?force=1", &["-XDELETE"])).unwrap();
    orca(&ann, &["user", "revoke", "bob"]).unwrap();
    orca(&bob, &["ps"]).unwrap_err();
    node.kill_daemon();
    node.start_daemon();

    let log = node.ok(&["system", "audit", "--format={{.By}} {{.Action}} {{.Kind}} {{.Name}} {{.Changes}}"]);
    let mut lines = log.lines();
    for expected in [
        "ann create container web busybox",
        "ann exec container web echo",
        "bob deny request Node/CreateVolume",
        "bob deny request DELETE /containers/web",
        "ann remove container",
        "ann revoke user bob",
        "bob deny request connect from 127.0.0.1",
    ] {
        assert!(lines.any(|line| line.starts_with(expected)), "{expected}:\n{log}");
    }
    assert!(!log.contains("tiger"), "{log}");
}

#[test]
fn only_managers_in_contact_with_the_leader_accept_users() {
    let mut cluster = Cluster::empty(Path::new(orca_binary()), None);
    (0..4).for_each(|_| cluster.add(&LISTEN));
    cluster.form(3, 1);
    let dir = tempfile::tempdir().unwrap();
    let first = cluster.host(1);
    let ann = dir.path().join("ann");
    let orca = |host, args: &[&str]| as_user(cluster.host(host).command(orca_binary()), &ann, args);
    first.ok(&["user", "create", "ann", "--role=admin", "-o", ann.to_str().unwrap()]);
    for host in [2, 3] {
        cluster.wait_for("the manager accepts ann", || run(orca(host, &["volume", "create", "data"])).is_ok());
    }
    let mut connected = Stream::open(orca(2, &["events", "--since=1", "--filter=type=volume"]));
    // `orca events` would wait for the end of the partition.
    let mut isolated = Stream::open(curl_as_user(cluster.host(3).command("curl"), &ann, "/events?since=1", &[]));
    assert_fails(orca(4, &["ps"]), "only connect to an unlocked manager");
    cluster.host(4).ok(&["volume", "create", "data"]);
    cluster.wait_for("the audit log includes all nodes", || {
        let output = first.orca(&["system", "audit", "--filter=name=data", "--format={{.Node}} {{.By}}"]);
        let log = String::from_utf8_lossy(&output.stdout);
        ["host2 ann", "host3 ann", "host4 root@"].iter().all(|entry| log.contains(entry))
    });
    let error = cluster.host(4).fails(&["system", "audit"]);
    assert!(error.contains("only this node's local changes"), "{error}");

    cluster.unplug(3);
    cluster.wait_for("ann is revoked", || {
        first.orca(&["user", "revoke", "ann"]);
        run(orca(2, &["ps"])).is_err_and(|error| error.contains("was revoked"))
    });
    assert_fails(orca(3, &["volume", "ls"]), "try another manager");
    cluster.wait_for("the streams are closed", || connected.is_closed() && isolated.is_closed());
}

#[test]
fn every_manager_listens_while_the_cluster_has_users() {
    let mut cluster = crate::cluster::start(2);
    cluster.form(1, 1);
    let first = cluster.host(1);
    let listens = |host: &Host| host.in_netns(|| TcpStream::connect("127.0.0.1:2376").is_ok());
    assert!(!listens(first));

    let bundle = first.ok(&["--config=config", "user", "create", "ann", "--role=viewer"]);
    let bundle = first.data_dir().with_file_name("files").join(bundle.trim());
    let config = tempfile::tempdir().unwrap();
    let orca = |host: &Host, args: &[&str]| {
        let mut command = host.command(orca_binary());
        command.env_remove("ORCA_HOST").arg("--config").arg(config.path()).args(args);
        run(command)
    };
    orca(cluster.host(2), &["context", "import", "prod", bundle.to_str().unwrap()]).unwrap();
    orca(cluster.host(2), &["-c", "prod", "node", "ls"]).unwrap();
    assert!(!listens(cluster.host(2)));

    first.ok(&["node", "promote", "host2"]);
    cluster.stop_daemon(2);
    cluster.start_daemon(2);
    cluster.wait_for("the second manager accepts the user", || {
        run(as_user(cluster.host(2).command(orca_binary()), &bundle, &["node", "ls"])).is_ok()
    });

    cluster.host(1).ok(&["user", "revoke", "--all"]);
    cluster.wait_for("no manager listens", || !cluster.hosts.iter().any(listens));
}

#[test]
fn restore_accepts_no_earlier_key_or_token_unless_asked() {
    let node = Node::start_with(&LISTEN);
    let orca = |bundle: &Path| as_user(node.host_command(orca_binary()), bundle, &["secret", "ls"]);
    let token = || node.ok(&["swarm", "join-token", "-q", "manager"]);
    let restore = |flags: &[&str]| {
        node.ok(&["swarm", "leave", "--force"]);
        let restore = ["swarm", "restore", "--discard", "--key-file=key", "--advertise-addr=127.0.0.1", "backup"];
        node.ok(&[&restore, flags].concat())
    };

    node.ok(&["swarm", "init", "--advertise-addr=127.0.0.1"]);
    let ann = create(&node, &["ann", "--role=admin"]);
    let old_token = token();
    node.file("key", &node.ok(&["swarm", "backup", "-q", "backup"]));
    node.ok(&["user", "revoke", "ann"]);

    let text = restore(&[]);
    assert!(text.contains("locked out"), "{text}");
    assert!(text.contains("ann (admin)"), "{text}");
    assert_ne!(token(), old_token);

    let renewed = node.files().join(node.ok(&["--config=config", "user", "renew", "ann", "-o", "renewed"]).trim());
    node.wait_for("the new key works", || run(orca(&renewed)).is_ok());
    assert_fails(orca(&ann), "revoked");

    restore(&["--keep-users"]);
    node.wait_for("the key of the backup works", || run(orca(&ann)).is_ok());
}

#[test]
fn deployer_cannot_change_a_project_with_the_name_of_its_stack() {
    let node = Node::start_with(&LISTEN).with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr=127.0.0.1"]);
    node.file("compose.yml", "name: shop\nservices: {db: {image: busybox, command: sleep 600, stop_signal: KILL}}");
    node.ok(&["up", "-d"]);
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop", "--read-all"]);
    let ann = create(&node, &["ann", "--role=viewer", "--stack=shop"]);
    for command in [&["ps", "--all"][..], &["compose", "ls"][..]] {
        let text = run(as_user(node.host_command(orca_binary()), &ann, command)).unwrap();
        assert!(!text.contains("shop-db") && !text.contains("running"), "{text}");
    }

    assert_fails(as_user(node.host_command(orca_binary()), &ci, &["down", "-p", "shop"]), "requires the deployer role");
    node.ok(&["exec", "shop-db-1", "true"]);
}

//! Tests that CA rotation and certificate renewal work without interrupting the cluster.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::time::Duration;

use api::identity::NodeKey;
use manager::state::State;
use model::Timestamp;
use testkit::{Cluster, Host};

use crate::cluster::{deploy, node_ls, start, task_nodes, with_busybox};

/// Returns a host's persisted cluster membership, `swarm/node.json`.
pub fn read_membership(host: &Host) -> serde_json::Value {
    let text = std::fs::read_to_string(host.data_dir().join("swarm/node.json")).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Returns a host's leaf certificate as PEM.
pub fn certificate(host: &Host) -> String {
    let chain = read_membership(host)["certificate"].as_str().unwrap().to_owned();
    chain.split_inclusive("-----END CERTIFICATE-----").next().unwrap().to_owned()
}

/// Returns the replicated cluster state, including secrets, by reading a backup.
pub fn read_cluster_state(host: &Host) -> State {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    let key = host.ok(&["swarm", "backup", "-q", path.to_str().unwrap()]).trim().parse().unwrap();
    manager::backups::cluster::format::open(std::fs::File::open(path).unwrap(), &key).unwrap().state
}

/// Replaces the certificate of a stopped host with one that was issued `age` ago and is valid for `validity`.
fn backdate_certificate(host: &Host, state: &State, age: Duration, validity: Duration) {
    let mut membership = read_membership(host);
    let key = std::fs::read_to_string(host.data_dir().join("swarm/key.pem")).unwrap();
    let public_key = &NodeKey::from_pem(&key).unwrap().public;
    let current = api::identity::peer(&api::identity::certificate(&certificate(host)).unwrap()).unwrap();
    let request = manager::nodes::ca::Request {
        node: current.node,
        role: current.role,
        cluster: current.cluster,
        public_key,
        validity,
    };
    let then = Timestamp(manager::raft::store::now().0 - i64::try_from(age.as_nanos()).unwrap());
    let identity = state.cluster.as_ref().unwrap().identity.as_ref().unwrap();
    let issued = manager::nodes::ca::issue(identity, request, then).unwrap();
    (membership["issued_at"], membership["expires_at"]) = (then.0.into(), issued.expires_at.0.into());
    membership["certificate"] = issued.chain.into();
    std::fs::write(host.data_dir().join("swarm/node.json"), membership.to_string()).unwrap();
}

/// Script that creates a CA and a TLS certificate for its signing server.
const CREATE_CA_SCRIPT: &str = "cd $0; new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $new -keyout ca.key -out ca.pem -days 30 -subj /CN=outside
openssl req $new -keyout server.key -out server.csr -subj /CN=signer
echo subjectAltName=IP:10.77.0.200 > server.ext
openssl x509 -req -in server.csr -CA ca.pem -CAkey ca.key -days 30 -extfile server.ext -out server.pem
cat ca.pem >> clients.pem";

/// CFSSL signing profiles: one for node certificates, one for cross-signing a successor CA.
const PROFILES: &str = r#"{"signing": {
"default": {"expiry": "720h", "usages": ["digital signature", "server auth", "client auth"]},
"profiles": {"CA": {"expiry": "720h", "usages": ["cert sign", "crl sign"], "ca_constraint": {"is_ca": true}}}}}"#;

/// Script that runs CFSSL until its standard input is closed.
const SERVE_SCRIPT: &str = "cd $0; cfssl serve -address 10.77.0.200 -ca ca.pem -ca-key ca.key -config profiles.json \
-tls-cert server.pem -tls-key server.key -mutual-tls-ca clients.pem & cat; kill $!; wait";

const SIGN_URL: &str = "https://10.77.0.200:8888/api/v1/cfssl/sign";

/// An external CA, run with Cloudflare's CFSSL. It accepts signing requests from clients whose certificate was issued
/// by the cluster's CA or by this CA.
pub struct CfsslServer {
    server: Child,
    dir: tempfile::TempDir,
}

impl CfsslServer {
    /// Starts CFSSL on a host outside the cluster. `ca` is the cluster's CA certificate as PEM.
    pub fn start(cluster: &Cluster, ca: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("clients.pem"), ca).unwrap();
        std::fs::write(dir.path().join("profiles.json"), PROFILES).unwrap();
        cluster.outside("10.77.0.200/24", "fd77::200/64");
        let created = cluster.outside_command("sh").args(["-ec", CREATE_CA_SCRIPT]).arg(dir.path()).output().unwrap();
        assert!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));

        let mut server = cluster.outside_command("sh");
        let server = server.args(["-c", SERVE_SCRIPT]).arg(dir.path()).stdin(Stdio::piped()).stderr(Stdio::null());
        let server = server.spawn().unwrap();

        // The server requires a client certificate, so any curl exit code except 7 (cannot connect) means that it is
        // listening.
        let listens =
            || cluster.outside_command("curl").args(["-sk", SIGN_URL]).output().unwrap().status.code() != Some(7);
        cluster.wait_for("cfssl listens", listens);
        Self { server, dir }
    }

    /// Returns the value for `--external-ca`.
    pub fn flag(&self) -> String {
        format!("protocol=cfssl,url={SIGN_URL},cacert={}", self.dir.path().join("ca.pem").display())
    }

    /// Returns the CA certificate as PEM.
    pub fn certificate(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("ca.pem")).unwrap()
    }
}

impl Drop for CfsslServer {
    fn drop(&mut self) {
        drop(self.server.stdin.take());
        self.server.wait().unwrap();
    }
}

fn all_are_ready(cluster: &Cluster, count: usize) -> bool {
    let nodes = node_ls(cluster.host(1));
    nodes.len() == count && nodes.iter().all(|line| line.contains(" Ready "))
}

#[test]
fn ca_rotation_does_not_interrupt_cluster() {
    let mut cluster = start(4);
    with_busybox(&cluster);
    cluster.form(2, 1);
    cluster.wait_for("three nodes are ready", || all_are_ready(&cluster, 3));
    deploy(cluster.host(1), 3);
    cluster.wait_for("all tasks are running", || task_nodes(cluster.host(1)).len() == 3);

    let current = |cluster: &Cluster| {
        let id = cluster.host(2).ok(&["ps", "-q", "--filter", "name=shop_web", "--last", "9"]);
        id.lines().map(str::to_owned).collect::<BTreeSet<String>>()
    };
    let containers = current(&cluster);

    // Connections outlive the certificates that they were opened with.
    let cat = ["exec", "-i", containers.first().unwrap(), "cat"];
    let mut echo = cluster.host(1).orca_command(&cat);
    let mut echo = echo.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut stdout = BufReader::new(echo.stdout.take().unwrap()).lines();
    let mut assert_echoes = |line: &str| {
        writeln!(echo.stdin.as_mut().unwrap(), "{line}").unwrap();
        assert_eq!(stdout.next().unwrap().unwrap(), line);
    };
    assert_echoes("before");

    let before = cluster.host(2).ok(&["swarm", "ca"]);
    assert!(before.starts_with("-----BEGIN CERTIFICATE-----"));
    let token = cluster.host(1).ok(&["swarm", "join-token", "-q", "worker"]);
    let certificates: Vec<String> = (1..=3).map(|number| certificate(cluster.host(number))).collect();

    // Stop one node. The rotation waits for it, and the cluster trusts both CAs in the meantime.
    cluster.stop_daemon(3);
    let first = cluster.host(1);
    let trusted = |host: &Host| read_membership(host)["ca"].as_str().unwrap().to_owned();
    let managers = [first, cluster.host(2)];

    // Start a rotation to an external CA that disappears before the rotation completes. A second rotation then replaces
    // it.
    let cfssl = CfsslServer::start(&cluster, &before);
    let external = format!("protocol=cfssl,url={SIGN_URL}");
    assert!(first.fails(&["swarm", "ca", "--rotate", "--external-ca", &external]).contains("cacert=FILE"));

    first.ok(&["swarm", "ca", "--rotate", "--detach", "--external-ca", &cfssl.flag()]);
    let abandoned = cfssl.certificate();
    cluster.wait_for("the managers also trust the external CA", || {
        managers.iter().all(|host| trusted(host) == before.clone() + &abandoned)
    });
    drop(cfssl);

    // If the external CA is unreachable, `swarm init` falls back to the built-in CA and still applies the other flags.
    let fourth = cluster.host(4);
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(ca.path(), &abandoned).unwrap();
    let external = format!("{external},cacert={}", ca.path().display());
    let init = ["swarm", "init", "--advertise-addr", "10.77.0.4", "--autolock", "--external-ca", &external];
    let init_output = fourth.orca(&init);
    let stdout = String::from_utf8_lossy(&init_output.stdout);
    let error = String::from_utf8_lossy(&init_output.stderr);
    assert!(!init_output.status.success(), "{init_output:?}");
    assert!(error.contains("still uses its internal CA"), "{init_output:?}");
    assert!(stdout.contains("swarm join --token"), "{stdout}");
    assert!(stdout.contains("ORCAKEY-1-"), "{stdout}");

    fourth.ok(&["swarm", "leave", "--force"]);
    let join = ["swarm", "join", "--token", token.trim(), &first.address()];
    let error = cluster.host(4).fails(&join);
    assert!(error.contains(&format!("external CA at {SIGN_URL}")), "{error}");

    first.ok(&["swarm", "ca", "--rotate", "--detach"]);
    let is_replaced = |host: &&Host| trusted(host).starts_with(&before) && !trusted(host).contains(&abandoned);
    cluster.wait_for("the managers trust the replacement CA instead", || managers.iter().all(is_replaced));
    assert_eq!(cluster.host(2).ok(&["swarm", "ca"]), before, "the rotation is not complete yet");

    cluster.host(2).ok(&["swarm", "join-token", "--rotate", "-q", "manager"]);
    // A token from before the rotation still works while the rotation is in progress.
    cluster.host(4).ok(&join);
    let mut follower = cluster.host(2).orca_command(&["swarm", "ca", "--rotate"]);
    let follower = follower.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    cluster.start_daemon(3);

    let output = follower.wait_with_output().unwrap();
    let after = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    assert!(after.starts_with("-----BEGIN"), "{stderr}");
    assert!(stderr.is_empty() || stderr.contains("host3"), "{stderr}");
    assert_ne!(after, before);

    // Every node has a certificate from the new CA and trusts only that CA.
    cluster.wait_for("every node trusts only the new CA", || {
        (1..=4).all(|number| read_membership(cluster.host(number))["ca"].as_str() == Some(&*after))
    });
    cluster.wait_for("four nodes are ready", || all_are_ready(&cluster, 4));

    let now: BTreeSet<String> = (1..=3).map(|number| certificate(cluster.host(number))).collect();
    assert!(certificates.iter().all(|before| !now.contains(before)));
    assert!(current(&cluster).is_superset(&containers), "no container on a running node was restarted");
    assert_echoes("after");

    // The worker opens a new tunnel, although its session is older than its certificate.
    cluster.host(1).ok(&["volume", "snapshot", "ls", "--node", "host3"]);
    drop(echo.stdin.take());
    assert!(echo.wait().unwrap().success());

    // Simulate downtime during which all certificates expire, except one that has half its validity left.
    let state = read_cluster_state(cluster.host(1));
    let day = Duration::from_secs(86_400);
    (1..=4).for_each(|number| cluster.kill_daemon(number));
    for (number, validity) in [(1, day), (2, day), (3, 20 * day), (4, day)] {
        backdate_certificate(cluster.host(number), &state, 10 * day, validity);
    }

    let half = certificate(cluster.host(3));
    (1..=3).for_each(|number| cluster.start_daemon(number));
    let first = cluster.host(1);
    cluster.wait_for("the managers have a leader again", || node_ls(first).len() == 4);
    first.ok(&["node", "rm", "--force", "host4"]);
    cluster.wait_for("all nodes are ready and host3 has renewed its certificate", || {
        all_are_ready(&cluster, 3) && certificate(cluster.host(3)) != half
    });
    assert_eq!(first.ok(&["swarm", "ca"]), *after);

    // A node that was removed in the meantime cannot rejoin, and tokens from before the rotation are invalid.
    cluster.start_daemon(4);
    let first = cluster.host(1);
    let fourth = cluster.host(4);
    cluster
        .wait_for("host4 reports its expired certificate", || fourth.ok(&["info"]).contains("certificate has expired"));
    fourth.ok(&["swarm", "leave", "--force"]);

    let error = fourth.fails(&["swarm", "join", "--token", token.trim(), &first.address()]);
    assert!(error.contains("not a manager of the cluster that issued the join token"), "{error}");
    let token = first.ok(&["swarm", "join-token", "-q", "worker"]);
    fourth.ok(&["swarm", "join", "--token", token.trim(), &first.address()]);
}

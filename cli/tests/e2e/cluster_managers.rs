//! Tests for managers that join late, leave, or return with a lost or stale disk, and for garbage traffic and
//! unauthorized calls.

use std::io::Write;
use std::os::unix::net::UnixStream;

use testkit::{Cluster, Host};

use crate::cluster::{deploy, node_ls, start, task_nodes, with_busybox};

/// Writes so many bytes that the Raft log is compacted twice, which deletes its first entries.
fn fill_raft_log(host: &Host) {
    let content = "x".repeat(1_000_000);
    for _ in 0..36 {
        assert!(host.orca_with(&["config", "create", "filler", "-"], &content).status.success());
        host.ok(&["config", "rm", "filler"]);
    }
}

fn reachable_managers(cluster: &Cluster, via: usize) -> usize {
    let nodes = node_ls(cluster.host(via));
    nodes.iter().filter(|line| line.ends_with("Reachable") || line.ends_with("Leader")).count()
}

fn leader(cluster: &Cluster, via: usize) -> Option<usize> {
    let nodes = node_ls(cluster.host(via));
    let line = nodes.iter().find(|line| line.ends_with(" Leader"))?;
    line.split(' ').next()?.strip_prefix("host")?.parse().ok()
}

fn write_label(host: &Host, value: &str) {
    host.ok(&["node", "update", "--label-add", &format!("{value}=yes"), "host1"]);
}

fn has_label(host: &Host, value: &str) -> bool {
    let output = host.orca(&["node", "inspect", "-f", "{{json .Spec.Labels}}", "host1"]);
    String::from_utf8_lossy(&output.stdout).contains(value)
}

#[test]
fn managers_catch_up_after_late_join_or_disk_loss() {
    let mut cluster = start(3);
    let first = cluster.host(1).address();
    cluster.host(1).ok(&["swarm", "init", "--advertise-addr", &first]);
    write_label(cluster.host(1), "early");
    fill_raft_log(cluster.host(1));

    for number in [2, 3] {
        let token = cluster.host(1).ok(&["swarm", "join-token", "-q", "manager"]);
        cluster.host(number).ok(&["swarm", "join", "--token", token.trim(), &first]);
    }

    assert_eq!(reachable_managers(&cluster, 2), 3);
    // Entries that were compacted from the log arrive in a Raft snapshot.
    let snapshot = cluster.host(2).data_dir().join("raft/snapshot");
    assert!(snapshot.exists());
    assert!(has_label(cluster.host(2), "early"));

    // The leader demotes itself and is then promoted again.
    let old_leader = leader(&cluster, 1).unwrap();
    let name = cluster.host(old_leader).name();
    cluster.host(old_leader).ok(&["node", "demote", &name]);
    let other = old_leader % 3 + 1;
    cluster.wait_for("another manager becomes leader", || leader(&cluster, other).is_some_and(|now| now != old_leader));
    cluster.wait_for("the demoted node reports that it is a worker", || {
        cluster.host(old_leader).ok(&["info"]).contains("  Is Manager: false")
    });
    write_label(cluster.host(other), "without");
    cluster.host(other).ok(&["node", "promote", &name]);
    cluster.wait_for("three managers are reachable again", || reachable_managers(&cluster, other) == 3);
    cluster.wait_for("the promoted manager has caught up", || has_label(cluster.host(old_leader), "without"));

    // A manager returns without its Raft data. It catches up while the others stay available.
    cluster.cut_power(old_leader);
    std::fs::remove_dir_all(cluster.host(old_leader).data_dir().join("raft")).unwrap();
    write_label(cluster.host(other), "meanwhile");
    cluster.boot(old_leader);

    cluster.wait_for("the wiped manager has rejoined and caught up", || {
        reachable_managers(&cluster, other) == 3
            && node_ls(cluster.host(other)).len() == 3
            && has_label(cluster.host(old_leader), "meanwhile")
    });

    write_label(cluster.host(old_leader), "after");
    cluster.wait_for("all managers have the label", || (1..=3).all(|number| has_label(cluster.host(number), "after")));
    // A manager returns with an old copy of its disk, which lacks entries that it has acknowledged.
    let data = cluster.host(old_leader).data_dir();
    let now = data.join("raft");
    let before = data.join("yesterday");
    cluster.stop_daemon(old_leader);
    assert!(std::process::Command::new("cp").args(["-a"]).args([&now, &before]).status().unwrap().success());

    cluster.start_daemon(old_leader);
    (0..20).for_each(|number| write_label(cluster.host(old_leader), &format!("day{number}")));
    cluster.kill_daemon(old_leader);
    std::fs::remove_dir_all(&now).unwrap();
    sys::fs::rename(&before, &now).unwrap();
    cluster.start_daemon(old_leader);
    write_label(cluster.host(other), "today");

    cluster.wait_for("the stale manager has caught up", || {
        let output = cluster.host(other).orca(&["swarm", "verify"]);
        output.status.success() && String::from_utf8_lossy(&output.stdout).lines().count() == 4
    });
    assert!(has_label(cluster.host(old_leader), "day19"));
    assert!(has_label(cluster.host(old_leader), "today"));
}

/// Creates configs while a very large request uses up the leader's write budget, until one is refused. Returns the
/// names of the acknowledged configs and of the refused one.
async fn write_until_refused(host: &Host) -> (Vec<String>, String) {
    use api::control::{CreateConfigRequest, RemoveStackRequest};
    let channel = api::client::connect(&api::client::Endpoint::parse(&host.socket()).unwrap()).await.unwrap();
    let mut plain = api::control::control_client::ControlClient::new(channel.clone());
    let mut retrying = api::client::control_client(channel, api::client::CallPolicy::default());
    let config = |name: &str| CreateConfigRequest {
        spec: Some(api::types::ConfigSpec { name: name.into(), data: vec![1], ..Default::default() }),
    };
    let mut acknowledged = Vec::new();
    let mut names = (0..).map(|number| format!("config{number}"));
    for _ in 0..20 {
        let mut client = plain.clone();
        let request = RemoveStackRequest { stack: "missing".into(), services: vec!["x".repeat(1 << 10); 8 << 10] };
        let large = tokio::spawn(async move { client.remove_stack(request).await });
        for name in names.by_ref().take_while(|_| !large.is_finished()) {
            match plain.create_config(config(&name)).await {
                Ok(_) => acknowledged.push(name),
                Err(status) if api::overload::is_refusal(&status) => {
                    retrying.create_config(config("retried")).await.unwrap();
                    acknowledged.push("retried".into());
                    return (acknowledged, name);
                }
                Err(status) => assert!(api::client::retry::is_transient(&status), "{status}"),
            }
        }
    }
    panic!("no write was refused");
}

#[test]
fn overload_refusal_passes_through_a_follower_and_loses_no_write() {
    let mut cluster = start(3);
    cluster.form(3, 0);
    assert_eq!(reachable_managers(&cluster, 2), 3);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (acknowledged, refused) = runtime.block_on(write_until_refused(cluster.host(2)));
    cluster
        .wait_for("all managers have the same state", || cluster.host(2).orca(&["swarm", "verify"]).status.success());
    cluster.kill_daemon(1);

    let list = ["config", "ls", "--format", "{{.Name}}"];
    cluster.wait_for("a new leader is elected", || cluster.host(2).orca(&list).status.success());
    let stored = cluster.host(2).ok(&list);
    let is_stored = |name: &String| stored.lines().any(|line| line == name);
    assert!(acknowledged.iter().all(is_stored), "{acknowledged:?}, {refused}: {stored}");
    assert!(!is_stored(&refused), "{acknowledged:?}, {refused}: {stored}");
}

#[test]
fn returning_manager_follows_leader_promoted_in_its_absence() {
    let mut cluster = start(4);
    cluster.form(3, 1);
    assert_eq!(reachable_managers(&cluster, 3), 3);
    cluster.wait_for("all managers have recorded the worker", || {
        cluster.host(3).orca(&["swarm", "verify"]).status.success()
    });
    cluster.stop_daemon(3);

    let first = cluster.host(1);
    first.ok(&["node", "promote", "host4"]);
    cluster.wait_for("host4 is a manager", || node_ls(first).contains(&"host4 Ready Active Reachable".to_owned()));
    first.ok(&["node", "demote", "host1"]);
    cluster.wait_for("two managers are reachable", || reachable_managers(&cluster, 4) == 2);

    // Restart host2, which transfers leadership on shutdown, until host4 is the leader.
    while leader(&cluster, 4) != Some(4) {
        cluster.stop_daemon(2);
        cluster.start_daemon(2);
        cluster.wait_for("both managers are reachable", || reachable_managers(&cluster, 4) == 2);
    }

    write_label(cluster.host(4), "meanwhile");
    cluster.start_daemon(3);
    cluster.wait_for("host3 is reachable again", || reachable_managers(&cluster, 4) == 3);
    assert!(has_label(cluster.host(3), "meanwhile"));
}

/// The leader transfers leadership while its leave request is in flight, so the request must be retried on the other
/// manager.
#[test]
fn leader_leaving_swarm_waits_for_its_removal_from_raft() {
    let mut cluster = start(2);
    cluster.form(2, 0);
    cluster.wait_for("two managers are reachable", || reachable_managers(&cluster, 2) == 2);
    let first = cluster.host(1);
    let second = cluster.host(2);
    cluster.wait_for("both managers list both addresses", || {
        [first, second].iter().all(|host| host.ok(&["info"]).matches(":2377").count() >= 2)
    });

    let old_leader = leader(&cluster, 1).unwrap();
    let left = cluster.host(old_leader).orca(&["swarm", "leave", "--force"]);
    assert!(left.status.success(), "{left:?}");
    assert!(left.stderr.is_empty(), "{left:?}");

    let other = cluster.host(3 - old_leader);
    assert_eq!(other.ok(&["node", "ls", "--format", "{{.ManagerStatus}}"]).trim(), "Leader");
    write_label(other, "alone");

    // The agent of the node that left may have sent one last heartbeat, so the node's status can lag.
    cluster
        .wait_for("the node that left is down", || node_ls(other).contains(&format!("host{old_leader} Down Active")));
}

/// Returns a host's TLS identity.
pub fn identity(host: &Host) -> api::tls::Identity {
    let read = |name: &str| std::fs::read_to_string(host.data_dir().join("swarm").join(name)).unwrap();
    let membership: serde_json::Value = serde_json::from_str(&read("node.json")).unwrap();
    let text = |name: &str| membership[name].as_str().unwrap().to_owned();
    api::tls::Identity { ca: text("ca"), cert: text("certificate"), key: read("key.pem") }
}

/// Asserts that a worker is denied calls that are reserved for managers or for another node.
async fn assert_worker_calls_are_denied(worker: api::tls::Identity, manager: String, manager_cert: String) {
    use api::control::GetClusterRequest;
    use api::control::control_client::ControlClient;
    use api::dispatcher::dispatcher_client::DispatcherClient;
    use api::dispatcher::{AgentMessage, Hello, agent_message};
    use api::swarm::membership_client::MembershipClient;
    use api::swarm::raft_client::RaftClient;
    use api::swarm::{IssueNodeCertificateRequest, JoinRaftRequest, RaftMessage};

    let own_public_key = api::identity::NodeKey::from_pem(&worker.key).unwrap().public;
    let config = std::sync::Arc::new(worker.client().unwrap());
    let address = format!("{manager}:2377").parse().unwrap();
    let channel = api::remote::connect_manager(address, config, testkit::TIMEOUT).await.unwrap();
    let denied = |status: tonic::Status, reason: &str| {
        assert_eq!(status.code(), tonic::Code::PermissionDenied, "{status}");
        assert!(status.message().contains(reason), "{status}");
    };
    let mut control = ControlClient::new(channel.clone());
    denied(control.get_cluster(GetClusterRequest::default()).await.unwrap_err(), "cannot be called by a worker");

    // Pretend to forward the request on behalf of a manager.
    let mut request = tonic::Request::new(GetClusterRequest::default());
    request.metadata_mut().insert("orca-on-behalf-of", manager_cert.parse().unwrap());
    denied(control.get_cluster(request).await.unwrap_err(), "only managers can forward requests");
    let mut membership = MembershipClient::new(channel.clone());
    let enlist = JoinRaftRequest { raft: 7, address: "10.77.0.2:2377".into() };
    denied(membership.join_raft(enlist).await.unwrap_err(), "cannot be called by a worker");

    let other = model::NodeId::from_random(7).to_string();
    let issue = IssueNodeCertificateRequest {
        node: other,
        public_key: own_public_key,
        ..IssueNodeCertificateRequest::default()
    };

    denied(membership.issue_node_certificate(issue).await.unwrap_err(), "only request certificates for itself");
    let vote = RaftClient::new(channel.clone()).vote(RaftMessage { format: 1, ..RaftMessage::default() }).await;
    denied(vote.unwrap_err(), "cannot be called by a worker");

    // A session opened under another node's ID must be denied, because it would receive that node's secrets.
    let node = model::NodeId::from_random(7).to_string();
    let description = Some(api::types::NodeDescription::default());
    let hello = Hello { protocol: api::version::SESSION.lowest, node, description, ..Hello::default() };
    let hello = AgentMessage { message: Some(agent_message::Message::Hello(hello)) };
    let session = DispatcherClient::new(channel).session(tokio_stream::once(hello)).await;
    denied(session.unwrap_err(), "the certificate does not belong to node");
}

/// Asserts that a token holder cannot join as an existing node, whose ID and public key are not secret.
async fn assert_cannot_impersonate_node(token: &str, manager: &str, victim: api::tls::Identity) {
    let token: model::JoinToken = token.trim().parse().unwrap();
    let config = api::tls::pinned_client(token.digest).unwrap().into();
    let address = format!("{manager}:2377").parse().unwrap();
    let channel = api::remote::connect_manager(address, config, testkit::TIMEOUT).await.unwrap();
    let request = api::swarm::IssueNodeCertificateRequest {
        secret: token.secret.reveal().to_vec(),
        node: api::identity::peer(&api::identity::certificate(&victim.cert).unwrap()).unwrap().node.to_string(),
        public_key: api::identity::NodeKey::from_pem(&victim.key).unwrap().public,
        address: "10.77.0.99".into(),
        ..Default::default()
    };

    let status = api::swarm::membership_client::MembershipClient::new(channel)
        .issue_node_certificate(request)
        .await
        .unwrap_err();
    assert!(status.message().contains("not signed with its key"), "{status}");
}

#[test]
fn garbage_traffic_and_forged_calls_are_rejected() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let first = cluster.host(1);
    deploy(first, 2);
    cluster.wait_for("each node runs one task", || task_nodes(first) == ["host1", "host2"]);

    let address = first.address();
    let script = format!(
        "trap '' PIPE; for i in 1 2 3 4 5 6 7 8; do head -c 60000 /dev/urandom > /dev/tcp/{address}/2377; \
         printf 'GET / HTTP/1.1\\r\\nHost: x\\r\\n\\r\\n' > /dev/tcp/{address}/2377; \
         printf '\\026\\003\\001\\002\\000\\001' > /dev/tcp/{address}/2377; \
         printf 'PRI * HTTP/2.0\\r\\n\\r\\nSM\\r\\n\\r\\n' > /dev/tcp/{address}/2377; \
         for j in 1 2 3 4; do head -c 1400 /dev/urandom > /dev/udp/{address}/2378; done; done 2>/dev/null; true"
    );

    cluster.host(2).run(&["bash", "-c", &script]);
    let socket = first.socket();
    let noise: Vec<u8> = (0..100_000_u32).map(|number| (number.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    for prefix in [&b""[..], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"GET / HTTP/1.1\r\n\r\n"] {
        let mut stream = UnixStream::connect(socket.strip_prefix("unix://").unwrap()).unwrap();
        // The daemon may already have closed the connection.
        let _ = stream.write_all(prefix).and_then(|()| stream.write_all(&noise));
    }

    assert_eq!(node_ls(first), ["host1 Ready Active Leader", "host2 Ready Active"]);
    assert_eq!(task_nodes(first), ["host1", "host2"], "no task was restarted");
    let token = first.ok(&["swarm", "join-token", "--rotate", "-q", "worker"]);

    // A worker's certificate authorizes only worker calls.
    let worker = identity(cluster.host(2));
    let manager_identity = identity(first);
    let certificate: String = manager_identity.cert.lines().skip(1).take_while(|line| !line.starts_with('-')).collect();
    cluster.host(2).in_netns(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(assert_worker_calls_are_denied(worker, address.clone(), certificate));
        runtime.block_on(assert_cannot_impersonate_node(&token, &address, manager_identity));
    });

    let other = cluster.host(2).ok(&["ps", "-q", "--no-trunc"]);
    assert_eq!(first.ok(&["exec", other.trim(), "echo", "there"]), "there\n");
    // A manager's certificate loses its rights on demotion, even on a stream that was opened earlier.
    first.ok(&["node", "promote", "host2"]);
    assert_eq!(first.ok(&["node", "inspect", "-f", "{{if .ManagerStatus}}joined{{end}}", "host2"]), "joined\n");
    cluster.wait_for("two managers are reachable", || reachable_managers(&cluster, 1) == 2);

    let manager = identity(cluster.host(2));
    let demote = || {
        first.ok(&["node", "demote", "host2"]);
        cluster.wait_for("only one manager is left", || {
            node_ls(first) == ["host1 Ready Active Leader", "host2 Ready Active"]
        });
    };

    cluster.host(2).in_netns(|| {
        tokio::runtime::Runtime::new().unwrap().block_on(assert_stream_denied_after_demotion(manager, &address, demote))
    });
}

/// Opens a Raft append stream as a manager, and asserts that the stream is denied after `demote` runs.
async fn assert_stream_denied_after_demotion(manager: api::tls::Identity, other: &str, demote: impl FnOnce()) {
    let config = manager.client().unwrap().into();
    let address = format!("{other}:2377").parse().unwrap();
    let channel = api::remote::connect_manager(address, config, testkit::TIMEOUT).await.unwrap();
    let (sender, messages) = futures::channel::mpsc::unbounded();
    let mut client = api::swarm::raft_client::RaftClient::new(channel);
    let mut responses = client.append_stream(messages).await.unwrap().into_inner();
    demote();
    sender.unbounded_send(api::swarm::RaftMessage { format: 1, ..Default::default() }).unwrap();
    let status = responses.message().await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::PermissionDenied, "{status}");
}

#[test]
fn exits_are_recorded_although_the_leader_briefly_refuses_writes() {
    let mut cluster = start(2);
    crate::cluster::with_busybox(&cluster);
    cluster.form(2, 0);
    let leader = cluster.host(1);
    let create = "service create --name=web --replicas=3 --restart-condition=none --constraint=node.hostname==host1";
    leader.ok(&Vec::from_iter(create.split(' ').chain(["--network=host", "busybox", "sleep", "600"])));

    // The leader's lease expires after 700 ms. If the follower returns soon after that, the sessions stay open.
    for (container, millis) in leader.ok(&["ps", "-q"]).lines().zip([600, 700, 800]) {
        cluster.suspend_daemon(2);
        std::thread::sleep(std::time::Duration::from_millis(millis));
        leader.ok(&["kill", container]);
        std::thread::sleep(std::time::Duration::from_millis(100));
        cluster.resume_daemon(2);

        let expected = format!("{}/3\n", leader.ok(&["ps", "-q"]).lines().count());
        cluster.wait_for("the managers know of the exit", || {
            leader.orca(&["service", "ls", "--format={{.Replicas}}"]).stdout == expected.as_bytes()
        });
    }
}

#[test]
fn restarted_worker_announces_readiness_once_it_has_a_manager() {
    let mut cluster = start(2);
    cluster.form(1, 1);
    cluster.kill_daemon(2);
    cluster.suspend_daemon(1);

    let worker = cluster.host(2);
    let dir = testkit::HostDir(worker.data_dir().parent().unwrap().to_owned());
    let path = dir.files().join("notify");
    let systemd = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let is_ready = || {
        let mut message = [0; 256];
        std::iter::from_fn(|| systemd.recv(&mut message).ok().map(|_| message.starts_with(b"READY=1"))).any(|it| it)
    };

    let mut command = dir.daemon_command(worker.command(crate::support::orca_binary()), &[]);
    let mut daemon = command.env("NOTIFY_SOCKET", &path).env("ORCA_NO_DEMO_IMAGE", "true").spawn().unwrap();
    cluster.wait_for("the worker answers", || worker.orca(&["ps"]).status.success());
    let was_ready = is_ready();
    assert!(!was_ready || dir.log().contains("starts without it"), "{}", dir.log());

    cluster.resume_daemon(1);
    cluster.wait_for("the worker announces that it is ready", || was_ready || is_ready());
    daemon.kill().unwrap();
    daemon.wait().unwrap();
}

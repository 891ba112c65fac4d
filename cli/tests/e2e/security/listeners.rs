//! Unauthenticated peers cannot exhaust or block a listener, even from the address of a legitimate client.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use api::swarm::IssueNodeCertificateRequest;
use api::swarm::membership_client::MembershipClient;
use testkit::TIMEOUT;
use tokio::task::JoinSet;

use crate::cluster::{node_ls, start};
use crate::support::{Node, orca_binary};

/// A child process that is killed on drop.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs connection floods from `flood.py` one after another. Each pair in `floods` is a flood and its expected outcome.
/// The connections stay open until the result is dropped.
fn flood(mut python: Command, host: &str, floods: &[(&str, &str)]) -> KillOnDrop {
    python.args(["-c", include_str!("flood.py"), host]).args(floods.iter().map(|(flood, _)| flood));
    let mut running = KillOnDrop(python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(running.0.stdout.take().unwrap()).lines();
    for (flood, outcome) in floods {
        assert_eq!(lines.next().unwrap().unwrap(), format!("{flood} {outcome}"));
    }
    running
}

#[test]
fn node_can_join_during_connection_flood_from_same_address() {
    let mut cluster = start(0);
    cluster.add(&["--metrics-addr", "0.0.0.0:9323"]);
    cluster.add(&[]);
    cluster.form(1, 0);
    let address = cluster.host(1).address();
    let floods = [
        ("frames:2377", "cut off"),
        ("anonymous:2377", "oldest closed"),
        ("hello:2377", "oldest closed"),
        ("partial-hello:2377", "oldest closed"),
        ("partial-header:9323", "oldest closed"),
        ("silent:9323", "oldest closed"),
        ("silent:2377", "oldest closed"),
    ];
    let _flood = flood(cluster.host(2).command("python3"), &address, &floods);
    let token = cluster.host(1).ok(&["swarm", "join-token", "-q", "worker"]);
    cluster.host(2).ok(&["swarm", "join", "--token", token.trim(), &address]);
    let ready = ["host1 Ready Active Leader", "host2 Ready Active"];
    cluster.wait_for("the worker is ready", || node_ls(cluster.host(1)) == ready);
    let metrics = cluster.host(2).run(&["curl", "-sS", "--noproxy", "*", &format!("http://{address}:9323/metrics")]);
    assert!(metrics.contains("process_open_fds"), "{metrics}");

    // Thousands of connections were evicted, but each listener logged the evictions at most once every 10 s.
    let log = cluster.host(1).daemon_log();
    let evictions: Vec<&str> = log.lines().filter(|line| line.contains("too many connections")).collect();
    for listener in ["cluster port", "metrics"] {
        assert!(evictions.iter().any(|line| line.contains(listener)), "{log}");
    }
    assert!(evictions.len() < 50, "{log}");

    cluster.host(2).in_netns(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let manager = format!("{address}:2377").parse().unwrap();
        runtime.block_on(connect_concurrently(&token, manager));
    });
    cluster.wait_for("the worker is still ready", || node_ls(cluster.host(1)) == ready);
}

/// Opens 500 concurrent connections from one address. Each request must get a response without a retry.
async fn connect_concurrently(token: &str, manager: std::net::SocketAddr) {
    let token: model::JoinToken = token.trim().parse().unwrap();
    let config = Arc::new(api::tls::pinned_client(token.digest).unwrap());
    let mut calls = JoinSet::new();
    for _ in 0..500 {
        let config = config.clone();
        calls.spawn(async move {
            let channel = api::remote::connect_manager(manager, config, TIMEOUT).await.unwrap();
            MembershipClient::new(channel)
                .issue_node_certificate(IssueNodeCertificateRequest::default())
                .await
                .unwrap_err()
        });
    }

    for status in calls.join_all().await {
        assert_eq!(status.code(), tonic::Code::InvalidArgument, "{status}");
    }
}

#[test]
fn registry_login_works_during_floods() {
    let node = Node::prepare(&[]);
    let users = node.file("users", &node.in_host(&["htpasswd", "-Bbn", "-C", "8", "ana", "secret"]));
    let mut serve = node.host_command(orca_binary());
    serve.args(["registry", "serve", "--htpasswd"]).arg(users).arg("--data-dir").arg(node.files().join("registry"));
    let _registry = KillOnDrop(serve.stderr(Stdio::null()).spawn().unwrap());
    let status = |source: &str, user: &str| {
        let args = ["-s", "-m", "60", "-o", "/dev/null", "-w", "%{http_code}", "--interface", source, "-u", user];
        let output = node.host_command("curl").args(args).arg("http://127.0.0.1:5000/v2/").output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };

    node.wait_for("the registry responds", || status("127.0.0.1", "ana:wrong") == "401");
    let floods = [("partial-header:5000", "oldest closed"), ("silent:5000", "oldest closed"), ("guess:5000", "sent")];
    let _flood = flood(node.host_command("python3"), "127.0.0.1", &floods);
    assert_eq!(status("127.0.0.2", "ana:secret"), "200", "a first login from another address");
    assert_eq!(status("127.0.0.1", "ana:secret"), "200", "a known password from the address of the flood");
}

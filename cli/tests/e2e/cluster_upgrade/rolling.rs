//! Tests for `orca swarm upgrade`.

use std::path::Path;
use std::time::Duration;

use api::client::{Connection, connect_unix};
use api::daemon::{GetUpgradeStatusRequest, UpgradeRequest};
use futures::{StreamExt, stream};
use testkit::{Cluster, Host, Wait};

use super::{assert_three_managers_agree, copy_of_orca, write_executable};
use crate::cluster::with_busybox;
use crate::support::orca_binary;
use crate::traffic::start_load;

/// Forms a cluster whose hosts have their own executables. Also returns the path of a binary with another digest.
fn start(dir: &Path, managers: usize, workers: usize) -> (Cluster, String) {
    let mut cluster = Cluster::start(Path::new(orca_binary()), managers + workers);
    for number in 1..=managers + workers {
        let own = dir.join(number.to_string());
        std::fs::create_dir(&own).unwrap();
        cluster.stop_daemon(number);
        cluster.hosts[number - 1].program = copy_of_orca(&own);
        cluster.start_daemon(number);
    }
    cluster.form(managers, workers);

    let next = dir.join("next");
    write_executable(&next, &[std::fs::read(orca_binary()).unwrap(), b"next".to_vec()].concat());
    (cluster, next.to_str().unwrap().to_owned())
}

fn count_pending(cluster: &Cluster, next: &str) -> usize {
    cluster.host(1).ok(&["swarm", "upgrade", "--dry-run", next]).matches("upgrade").count()
}

async fn connect(host: &Host) -> Connection {
    Connection::new(connect_unix(Path::new(host.socket().trim_start_matches("unix://"))).await.unwrap(), false)
}

#[test]
fn cluster_with_autolock_is_upgraded_while_it_serves() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, next) = start(dir.path(), 3, 1);
    with_busybox(&cluster);
    cluster.host(1).ok(&["swarm", "update", "--autolock=true"]);
    assert!(cluster.host(1).fails(&["swarm", "upgrade", "/etc/passwd"]).contains("No node was changed"));

    cluster.stop_daemon(4);
    assert!(cluster.host(1).fails(&["swarm", "upgrade", &next]).contains("host4: "));
    cluster.start_daemon(4);
    let first = cluster.host(1);
    cluster.wait_for("host4 is back", || !first.ok(&["node", "ls"]).contains("Down"));
    assert_eq!(count_pending(&cluster, &next), 4);

    let web = "mkdir /w; printf ok > /w/index.html; exec httpd -f -h /w";
    first.ok(&["run", "-d", "--name", "web", "-p", "8080:80", "busybox", "sh", "-c", web]);
    cluster.wait_for("web listens", || first.ok(&["exec", "web", "netstat", "-ltn"]).contains(":80"));
    cluster.outside("10.77.0.200/24", "fd77::200/64");
    let clients = start_load(&cluster, &[1]);
    first.ok(&["swarm", "upgrade", &next]);
    let stats = clients.finish();
    assert!(stats.lost.is_empty(), "{:?}", stats.lost);
    assert_three_managers_agree(first);

    // The installed file has changed too.
    cluster.stop_daemon(4);
    cluster.start_daemon(4);
    cluster.wait_for("host4 is back", || !cluster.host(1).ok(&["node", "ls"]).contains("Down"));
    let again = cluster.host(1).orca(&["swarm", "upgrade", &next]);
    assert_eq!(String::from_utf8_lossy(&again.stderr).matches("Up to date").count(), 4, "{again:?}");
}

#[test]
fn manager_does_not_restart_while_another_one_upgrades() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, next) = start(dir.path(), 3, 0);
    let order = cluster.host(1).ok(&["swarm", "upgrade", "--dry-run", &next]);
    assert_eq!(order.matches("manager").count(), 3);

    let script = format!("#!/bin/sh\nexec {} \"$@\"\n", orca_binary());
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut second = connect(cluster.host(2)).await;
        let mut uploader = second.daemon.clone();
        let endless = stream::iter([UpgradeRequest::default()]).chain(stream::pending());
        let other = async {
            while !second.daemon.get_upgrade_status(GetUpgradeStatusRequest {}).await.unwrap().get_ref().in_progress {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            send(cluster.host(3), &script).await.unwrap_err()
        };

        tokio::select! {
            reply = uploader.upgrade(endless) => panic!("{reply:?}"),
            error = other => assert!(error.message().contains("host2: another upgrade is in progress"), "{error}"),
        }
    });
}

/// Starts a rolling upgrade of one host to a script, which the CLI would not accept as a binary.
async fn send(host: &Host, script: &str) -> Result<(), tonic::Status> {
    let rolling_digest = Some(oci::Digest::sha256(script.as_bytes()).to_string());
    let request = UpgradeRequest { chunk: script.as_bytes().to_vec(), rolling_digest };
    connect(host).await.daemon.upgrade(stream::iter([request])).await.map(drop)
}

#[test]
fn node_that_cannot_rejoin_rolls_back_without_a_client() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _) = start(dir.path(), 1, 1);
    let worker = cluster.host(2);

    cluster.unplug(2);
    let script = format!("#!/bin/sh\nexec {} \"$@\"\n", orca_binary());
    tokio::runtime::Runtime::new().unwrap().block_on(send(worker, &script)).unwrap();
    Wait::every_millis(200)
        .for_secs(180)
        .until("the worker rolls back", || worker.daemon_log().contains("the upgrade was rolled back"));
    assert!(worker.daemon_log().contains("cannot rejoin its cluster"));

    cluster.plug(2);
    cluster.wait_for("the worker is back", || !cluster.host(1).ok(&["node", "ls"]).contains("Down"));
    assert_eq!(count_pending(&cluster, orca_binary()), 0);
}

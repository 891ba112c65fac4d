//! Tests standby copies: drains, `orca volume promote` and automatic failover.

use std::time::{SystemTime, UNIX_EPOCH};

use model::Timestamp;
use testkit::Cluster;

use crate::cluster::{start, with_busybox};
use crate::cluster_volumes::volumes;
use crate::volume_moves::{fails, ok};

const STACK: &str = "
services:
  db:
    image: busybox
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
    network_mode: none
    # With the lease, this outlasts a stall of the test machine, which must cause no failover.
    stop_grace_period: 7s
    volumes: ['data:/data', 'wal:/wal']
    deploy: {restart_policy: {delay: 0s}, update_config: {monitor: 1ms}}
volumes:
  data:
    x-orca-standby: {SETTINGS, max_pause: 30s}
  wal:
";

/// Forms a cluster of two hosts with the database on the second. The first is paused, so there is no copy yet. Also
/// returns the warnings of the deployment.
fn with_database(settings: &str) -> (Cluster, String) {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    ok(cluster.host(1), "swarm update --dispatcher-heartbeat 2s");
    ok(cluster.host(1), "node update --availability pause host1");

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), STACK.replace("SETTINGS", settings)).unwrap();
    let output = cluster.host(1).orca(&["stack", "deploy", "-c", file.path().to_str().unwrap(), "shop"]);
    let warnings = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{warnings}");
    (cluster, warnings)
}

/// Writes `text` to both volumes.
fn write(cluster: &Cluster, text: &str) {
    let script = format!("echo {text} | tee /data/row >/wal/row");
    cluster.wait_for("the row is written", || {
        cluster.host(1).orca(&["exec", "shop_db.1", "sh", "-c", &script]).status.success()
    });
}

fn wait_for_row(cluster: &Cluster, host: &str, text: &str) {
    cluster.wait_for(&format!("the database has the row {text} on {host}"), || {
        let read = || cluster.host(1).orca(&["exec", "shop_db.1", "cat", "/data/row", "/wal/row"]).stdout;
        volumes(cluster.host(1)).contains(&format!("shop_data {host} available shop_db.1"))
            && read() == format!("{text}\n{text}\n").as_bytes()
    });
}

/// Waits until `host` has a standby copy whose stated time is later than `after`.
fn wait_for_copy(cluster: &Cluster, host: &str, after: Timestamp) {
    cluster.wait_for(&format!("{host} has a standby copy"), || {
        let listed = ok(cluster.host(1), "volume ls --cluster --format {{.StandbyNode}}{{.StandbyTime}}");
        let mut times = listed.lines().filter_map(|line| line.strip_prefix(host));
        times.any(|time| model::rfc3339::parse(time.as_bytes()).is_ok_and(|at| at > after))
    });
}

fn wait_for_reason(cluster: &Cluster, text: &str) {
    cluster.wait_for(text, || ok(cluster.host(1), "why shop_db").contains(text));
}

#[test]
fn promotion_loses_only_what_it_states_and_a_drain_loses_nothing() {
    let (mut cluster, _) = with_database("interval: 1h");
    write(&cluster, "early");
    wait_for_reason(&cluster, "cannot place a standby copy");
    fails(cluster.host(1), "volume promote shop_data", "no complete standby copy");
    ok(cluster.host(1), "node update --availability active host1");
    wait_for_copy(&cluster, "host1", Timestamp::NEVER);

    assert!(ok(cluster.host(1), "why shop").contains("standby on host1 ("));

    // The node is only cut off, so its task keeps writing.
    cluster.unplug(2);
    let container = ok(cluster.host(2), "ps -q");
    cluster.host(2).ok(&["exec", container.trim(), "sh", "-c", "echo late >/data/row"]);
    wait_for_reason(&cluster, "failover is manual");
    fails(cluster.host(1), "volume promote shop_data", "the writes to shop_data, shop_wal since");
    for flags in ["", " --accept-data-loss", " --node-is-off"] {
        fails(cluster.host(1), &format!("volume promote{flags} shop_data"), "--accept-data-loss --node-is-off");
    }

    cluster.kill_daemon(2);
    ok(cluster.host(1), "volume promote --accept-data-loss --node-is-off shop_data");
    wait_for_row(&cluster, "host1", "early");

    cluster.plug(2);
    cluster.start_daemon(2);
    wait_for_copy(&cluster, "host2", Timestamp::NEVER);
    assert_eq!(ok(cluster.host(2), "ps -q"), "");
    let aside = ok(cluster.host(2), "volume ls -q -f name=shop_data-aside");
    let row = ok(cluster.host(2), &format!("run --rm --network none -v {}:/d busybox cat /d/row", aside.trim()));
    assert_eq!(row, "late\n");

    write(&cluster, "uncopied");
    let drained = cluster.host(1).orca(&["node", "drain", "host1"]);
    let warnings = String::from_utf8_lossy(&drained.stderr);
    assert!(drained.status.success(), "{warnings}");
    assert!(warnings.contains("no node is left for the standby copy"), "{warnings}");
    wait_for_row(&cluster, "host2", "uncopied");
}

#[test]
fn promotion_sets_aside_the_copy_of_a_volume_that_was_given_up() {
    let (mut cluster, _) = with_database("interval: 1h");
    write(&cluster, "early");
    ok(cluster.host(1), "node update --availability active host1");
    wait_for_copy(&cluster, "host1", Timestamp::NEVER);

    cluster.cut_power(2);
    wait_for_reason(&cluster, "failover is manual");
    let host = cluster.host(1);
    ok(host, "volume rm --cluster --accept-data-loss shop_wal");
    ok(host, "volume promote --accept-data-loss --node-is-off shop_data");

    let aside = || ok(host, "volume ls -q -f name=shop_wal-aside");
    cluster.wait_for("the copy is set aside", || !aside().is_empty());
    assert_eq!(ok(host, &format!("run --rm --network none -v {}:/d busybox cat /d/row", aside().trim())), "early\n");
}

#[test]
fn retiring_a_dead_server_promotes_its_standby() {
    let (mut cluster, _) = with_database("interval: 1h");
    write(&cluster, "early");
    ok(cluster.host(1), "node update --availability active host1");
    wait_for_copy(&cluster, "host1", Timestamp::NEVER);

    cluster.cut_power(2);
    wait_for_reason(&cluster, "failover is manual");
    fails(cluster.host(1), "node retire --yes host2", "the writes to shop_data, shop_wal since");
    ok(cluster.host(1), "node retire --yes --accept-data-loss --node-is-off host2");
    wait_for_row(&cluster, "host1", "early");
}

#[test]
fn power_cut_causes_a_failover_and_a_daemon_restart_does_not() {
    let (mut cluster, warnings) = with_database("interval: 1s, failover: auto");
    assert!(warnings.contains("cannot reach a leader"), "{warnings}");
    ok(cluster.host(1), "node update --availability active host1");
    wait_for_copy(&cluster, "host1", Timestamp::NEVER);

    cluster.stop_daemon(2);
    wait_for_reason(&cluster, "stopped on purpose");
    cluster.start_daemon(2);

    write(&cluster, "committed");
    let written_at = Timestamp::NEVER.plus(SystemTime::now().duration_since(UNIX_EPOCH).unwrap());
    wait_for_copy(&cluster, "host1", written_at);
    cluster.cut_power(2);
    wait_for_row(&cluster, "host1", "committed");
    wait_for_reason(&cluster, "failed over from host2 to host1");
}

#[test]
fn standby_that_exceeds_its_pause_backs_off_until_the_limit_is_raised() {
    let (cluster, _) = with_database("interval: 1s");
    let host = cluster.host(1);
    let deploy = |max_pause: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), STACK.replace("SETTINGS", "interval: 1s").replace("30s", max_pause)).unwrap();
        host.ok(&["stack", "deploy", "-c", file.path().to_str().unwrap(), "shop"]);
    };

    deploy("1ms");
    host.ok(&["exec", "shop_db.1", "sh", "-c", "cd /data && seq 5000 | xargs touch"]);
    ok(host, "node update --availability active host1");
    wait_for_reason(&cluster, "backs off, and waits 4s between attempts; raise max_pause");

    deploy("30s");
    wait_for_copy(&cluster, "host1", Timestamp::NEVER);
}

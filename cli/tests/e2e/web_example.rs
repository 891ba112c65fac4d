//! Runs `examples/web` on three nodes.

use std::path::Path;
use std::process::{Command, Output};

use testkit::Host;

use crate::cluster::{start, with_busybox};
use crate::pebble::Pebble;
use crate::support::orca_binary;

const DOMAIN: &str = "shop.example.com";

/// Creates the `orca/demo` image, which the daemons of test clusters omit.
fn import_demo(host: &Host) {
    let archive = tempfile::NamedTempFile::new().unwrap();
    let directory = Path::new(orca_binary()).parent().unwrap();
    let tar = Command::new("tar").arg("-cf").arg(archive.path()).arg("orca").current_dir(directory).status();
    assert!(tar.unwrap().success());
    host.ok(&["import", archive.path().to_str().unwrap(), "orca/demo", "-c", r#"ENTRYPOINT ["/orca", "demo"]"#]);
}

fn deploy(host: &Host, variables: &[(&str, &str)]) -> Output {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/web/compose.yml");
    let mut command = host.orca_command(&["stack", "deploy", "--build", "-c", file, "shop"]);
    // The default schedule would add a run if the test happened to run at 03:00.
    command.envs([("DOMAIN", DOMAIN), ("BACKUP_SCHEDULE", "0 3 29 2 *"), ("CANARY_DURATION", "3m")]);
    command.envs(variables.iter().copied()).output().unwrap()
}

/// Requests the page from the proxy on `host`, following the redirect to HTTPS. Returns the page's visit count.
fn visit(host: &Host, root: &str) -> Option<u64> {
    let mut curl = host.command("curl");
    curl.args(["-sfL", "--noproxy", "*", "--max-time", "30", "--cacert", root, "-w", "%{url_effective}"]);
    curl.args(["--connect-to", &format!("::{}:", host.address()), &format!("http://{DOMAIN}/")]);
    let page = String::from_utf8(curl.output().unwrap().stdout).unwrap();
    page.strip_suffix(&format!("\nhttps://{DOMAIN}/"))?.split_once("visits ")?.1.parse().ok()
}

#[test]
fn site_gets_https_survives_a_bad_release_and_is_backed_up() {
    let mut cluster = start(3);
    with_busybox(&cluster);
    cluster.hosts.iter().for_each(import_demo);
    cluster.form(1, 2);
    let manager = cluster.host(1);
    manager.ok(&["swarm", "update", "--dispatcher-heartbeat", "1m"]);
    let pebble = Pebble::start(manager, &cluster.host(3).address());
    let root = pebble.root();
    pebble.configure(manager);

    let deployed = deploy(manager, &[]);
    assert!(deployed.status.success(), "{deployed:?}");
    let every_node_serves = || cluster.hosts.iter().all(|host| visit(host, &root).is_some());
    cluster.wait_for("every node serves the site over HTTPS", every_node_serves);
    assert_eq!(pebble.issued(), 1);

    let tasks = || manager.ok(&["service", "ps", "-q", "--filter", "desired-state=running", "shop_web"]);
    let stable = tasks();
    let failed = std::thread::scope(|scope| {
        let release = scope.spawn(|| deploy(manager, &[("COUNTER", "http://counter:8000/typo")]));
        for host in cluster.hosts.iter().cycle().take_while(|_| !release.is_finished()) {
            visit(host, &root);
        }
        release.join().unwrap()
    });
    assert_eq!(failed.status.code(), Some(123), "{failed:?}");
    assert!(String::from_utf8_lossy(&failed.stderr).contains("canary failed: its 5xx rate is 100.0%"), "{failed:?}");
    assert_eq!(tasks(), stable);
    cluster.wait_for("only the stable version is served", || (0..4).all(|_| every_node_serves()));

    let saved = format!("saved {} visits", visit(manager, &root).unwrap());
    let output = manager.ok(&["service", "run", "shop_backup"]);
    assert!(output.contains(&saved), "{output}");

    let saved = format!("saved {} visits", visit(manager, &root).unwrap());
    let deployed = deploy(manager, &[("BACKUP_SCHEDULE", "*/3 * * * * *")]);
    assert!(deployed.status.success(), "{deployed:?}");
    cluster.wait_for("a scheduled run saves the newest count", || {
        String::from_utf8_lossy(&manager.orca(&["service", "logs", "shop_backup"]).stdout).contains(&saved)
    });
}

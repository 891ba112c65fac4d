//! Tests the releases of a service whose tasks serve HTTPS.

use tempfile::TempDir;
use testkit::{Cluster, Host};

use crate::cluster::start;

/// Writes a root file system with OpenSSL, and with the certificates `old` and `new`.
const IMAGE: &str = r#"cd "$1"; mkdir root
for file in /usr/bin/openssl $(ldd /usr/bin/openssl | grep -o '/[^ ]*'); do install -D "$file" "root$file"; done
for name in old new; do
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name \
        -addext subjectAltName=DNS:web -keyout root/$name.key -out root/$name.pem
done
tar -cf root.tar -C root ."#;

fn stack(dir: &str, certificate: &str, ca: &str) -> String {
    format!(
        "
secrets:
  ca: {{file: {dir}/root/{ca}.pem}}
services:
  web:
    image: openssl
    command: /usr/bin/openssl s_server -www -accept 443 -cert /{certificate}.pem -key /{certificate}.key
    stop_grace_period: 0s
    deploy: {{update_config: {{monitor: 1s}}}}
    x-orca-routes: [{{host: a.test, tls: off, target: 443, protocol: https, backend_ca: ca, backend_name: web}}]"
    )
}

/// Returns the server's status page, which shows its command line.
fn page(host: &Host) -> String {
    page_of(host, "a.test")
}

fn page_of(host: &Host, name: &str) -> String {
    host.run(&["curl", "-s", "--noproxy", "*", "-m", "30", "-H", &format!("Host: {name}"), &host.address()])
}

/// Starts a swarm that has the image `openssl`. The directory has its certificates.
fn start_with_image() -> (Cluster, TempDir) {
    let mut cluster = start(1);
    cluster.form(1, 0);

    let files = tempfile::tempdir().unwrap();
    let dir = files.path().to_str().unwrap();
    cluster.host(1).run(&["sh", "-ec", IMAGE, "sh", dir]);
    cluster.host(1).ok(&["import", &format!("{dir}/root.tar"), "openssl"]);
    (cluster, files)
}

fn deploy_on(host: &Host, detach: &str, file: &str) {
    let output = host.orca_with(&["stack", "deploy", detach, "--prune", "-c", "-", "shop"], file);
    assert!(output.status.success(), "{output:?}");
}

fn wait_for_failed_handshake(cluster: &Cluster, service: &str) {
    cluster.wait_for("the handshake fails", || {
        String::from_utf8_lossy(&cluster.host(1).orca_with(&["why", service], "").stdout).contains("TLS handshake")
    });
}

#[test]
fn renamed_service_gets_the_route_only_once_the_proxy_can_verify_it() {
    let (cluster, files) = start_with_image();
    let host = cluster.host(1);
    let dir = files.path().to_str().unwrap();
    let renamed = |certificate, ca| stack(dir, certificate, ca).replace("  web:", "  next:");
    deploy_on(host, "--detach=false", &stack(dir, "old", "old"));

    deploy_on(host, "--detach", &renamed("new", "old"));
    wait_for_failed_handshake(&cluster, "shop_next");
    assert!(page(host).contains("old.pem"));

    deploy_on(host, "--detach=false", &renamed("new", "new"));
    cluster.wait_for("the new service has the route", || page(host).contains("new.pem"));
}

/// Starts a service with a volume. Returns its stack file, in which an update fails after a few seconds.
fn start_writer() -> (Cluster, TempDir, String) {
    let (cluster, files) = start_with_image();
    let file = stack(files.path().to_str().unwrap(), "old", "old") + "\n    volumes: [data:/data]\nvolumes: {data: {}}";
    deploy_on(cluster.host(1), "--detach=false", &file);
    (cluster, files, file.replace("monitor: 1s", "monitor: 1s, x-orca-progress-deadline: 10s"))
}

fn deploy_until_paused(host: &Host, file: &str) {
    let output = host.orca_with(&["stack", "deploy", "--detach=false", "-c", "-", "shop"], file);
    assert!(String::from_utf8_lossy(&output.stderr).contains("update paused"), "{output:?}");
}

#[test]
fn service_with_a_volume_recovers_from_a_wrong_ca() {
    let (cluster, _files, file) = start_writer();
    deploy_until_paused(cluster.host(1), &file.replace("root/old.pem", "root/new.pem"));
    cluster.wait_for("the site is back", || page(cluster.host(1)).contains("old.pem"));
}

#[test]
fn writer_that_fails_its_handshake_serves_with_the_previous_settings() {
    let (mut cluster, _files, file) = start_writer();
    let file = file.replace("-www", "-www -no_ticket");
    let wrong = file.replace("root/old.pem", "root/new.pem").replace("backend_name: web", "backend_name: typo");

    // Repeating the deployment must not pass because the task serves by then, also under the next daemon.
    for _ in 0..2 {
        deploy_until_paused(cluster.host(1), &wrong);
        cluster.wait_for("the site is back", || page(cluster.host(1)).contains("-no_ticket"));
        cluster.kill_daemon(1);
        cluster.start_daemon(1);
    }

    deploy_on(cluster.host(1), "--detach=false", &file);
    assert!(page(cluster.host(1)).contains("-no_ticket"));
}

#[test]
fn writer_keeps_the_ca_of_a_failed_release_until_an_update_succeeds() {
    let (cluster, _files, file) = start_writer();
    let host = cluster.host(1);
    let rotated = file.replace("old.", "new.").replace("443", "8443");

    for wrong in [rotated.replace("backend_name: web", "backend_name: typo"), rotated.replace("root/new", "root/old")] {
        deploy_until_paused(host, &wrong);
        cluster.wait_for("the site is back", || page(host).contains("new.pem"));
    }

    deploy_on(host, "--detach=false", &rotated);
    assert!(page(host).contains("new.pem"));
}

#[test]
fn writer_that_fails_its_handshake_serves_a_new_protected_host() {
    let (cluster, _files, file) = start_writer();
    let renamed =
        file.replace("-www", "-www -no_ticket").replace("a.test,", "b.test, allow: [0.0.0.0/1, 128.0.0.0/1],");
    deploy_until_paused(cluster.host(1), &renamed.replace("backend_name: web", "backend_name: typo"));
    cluster.wait_for("the new host serves", || page_of(cluster.host(1), "b.test").contains("-no_ticket"));
}

#[test]
fn revision_that_the_proxy_cannot_verify_replaces_no_task() {
    let (cluster, files) = start_with_image();
    let host = cluster.host(1);
    let dir = files.path().to_str().unwrap();

    let deploy = |detach: &str, file: &str| deploy_on(host, detach, file);
    let wait_for_page = |name: &str| cluster.wait_for(&format!("{name} is served"), || page(host).contains(name));
    let wait_for_refusal = || wait_for_failed_handshake(&cluster, "shop_web");
    deploy("--detach=false", &stack(dir, "old", "old"));
    wait_for_page("old.pem");

    // The proxy would accept this task only until the release has succeeded.
    deploy("--detach", &stack(dir, "old", "new").replace("-www", "-www -no_ticket"));
    wait_for_refusal();
    assert!(page(host).contains("-www -accept"));

    // A wrong file is tested even if nothing else changes.
    deploy("--detach=false", &stack(dir, "old", "old"));
    deploy("--detach", &stack(dir, "old", "new"));
    wait_for_refusal();
    assert!(page(host).contains("old.pem"));

    deploy("--detach=false", &stack(dir, "new", "new"));
    wait_for_page("new.pem");

    host.ok(&["stack", "rollback", "--detach", "shop", "1"]);
    wait_for_refusal();
    assert!(page(host).contains("new.pem"));

    deploy("--detach=false", &stack(dir, "old", "old"));
    wait_for_page("old.pem");

    // The proxy has no client certificate.
    deploy("--detach", &stack(dir, "old", "old").replace("-www", "-www -Verify 1"));
    wait_for_refusal();
    assert!(page(host).contains("-www -accept"));
}

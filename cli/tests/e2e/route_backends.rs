//! Tests the releases of a service whose tasks serve HTTPS.

use testkit::Host;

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
    host.run(&["curl", "-s", "--noproxy", "*", "-m", "30", "-H", "Host: a.test", &host.address()])
}

#[test]
fn revision_that_the_proxy_cannot_verify_replaces_no_task() {
    let mut cluster = start(1);
    cluster.form(1, 0);
    let host = cluster.host(1);
    let files = tempfile::tempdir().unwrap();
    let dir = files.path().to_str().unwrap();
    host.run(&["sh", "-ec", IMAGE, "sh", dir]);
    host.ok(&["import", &format!("{dir}/root.tar"), "openssl"]);

    let deploy = |detach: &str, file: &str| {
        let output = host.orca_with(&["stack", "deploy", detach, "-c", "-", "shop"], file);
        assert!(output.status.success(), "{output:?}");
    };
    let wait_for_page = |name: &str| cluster.wait_for(&format!("{name} is served"), || page(host).contains(name));
    let wait_for_refusal = || {
        cluster.wait_for("the handshake fails", || {
            String::from_utf8_lossy(&host.orca_with(&["why", "shop_web"], "").stdout).contains("TLS handshake")
        });
    };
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

//! Tests for the certificates of routes: ACME against Pebble, the local CA, and certificates from secrets.

use std::process::Output;
use std::time::Duration;

use testkit::{Cluster, Host};

use crate::cluster::{start, with_busybox};
use crate::pebble::{Fault, HMAC_KEY, Pebble};

const SHOP: &str = "shop.example.com";
const BLOG: &str = "blog.example.com";
const TSIG_SECRET: &str = "c2VjcmV0LW9mLXRoZS10ZXN0LXpvbmVz";

fn swarm(managers: usize, workers: usize) -> Cluster {
    let mut cluster = start(managers + workers);
    with_busybox(&cluster);
    cluster.form(managers, workers);
    // A node that a busy machine delays must not be marked as down, because challenges do not wait for such a node.
    cluster.host(1).ok(&["swarm", "update", "--dispatcher-heartbeat", "1m"]);
    cluster
}

/// Runs `orca` with a Compose file for a web server with `routes`. `rest` is appended to the file.
fn with_routes(host: &Host, command: &[&str], routes: &str, rest: &str) -> Output {
    let service = "image: busybox, command: httpd -f -h /etc, stop_grace_period: 0s";
    host.orca_with(command, &format!("services:\n  web: {{{service}, x-orca-routes: [{routes}]}}\n{rest}"))
}

fn deploy(host: &Host, names: &[&str]) {
    let routes = Vec::from_iter(names.iter().map(|name| format!("'{name}:80'"))).join(", ");
    let output = with_routes(host, &["stack", "deploy", "--detach", "-c", "-", "shop"], &routes, "");
    assert!(output.status.success(), "{output:?}");
}

/// Requests a page of `name` from the proxy on `host`. Returns the serial number of the verified certificate.
fn fetch(host: &Host, name: &str, root: &str) -> Result<String, String> {
    let mut curl = host.command("curl");
    curl.args(["-sSf", "--noproxy", "*", "--max-time", "30", "--cacert", root, "-w", "%{certs}", "--resolve"]);
    let output =
        curl.arg(format!("{name}:443:{}", host.address())).arg(format!("https://{name}/hostname")).output().unwrap();
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).lines().find(|line| line.starts_with("Serial Number")).unwrap().into())
}

fn wait_for_https(cluster: &Cluster, number: usize, name: &str, root: &str) -> String {
    let mut serial = None;
    cluster.wait_for(&format!("host {number} serves {name}"), || {
        serial = fetch(cluster.host(number), name, root).ok();
        serial.is_some()
    });
    serial.unwrap()
}

fn status(host: &Host, name: &str, field: &str) -> String {
    host.ok(&["route", "inspect", "-f", &format!("{{{{.Certificate.{field}}}}}"), name]).trim().into()
}

/// Makes `port` unreachable for the programs on `host`, and every other port reachable.
fn block_port(host: &Host, port: &str) {
    let chain =
        format!("type filter hook output priority 0; ip daddr 10.77.0.2 tcp dport {port} reject with tcp reset;");
    host.run(&[
        "nft",
        &format!("add table ip test; flush table ip test; table ip test {{ chain out {{ {chain} }}; }}"),
    ]);
}

#[test]
fn worker_answers_both_challenges_and_each_certificate_is_ordered_once() {
    let cluster = swarm(1, 1);
    let manager = cluster.host(1);
    let pebble = Pebble::start(manager, &cluster.host(2).address());
    let root = pebble.root();
    pebble.configure(manager);

    block_port(manager, "443");
    deploy(manager, &[SHOP]);
    let serial = wait_for_https(&cluster, 2, SHOP, &root);
    assert_eq!(wait_for_https(&cluster, 1, SHOP, &root), serial);
    assert!(status(manager, SHOP, "Issuer").contains("Pebble"));

    block_port(manager, "80");
    deploy(manager, &[BLOG]);
    wait_for_https(&cluster, 2, BLOG, &root);

    // The first certificate has outlived its route.
    block_port(manager, "{ 80, 443 }");
    deploy(manager, &[SHOP, "closed.example.com"]);
    assert_eq!(wait_for_https(&cluster, 2, SHOP, &root), serial);
    cluster.wait_for("both failures are reported", || {
        let error = status(manager, "closed.example.com", "Error");
        error.contains("the HTTP-01 challenge failed") && error.contains("the TLS-ALPN-01 challenge failed")
    });
    assert_eq!(pebble.issued(), 2);
    assert!(cluster.hosts.iter().all(|host| !host.daemon_log().contains("PRIVATE KEY")));
}

#[test]
fn outage_rate_limit_and_renewal_lose_no_request() {
    let cluster = swarm(1, 0);
    let host = cluster.host(1);
    let pebble = Pebble::start(host, &host.address());
    let root = pebble.root();
    pebble.configure(host);
    deploy(host, &[SHOP]);
    let serial = wait_for_https(&cluster, 1, SHOP, &root);

    let faults = || {
        pebble.inject(Fault::Down);
        let error = host.fails(&["route", "renew", SHOP]);
        assert!(error.contains("cannot reach the ACME server"), "{error}");

        pebble.inject(Fault::RateLimited);
        let in_two_days = host.run(&["date", "-u", "-d", "+2 days", "+%FT%TZ"]);
        let error = host.fails(&["route", "renew", SHOP]);
        assert!(error.contains("rate limit was reached: too many certificates"), "{error}");
        assert!(status(host, SHOP, "NextAttempt") > in_two_days);
        assert_eq!(fetch(host, SHOP, &root).unwrap(), serial);

        pebble.inject(Fault::None);
        host.ok(&["route", "renew", SHOP]);
        cluster.wait_for("the new certificate is served", || fetch(host, SHOP, &root).unwrap() != serial);
    };
    std::thread::scope(|scope| {
        let faults = scope.spawn(faults);
        let client = || {
            while !faults.is_finished() {
                fetch(host, SHOP, &root).unwrap();
            }
        };
        std::thread::scope(|clients| (0..3).for_each(|_| drop(clients.spawn(client))));
    });
    assert_eq!((pebble.issued(), status(host, SHOP, "Error")), (2, String::new()));
}

#[test]
fn lagging_replica_revocation_and_deactivation_each_cost_one_certificate() {
    let cluster = swarm(1, 0);
    let host = cluster.host(1);
    let pebble = Pebble::start(host, &host.address());
    pebble.configure(host);

    pebble.inject(Fault::LaggingReplica);
    deploy(host, &[SHOP]);
    let serial = wait_for_https(&cluster, 1, SHOP, &pebble.root());
    assert_eq!(pebble.issued(), 1);

    pebble.inject(Fault::Revocation);
    // New settings make the leader ask again, in case it has already found no renewal information.
    host.ok(&["swarm", "update", "--acme-email=other@example.com"]);
    cluster.wait_for("the certificate is replaced", || fetch(host, SHOP, &pebble.root()).unwrap() != serial);
    assert_eq!(pebble.replacements(), 1);

    pebble.inject(Fault::DeactivatedAccount);
    host.ok(&["route", "renew", SHOP]);
    assert_eq!(pebble.issued(), 3);
}

#[test]
fn external_account_is_bound_for_the_swarm_and_its_projects() {
    let cluster = swarm(1, 0);
    let host = cluster.host(1);
    let pebble = Pebble::with_external_account(host);
    pebble.configure(host);
    deploy(host, &[SHOP]);
    cluster.wait_for("the binding is asked for", || status(host, SHOP, "Error").contains("--acme-eab-kid"));

    let bind = |key| host.orca_with(&["swarm", "update", "--acme-eab-kid=orca", "--acme-eab-key-file=-"], key);
    let refused = bind("d3Jvbmc");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("cannot register an account"), "{refused:?}");

    let accepted = bind(HMAC_KEY);
    assert!(accepted.status.success(), "{accepted:?}");
    wait_for_https(&cluster, 1, SHOP, &pebble.root());

    let project = with_routes(host, &["up", "-d", "-f", "-"], &format!("'{BLOG}:80'"), "name: blog\n");
    assert!(project.status.success(), "{project:?}");
    wait_for_https(&cluster, 1, BLOG, &pebble.root());
    assert_eq!(host.daemon_log().matches("registered an ACME account").count(), 1);
    assert!(!host.daemon_log().contains(HMAC_KEY));
}

#[test]
fn new_leader_resumes_an_order() {
    let mut cluster = swarm(3, 0);
    let pebble = Pebble::start(cluster.host(3), &cluster.host(3).address());
    pebble.configure(cluster.host(1));
    pebble.inject(Fault::StalledDownloads);
    deploy(cluster.host(1), &[SHOP]);
    cluster.wait_for("the certificate is issued", || pebble.issued() > 0);
    cluster.kill_daemon(1);
    pebble.inject(Fault::None);
    cluster.start_daemon(1);
    wait_for_https(&cluster, 2, SHOP, &pebble.root());
    assert_eq!(pebble.issued(), 1);
}

#[test]
fn certificates_are_renewed_automatically_and_replaced_when_the_directory_changes() {
    let cluster = swarm(1, 1);
    let manager = cluster.host(1);
    let staging = Pebble::with_lifetime(manager, &manager.address(), Duration::from_secs(30));
    let production = Pebble::start(cluster.host(2), &manager.address());
    production.configure(manager);
    deploy(manager, &[SHOP]);
    wait_for_https(&cluster, 1, SHOP, &production.root());
    staging.configure(manager);
    cluster.wait_for("the other server issues a certificate", || staging.issued() > 0);
    cluster.wait_for("the certificate is renewed", || staging.issued() > 1);
}

#[test]
fn standalone_node_serves_local_and_user_certificates() {
    let mut cluster = start(1);
    with_busybox(&cluster);
    let host = cluster.host(1);
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let own = rcgen::generate_simple_self_signed([SHOP.to_owned()]).unwrap();
    let own_root = file("own.pem", &own.cert.pem());
    let routes = format!(
        "'shop.localhost:80', {{host: '*.dev.example.com', target: 80, tls: local}}, \
         {{host: {SHOP}, target: 80, tls: {{certificate: crt, key: key}}}}"
    );
    let up = |key: &rcgen::KeyPair| {
        let key = file("own.key", &key.serialize_pem());
        let secrets = format!("name: shop\nsecrets: {{crt: {{file: {own_root}}}, key: {{file: {key}}}}}\n");
        with_routes(host, &["up", "-d", "-f", "-"], &routes, &secrets)
    };
    let rejected = up(&rcgen::KeyPair::generate().unwrap());
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("the key does not match"), "{rejected:?}");
    let accepted = up(&own.signing_key);
    assert!(accepted.status.success(), "{accepted:?}");

    let ca = host.ok(&["route", "ca"]);
    let root = file("local.pem", &ca);
    wait_for_https(&cluster, 1, SHOP, &own_root);
    wait_for_https(&cluster, 1, "a.dev.example.com", &root);
    let serial = wait_for_https(&cluster, 1, "shop.localhost", &root);
    assert!(host.fails(&["route", "renew", SHOP]).contains("comes from secrets"));
    host.ok(&["route", "renew", "shop.localhost"]);
    cluster.wait_for("the new certificate is served", || fetch(host, "shop.localhost", &root).unwrap() != serial);

    cluster.form(1, 0);
    assert_eq!(cluster.host(1).ok(&["route", "ca"]), ca);
}

/// Starts Knot, and a Pebble that asks it. Both end with the host's PID namespace.
fn start_knot(host: &Host) -> (tempfile::TempDir, Pebble) {
    let dir = tempfile::tempdir().unwrap();
    host.run(&["sh", "-c", include_str!("knot.sh"), "sh", dir.path().to_str().unwrap(), &host.address(), TSIG_SECRET]);

    let pebble = Pebble::with_name_server(host);
    pebble.configure(host);
    (dir, pebble)
}

fn set_zone(host: &Host, args: &[&str], credentials: &str) {
    let address = host.address();
    let command = ["route", "zone", "set", "--credentials", "-", "--resolver", address.as_str()];
    let output = host.orca_with(&[command.as_slice(), args].concat(), credentials);
    assert!(output.status.success(), "{output:?}");
}

fn count_txt(host: &Host, name: &str) -> usize {
    let answer = host.run(&["dig", "+short", &format!("@{}", host.address()), name, "TXT"]);
    answer.lines().filter(|line| line.starts_with('"')).count()
}

#[test]
fn dynamic_updates_certify_a_wildcard_and_its_parent() {
    let cluster = swarm(1, 0);
    let host = cluster.host(1);
    let (_knot, pebble) = start_knot(host);
    let server = format!("--server={}", host.address());

    set_zone(host, &["example.com", &server], "hmac-sha256:orca:d3Jvbmc=");
    deploy(host, &["*.example.com", "example.com"]);
    cluster.wait_for("the wrong key is reported", || status(host, "example.com", "Error").contains("TSIG key"));
    assert!(String::from_utf8_lossy(&host.orca_with(&["why", "shop_web"], "").stdout).contains("DNS-01"));

    let key = format!("hmac-sha256:orca:{TSIG_SECRET}");
    set_zone(host, &["example.com", &server, "--delay=1h"], &key);
    cluster.wait_for("both values exist", || count_txt(host, "_acme-challenge.example.com") == 2);

    set_zone(host, &["example.com", &server], &key);
    wait_for_https(&cluster, 1, "example.com", &pebble.root());
    wait_for_https(&cluster, 1, SHOP, &pebble.root());
    host.ok(&["route", "renew", "*.example.com"]);
    assert_eq!(pebble.issued(), 3);

    cluster.wait_for("the records are removed", || count_txt(host, "_acme-challenge.example.com") == 0);
    assert_eq!(host.ok(&["route", "zone", "ls", "--format", "{{.Name}}"]).trim(), "example.com");
    assert!(!host.daemon_log().contains(TSIG_SECRET));
}

#[test]
fn hook_follows_a_delegation_and_cleans_up_after_a_crash() {
    let mut cluster = swarm(1, 0);
    let host = cluster.host(1);
    let (knot, pebble) = start_knot(host);
    let hook = format!("--hook={}/hook", knot.path().display());
    let credentials = format!("SECRET={TSIG_SECRET}");
    std::fs::write(knot.path().join("stall"), "").unwrap();

    set_zone(host, &["example.org", &hook, "--delegate=other.example.org"], &credentials);
    deploy(host, &["*.example.org"]);
    cluster.wait_for("the CNAME is refused", || status(host, "*.example.org", "Error").contains("does not lead to"));

    set_zone(host, &["example.org", &hook, "--delegate=acme.example.org"], &credentials);
    cluster.wait_for("the record exists", || count_txt(host, "shop.acme.example.org") == 1);
    pebble.inject(Fault::Down);
    cluster.kill_daemon(1);
    cluster.start_daemon(1);
    cluster.wait_for("the record is removed", || count_txt(cluster.host(1), "shop.acme.example.org") == 0);

    std::fs::remove_file(knot.path().join("stall")).unwrap();
    pebble.inject(Fault::None);
    wait_for_https(&cluster, 1, "shop.example.org", &pebble.root());
    assert_eq!(pebble.issued(), 1);
}

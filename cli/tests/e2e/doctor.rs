//! Tests for network drift repair, `orca network doctor`, and firewall rules for published ports.

use crate::support::{Node, orca_binary};

const METRICS: &str = "127.0.0.1:9400";

/// Returns the repair counter for `part` from the metrics endpoint.
fn repair_count(node: &Node, part: &str) -> f64 {
    let text = node.get(&format!("http://{METRICS}/metrics")).unwrap();
    let name = format!("orca_network_repairs_total{{part=\"{part}\"}} ");
    text.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

fn run(node: &Node, name: &str, port: &str, command: &str) {
    node.ok(&["run", "-d", "--name", name, "-p", port, "busybox", "sh", "-c", command]);
}

#[test]
fn doctor_reports_problems_and_node_repairs_drift() {
    let node = Node::start_with(&["--metrics-addr", METRICS]).with_busybox();
    run(&node, "web", "8080:80", "exec httpd -f -h /etc");
    let responds = || node.get("http://127.0.0.1:8080/passwd").is_some();
    node.wait_for("the server responds", responds);
    let found = node.ok(&["net", "doctor", "--verbose"]);
    assert!(found.contains("listening on 80/tcp"), "{found}");
    assert!(!found.contains("BROKEN"), "{found}");

    // Each accidental change by an administrator is repaired, reported and counted.
    let subnet = node.ok(&["network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", "bridge"]);
    node.in_host(&["ip", "route", "delete", subnet.trim()]);
    node.in_host(&["nft", "flush", "ruleset"]);
    node.wait_for("both repairs are counted", || {
        repair_count(&node, "route") == 1.0 && repair_count(&node, "filter") >= 1.0
    });
    node.wait_for("the server responds again", responds);
    let events =
        node.ok(&["events", "--since", "1", "--until", "0s", "--filter", "type=daemon", "--filter", "event=repair"]);
    assert!(events.contains(subnet.trim()), "{events}");
    assert!(events.contains("is missing"), "{events}");

    run(&node, "deaf", "8081:80", "exec httpd -f -p 8000 -h /etc");
    run(&node, "shy", "8082:80", "exec httpd -f -p 127.0.0.1:80 -h /etc");
    let broken = || node.orca(&["network", "doctor"]);
    node.wait_for("the doctor reports both misconfigured servers", || {
        let found = String::from_utf8_lossy(&broken().stdout).into_owned();
        found.contains("publish a port that the container listens on: 8000")
            && found.contains("to listen on 0.0.0.0:80")
    });
    let output = broken();
    assert_eq!(output.status.code(), Some(1));
    assert!(!String::from_utf8_lossy(&output.stdout).contains("\nok "), "{output:?}");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(stderr.contains("2 of "), "{stderr}");
    let error = node.fails(1, &["net", "doctor", "nobody"]);
    assert!(error.contains("No such node or service: nobody"), "{error}");
}

#[test]
fn host_firewall_never_closes_or_opens_a_port_unnoticed() {
    let node = Node::start().with_busybox();
    let host = |script: &str| node.in_host(&["sh", "-ec", script]);
    host("ip link add wan0 type veth peer name wan1; ip address add 192.0.2.1/24 dev wan0; ip link set wan0 up");
    host("iptables-nft -A INPUT -i lo -j ACCEPT; iptables-nft -A INPUT -m state --state ESTABLISHED -j ACCEPT");
    host("iptables-nft -P INPUT DROP");
    run(&node, "web", "8080:80", "exec httpd -f -h /etc");
    node.wait_for_listener("web", 80);

    let outside = || {
        let all = node.orca(&["network", "doctor", "--format", "{{.Hop}} {{.State}} {{.Of}}: {{.Finding}}"]).stdout;
        let all = String::from_utf8(all).unwrap();
        all.lines().filter_map(|line| line.strip_prefix("outside ")).collect::<String>()
    };
    assert_eq!(outside(), "BROKEN 8080/tcp: the host's firewall closes the port to other machines");
    host("iptables-nft -A INPUT -s 203.0.113.0/24 -p tcp --dport 8080 -j ACCEPT");
    assert_eq!(outside(), "ok 8080/tcp: an unknown client cannot connect; the host's firewall decides who can");
    host("iptables-nft -A INPUT -p tcp --dport 8080 -j ACCEPT");
    assert_eq!(outside(), "ok 8080/tcp: other machines can connect to 192.0.2.1:8080");
    host("iptables-nft -I FORWARD -p tcp --dport 80 -j REJECT");
    assert!(outside().starts_with("BROKEN 8080/tcp: other machines cannot connect"));

    // The refusal does not wait for the next drift check.
    host("iptables-nft -N DOCKER-USER; iptables-nft -A DOCKER-USER -i wan0 ! -s 203.0.113.7 -j DROP");
    let error = node.fails(125, &["run", "-d", "-p", "8081:80", "busybox", "httpd", "-f"]);
    assert!(error.contains("DOCKER-USER chain has a rule with `-i wan0`"), "{error}");
    assert!(outside().contains("published ports are closed"));
    run(&node, "local", "127.0.0.1:8082:80", "exec httpd -f -h /etc");

    node.ok(&["service", "create", "-d", "--name", "api", "-p", "8083:80", "busybox", "httpd", "-f"]);
    let is_explained = || String::from_utf8_lossy(&node.orca(&["why", "api"]).stdout).contains("DOCKER-USER");
    node.wait_for("the service's port is refused", is_explained);
    host("iptables-nft -F DOCKER-USER");
    node.wait_for("the first port opens again", || node.get("http://127.0.0.1:8080/passwd").is_some());
}

#[test]
fn firewall_rules_control_access_to_published_ports() {
    let mut node = Node::start().with_busybox();
    run(&node, "web", "8080:80", "exec httpd -f -h /etc");
    node.ok(&["run", "-d", "--name", "ask", "busybox", "sleep", "1000"]);
    let gateway = node.ok(&["inspect", "-f", "{{.NetworkSettings.Networks.bridge.Gateway}}", "ask"]);
    let address = node.ok(&["inspect", "-f", "{{.NetworkSettings.Networks.bridge.IPAddress}}", "ask"]);
    let script =
        format!("printf 'GET /passwd HTTP/1.0\\r\\n\\r\\n' | timeout 3 nc {} 8080 | grep -q root", gateway.trim());
    let reaches = |node: &Node| node.orca(&["exec", "ask", "sh", "-c", &script]).status.success();
    node.wait_for("the port is reachable", || reaches(&node));

    let error = node.fails(1, &["firewall", "allow", "203.0.113.0/24"]);
    assert!(error.contains("orca firewall deny any"), "{error}");
    let error = node.fails(1, &["firewall", "allow", "203.0.113.0/24", "--port", "80"]);
    assert!(error.contains("--port 8080/tcp"), "{error}");

    node.ok(&["firewall", "allow", "203.0.113.0/24", "--port", "8080"]);
    node.wait_for("the port is closed to other sources", || !reaches(&node));
    assert!(node.get("http://127.0.0.1:8080/passwd").is_some(), "the node itself can still connect");

    // The rule survives a daemon restart.
    node.kill_daemon();
    node.start_daemon();
    assert!(!reaches(&node));

    node.ok(&["firewall", "allow", address.trim(), "-p", "8080/tcp"]);
    node.wait_for("the port is open to the added source", || reaches(&node));
    let listed = node.ok(&["firewall", "ls", "--format", "{{.Access}} {{.Source}} {{.Port}} {{.Node}}"]);
    assert_eq!(listed, format!("allow {}/32 8080/tcp any\nallow 203.0.113.0/24 8080/tcp any\n", address.trim()));

    node.ok(&["firewall", "rm", "203.0.113.0/24", "--port", "8080"]);
    node.ok(&["firewall", "deny", address.trim(), "--port", "8080"]);
    node.wait_for("the source is denied", || !reaches(&node));
    node.ok(&["firewall", "rm", address.trim(), "--port", "8080"]);
    node.wait_for("the port is open to all sources", || reaches(&node));

    let error = node.fails(1, &["firewall", "rm", "any"]);
    assert!(error.contains("no such firewall rule"), "{error}");
}

#[test]
fn system_check_recognizes_the_nodes_own_ports_and_bridges() {
    let node = Node::start_with(&["--default-address-pool", "base=10.77.0.0/16,size=24"]).with_busybox();
    run(&node, "web", "80:80", "exec httpd -f -h /etc");

    // The exit status depends on the machine that runs the test.
    let mut check = node.host_command(orca_binary());
    check.args(["-H", &node.address(), "system", "check", "--format", "{{.State}} {{.Of}}: {{.Finding}}"]);
    let found = String::from_utf8(check.output().unwrap().stdout).unwrap();
    assert!(found.contains("ok 80/tcp: used by Orca"), "{found}");
    assert!(found.contains("ok local pools: 10.77.1.0/24"), "{found}");
    assert!(!found.contains("10.77.0.0/24 overlaps"), "{found}");

    let remote = node.host_command(orca_binary()).args(["-H", "ssh://other", "system", "check"]).output().unwrap();
    assert!(String::from_utf8_lossy(&remote.stderr).contains("checking the remote host"), "{remote:?}");
}

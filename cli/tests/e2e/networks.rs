//! Tests for network isolation, DNS and published ports.

use std::io::Write;
use std::net::{IpAddr, TcpListener, UdpSocket};

use crate::support::{Node, TIMEOUT, busybox};

const APP: &str = r#"
name: net
services:
  web: { image: busybox, command: [httpd, -f, -p, "80", -h, /etc], networks: { front: { aliases: [site] } }, ports: ["8081:80", "127.0.0.1:8082:80"] }
  db: { image: busybox, command: [httpd, -f, -p, "80", -h, /etc], networks: [back] }
  both: { image: busybox, command: [sleep, "1000"], networks: [front, back] }
  alone: { image: busybox, command: [sleep, "1000"], network_mode: none }
  host: { image: busybox, command: [sleep, "1000"], network_mode: host }
  echo: { image: orca/demo, command: [echo, --port, "5000"], ports: ["5353:5000/udp"], networks: [front] }
networks: { front: {}, back: { internal: true } }
"#;

/// Returns a script that fetches a page by host name. It uses `nslookup` and `nc`, because static busybox cannot load
/// the C library's resolver.
pub fn fetch_by_name_script(name: &str) -> String {
    format!(
        "address=$(nslookup {name} | awk '/^Name/ {{ found = 1 }} found && /^Address/ {{ print $NF; exit }}'); {}",
        fetch_script("$address")
    )
}

/// Returns a script that fetches a page from `address`.
fn fetch_script(address: &str) -> String {
    format!("printf 'GET /passwd HTTP/1.0\\r\\n\\r\\n' | timeout 5 nc -w 3 {address} 80 | grep root")
}

#[test]
fn compose_networks_provide_dns_isolation_and_ports() {
    let node = Node::start_with_demo().with_busybox();
    let file = node.file("compose.yml", APP);
    let file = file.to_str().unwrap();
    node.ok(&["up", "-d", "-f", file]);
    let exec = |service: &str, script: &str| {
        let output = node.orca(&["compose", "-f", file, "exec", "-T", service, "sh", "-c", script]);
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    for name in ["web", "site", "net-web-1", "db"] {
        assert!(exec("both", &fetch_by_name_script(name)).0, "both reaches {name}");
    }
    assert!(!exec("web", "nslookup db").0, "web cannot resolve db without a shared network");
    let (_, address) = exec("db", "ip -4 -o addr show eth0 | awk '{print $4}' | cut -d/ -f1");
    assert!(!exec("web", &fetch_script(address.trim())).0, "web cannot reach db by address either");
    assert_eq!(exec("alone", "ls /sys/class/net").1, "lo\n");
    assert!(exec("host", "ls /sys/class/net").1.lines().count() > 2, "the host's interfaces are visible");
    assert!(exec("web", "cat /etc/resolv.conf").1.contains("nameserver 127.0.0.11"));

    assert!(node.get("http://127.0.0.1:8081/passwd").is_some(), "published on every address");
    assert!(node.get("http://127.0.0.1:8082/passwd").is_some(), "published on 127.0.0.1");
    let query = "exec 3<>/dev/udp/127.0.0.1/5353; echo ping >&3; timeout 5 head -n 1 <&3";
    assert_eq!(node.in_host(&["bash", "-c", query]), "ping\n", "udp");
    let error = node.fails(125, &["run", "--rm", "-p", "8081:80", "busybox", "true"]);
    assert!(error.contains("8081"), "{error}");
    node.ok(&["down", "-f", file]);
    assert!(node.get("http://127.0.0.1:8081/passwd").is_none());
}

/// Starts a DNS server at an address on the node's host. It resolves every name to `answer`.
fn start_dns_server(node: &Node, address: IpAddr, answer: [u8; 4]) {
    if !address.is_loopback() {
        node.in_host(&["ip", "address", "add", &address.to_string(), "dev", "lo"]);
    }
    start_dns_server_in(&node.netns_path(), address, answer);
}

/// Starts a DNS server that resolves every name to `answer`, in a network namespace that already has `address`.
fn start_dns_server_in(netns: &std::path::Path, address: IpAddr, answer: [u8; 4]) {
    let socket = net::netlink::netns::within(netns, || Ok(UdpSocket::bind((address, 53)).unwrap())).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    std::thread::spawn(move || {
        let mut message = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut message) {
            // Turn the query into a response with one record: the queried name, type A, class IN, TTL 60, four bytes.
            (message[2], message[3], message[7]) = (0x81, 0x80, 1);
            let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4];
            socket.send_to(&[&message[..length], &record[..], &answer[..]].concat(), from).unwrap();
        }
    });
}

#[test]
fn dns_and_add_host_flags_are_applied() {
    let node = Node::start().with_busybox();
    node.ok(&["network", "create", "own"]);
    start_dns_server(&node, IpAddr::from([192, 0, 2, 53]), [203, 0, 113, 1]);
    let listener =
        net::netlink::netns::within(&node.netns_path(), || Ok(TcpListener::bind("0.0.0.0:8094").unwrap())).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten().take(2) {
            stream.write_all(b"from the host\n").unwrap();
        }
    });
    let query = "nslookup -type=a far.example";
    let script =
        format!("cat /etc/hosts /etc/resolv.conf; {query}; nc -w 5 $(grep -w outer /etc/hosts | cut -f1) 8094");
    let dns = ["--dns", "192.0.2.53", "--dns-search", "corp.example", "--dns-option", "ndots:2"];
    let hosts = ["--add-host", "fixed:198.51.100.7", "--add-host", "outer:host-gateway"];
    let resolv = "nameserver 127.0.0.11\nsearch corp.example\noptions ndots:2\n";
    for run in [&["run", "--rm"][..], &["run", "--rm", "--network", "own"]] {
        let output = node.ok(&[run, &dns, &hosts, &["busybox", "sh", "-c", script.as_str()]].concat());
        for expected in ["198.51.100.7\tfixed\n", resolv, "203.0.113.1", "from the host\n"] {
            assert!(output.contains(expected), "{run:?}: no {expected:?} in\n{output}");
        }
    }
    // On an internal network, only DNS servers on that network are queried.
    node.ok(&["network", "create", "--internal", "--subnet", "10.88.0.0/24", "closed"]);
    node.ok(&["run", "-d", "--name", "dns", "--network", "closed", "--ip", "10.88.0.53", "busybox", "sleep", "600"]);
    let netns = format!("/proc/{}/ns/net", node.ok(&["inspect", "-f", "{{.State.Pid}}", "dns"]).trim());
    start_dns_server_in(netns.as_ref(), IpAddr::from([10, 88, 0, 53]), [203, 0, 113, 3]);
    let inside = |servers: &[&str]| {
        let output =
            node.orca(&[&["run", "--rm", "--network", "closed"], servers, &["busybox", "sh", "-c", query]].concat());
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    assert!(inside(&["--dns", "192.0.2.53"]).contains("NXDOMAIN"));
    assert!(inside(&["--dns", "192.0.2.53", "--dns", "10.88.0.53"]).contains("203.0.113.3"));
    // Without `--dns`, the host's servers are used. The node reads this machine's `/etc/resolv.conf`, so the test
    // starts a fake server at one of those addresses in the node's namespace.
    let servers = net::dns::parse_resolv_conf(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default());
    if let Some(server) = servers.iter().find(|server| server.is_ipv4()) {
        start_dns_server(&node, server.ip(), [203, 0, 113, 2]);
        let output = node.ok(&["run", "--rm", "busybox", "sh", "-c", query]);
        assert!(output.contains("203.0.113.2"), "{output}");
    }
}

#[test]
fn standalone_containers_publish_ports() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "web", "-p", "8083:80", "busybox", "httpd", "-f", "-p", "80", "-h", "/etc"]);
    node.wait_for("the server responds", || node.get("http://127.0.0.1:8083/passwd").is_some());
    assert!(node.ok(&["ps"]).contains("0.0.0.0:8083->80/tcp"));
    node.ok(&["rm", "-f", "web"]);
    assert!(node.get("http://127.0.0.1:8083/passwd").is_none());
}

#[test]
fn exposed_ports_are_listed_and_published_with_publish_all() {
    let node = Node::start().with_busybox();
    let run = |args: &[&str]| node.ok(&[&["run", "-d", "--expose", "80", "--expose", "7000-7001/udp"], args].concat());
    run(&["--name", "shown", "busybox", "sleep", "1000"]);
    let shown = node.ok(&["ps", "--filter", "expose=80", "--format", "{{.Names}} {{.Ports}}"]);
    assert_eq!(shown, "shown 80/tcp, 7000-7001/udp\n");
    let ports = node.ok(&["inspect", "-f", "{{json .NetworkSettings.Ports}} {{json .Config.ExposedPorts}}", "shown"]);
    assert!(ports.contains("\"80/tcp\":null") && ports.contains("\"7001/udp\":{}"), "{ports}");
    run(&["--name", "published", "-P", "-p", "8085:80", "busybox", "httpd", "-f", "-h", "/etc"]);
    assert!(node.get("http://127.0.0.1:8085/passwd").is_some());
    assert_eq!(node.ok(&["port", "published"]).lines().filter(|line| line.contains("/udp")).count(), 2);
    assert!(node.fails(125, &["run", "--rm", "--expose", "0", "busybox", "true"]).contains("--expose"));
}

#[test]
fn host_port_is_allocated_from_range() {
    let node = Node::start().with_busybox();
    for name in ["one", "two"] {
        node.ok(&[
            "run",
            "-d",
            "--name",
            name,
            "-p",
            "8100-8101:80",
            "busybox",
            "httpd",
            "-f",
            "-p",
            "80",
            "-h",
            "/etc",
        ]);
    }
    for (name, port) in [("one", "8100"), ("two", "8101")] {
        assert!(node.ok(&["port", name]).contains(&format!("80/tcp -> 0.0.0.0:{port}")), "{name}");
        node.wait_for("the server responds", || node.get(&format!("http://127.0.0.1:{port}/passwd")).is_some());
    }
    let error = node.fails(125, &["run", "-d", "-p", "8100-8101:80", "busybox", "true"]);
    assert!(error.contains("no free port in 8100-8101"), "{error}");
    // A stopped container releases its port, and may get a different one when it starts again.
    let published = |name: &str| node.ok(&["port", name, "80"]).lines().next().unwrap().to_owned();
    node.ok(&["restart", "-t", "0", "two"]);
    assert_eq!(published("two"), "0.0.0.0:8101");
    node.ok(&["stop", "-t", "0", "one"]);
    node.wait_for("the port is released", || {
        node.orca(&["run", "-d", "--name", "three", "-p", "8100-8101:80", "busybox", "sleep", "600"]).status.success()
    });
    assert_eq!(published("three"), "0.0.0.0:8100");
    assert!(node.fails(1, &["start", "one"]).contains("no free port in 8100-8101"));
    node.ok(&["stop", "-t", "0", "two"]);
    node.wait_for("the container starts with another port", || node.orca(&["start", "one"]).status.success());
    assert_eq!(published("one"), "0.0.0.0:8101");
    node.wait_for("the server responds on the new port", || node.get("http://127.0.0.1:8101/passwd").is_some());

    // Two ranges are mapped port by port.
    let script = "httpd -p 80 -h /etc && exec httpd -f -p 81 -h /var/data";
    node.ok(&["run", "-d", "-p", "8090-8091:80-81", "busybox", "sh", "-c", script]);
    for url in ["http://127.0.0.1:8090/passwd", "http://127.0.0.1:8091/seed"] {
        node.wait_for(url, || node.get(url).is_some());
    }
}

#[test]
fn image_exposed_ports_are_published_on_ephemeral_ports() {
    let node = Node::start();
    let tar = busybox(&node.files());
    let changes = ["-c", "EXPOSE 80 53/udp", "-c", "CMD [\"httpd\", \"-f\", \"-p\", \"80\", \"-h\", \"/etc\"]"];
    node.ok(&[&["import", tar.to_str().unwrap(), "site"][..], &changes].concat());
    node.ok(&["run", "-d", "-P", "--name", "web", "site"]);
    let listed = node.ok(&["port", "web"]);
    let host_port = |target: &str| {
        let line = listed.lines().find(|line| line.starts_with(target)).unwrap();
        line.rsplit(':').next().unwrap().parse::<u16>().unwrap()
    };
    assert!(host_port("53/udp") >= 32_768);
    let url = format!("http://127.0.0.1:{}/passwd", host_port("80/tcp"));
    node.wait_for("the server responds", || node.get(&url).is_some());
    // A host process takes the port while the container is stopped.
    node.ok(&["stop", "-t", "0", "web"]);
    let mut holder = None;
    node.wait_for("the port is released", || {
        holder = net::netlink::netns::within(&node.netns_path(), || {
            Ok(TcpListener::bind(("0.0.0.0", host_port("80/tcp"))).ok())
        })
        .unwrap();
        holder.is_some()
    });
    node.ok(&["start", "web"]);
    assert!(!node.ok(&["port", "web", "80"]).contains(&format!(":{}\n", host_port("80/tcp"))));
    let template = "{{(index (index .HostConfig.PortBindings \"80/tcp\") 0).HostPort}}";
    assert_eq!(node.ok(&["inspect", "-f", template, "web"]), "\n");
}

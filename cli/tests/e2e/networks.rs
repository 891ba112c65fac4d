//! Tests for network isolation, DNS and published ports.

use std::net::TcpListener;

use testkit::busybox;

use crate::support::Node;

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
    for (container, port) in [("net-web-1", 80), ("net-db-1", 80), ("net-echo-1", 5000)] {
        node.wait_for_listener(container, port);
    }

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
    assert!(ports.contains("\"80/tcp\":null"), "{ports}");
    assert!(ports.contains("\"7001/udp\":{}"), "{ports}");
    run(&["--name", "published", "-P", "-p", "8085:80", "busybox", "httpd", "-f", "-h", "/etc"]);
    node.wait_for_listener("published", 80);
    assert!(node.get("http://127.0.0.1:8085/passwd").is_some());
    assert_eq!(node.ok(&["port", "published"]).lines().filter(|line| line.contains("/udp")).count(), 2);
    assert!(node.fails(125, &["run", "--rm", "--expose", "65536", "busybox", "true"]).contains("--expose"));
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
    let template = "{{.HostConfig.PublishAllPorts}} {{json .HostConfig.PortBindings}}";
    assert_eq!(node.ok(&["inspect", "-f", template, "web"]), "true {}\n");
}

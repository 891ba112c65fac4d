//! Tests for IPv6 networks: addresses, DNS, published ports, `/etc/hosts` and `inspect` output.

use serde_json::Value;

use crate::support::Node;

fn first_object(node: &Node, args: &[&str]) -> Value {
    serde_json::from_str::<Value>(&node.ok(args)).unwrap()[0].take()
}

fn exec(node: &Node, container: &str, script: &str) -> String {
    node.ok(&["exec", container, "sh", "-c", script])
}

/// Starts a node whose host has IPv6, with a global address for published ports.
fn start() -> Node {
    let node = Node::start().with_busybox();
    node.in_host(&["ip", "link", "add", "uplink0", "type", "veth", "peer", "name", "uplink1"]);
    node.in_host(&["sh", "-c", "echo 0 > /proc/sys/net/ipv6/conf/uplink0/disable_ipv6"]);
    for device in ["uplink0", "uplink1"] {
        node.in_host(&["ip", "link", "set", device, "up"]);
    }
    node.in_host(&["ip", "addr", "add", "2001:db8::1/64", "dev", "uplink0", "nodad"]);
    node
}

const HTTPD_ARGS: [&str; 7] = ["busybox", "httpd", "-f", "-p", "[::]:80", "-h", "/etc"];

fn run(node: &Node, args: &[&str]) {
    node.ok(&[&["run", "-d"], args, &HTTPD_ARGS].concat());
}

#[test]
fn dual_stack_network_serves_ipv4_and_ipv6() {
    let mut node = start();
    node.ok(&["network", "create", "--ipv6", "--subnet", "10.77.0.0/24", "--subnet", "fd00:77::/64", "dual"]);
    let network = first_object(&node, &["network", "inspect", "dual"]);
    assert_eq!((&network["EnableIPv4"], &network["EnableIPv6"]), (&true.into(), &true.into()));
    assert_eq!(network["IPAM"]["Config"][1], serde_json::json!({"Subnet": "fd00:77::/64"}));
    assert_eq!(node.ok(&["network", "ls", "--filter", "name=dual", "--format", "{{.IPv4}} {{.IPv6}}"]), "true true\n");

    run(&node, &["--name", "web", "--network", "name=dual,ip6=fd00:77::99,alias=site", "-p", "8080:80"]);
    run(&node, &["--name", "other", "--network", "dual", "-p", "[::1]:8081:80", "-p", "0.0.0.0:8082:80"]);
    node.wait_for_listener("web", 80);
    let settings = first_object(&node, &["inspect", "web"])["NetworkSettings"].clone();
    let settings = &settings["Networks"]["dual"];
    assert_eq!(settings["GlobalIPv6Address"], "fd00:77::99");
    assert_eq!(settings["GlobalIPv6PrefixLen"], 64);
    assert_eq!(settings["IPv6Gateway"], "fd00:77::1");
    assert_eq!((&settings["IPAddress"], &settings["IPPrefixLen"]), (&"10.77.0.2".into(), &24.into()));
    let member = network_member(&node, "dual", "web");
    assert_eq!(member["IPv6Address"], "fd00:77::99/64");
    let error = node.fails(125, &["run", "--rm", "--network", "dual", "--ip6", "fd00:77::99", "busybox", "true"]);
    assert!(error.contains("already in use: fd00:77::99"), "{error}");

    let check = |node: &Node| {
        let hosts = exec(node, "web", "cat /etc/hosts");
        assert!(hosts.contains("10.77.0.2\t"), "{hosts}");
        assert!(hosts.contains("fd00:77::99\t"), "{hosts}");
        let answers = exec(node, "other", "nslookup -type=aaaa site; nslookup -type=a site; nslookup fd00:77::99");
        assert!(answers.contains("fd00:77::99"), "{answers}");
        assert!(answers.contains("10.77.0.2"), "{answers}");
        assert!(answers.contains("name = web.dual"), "{answers}");
        assert!(exec(node, "other", "ping -6 -c 1 -w 5 site").contains("1 packets received"));
        assert!(exec(node, "other", "wget -qO- 'http://[fd00:77::99]/passwd'").contains("root:"));

        for url in ["127.0.0.1:8080", "[::1]:8080", "[2001:db8::1]:8080", "[::1]:8081", "127.0.0.1:8082"] {
            node.wait_for(url, || node.get(&format!("http://{url}/passwd")).is_some());
        }

        for url in ["127.0.0.1:8081", "[2001:db8::1]:8081", "[::1]:8082"] {
            assert!(node.get(&format!("http://{url}/passwd")).is_none(), "{url}");
        }
    };
    check(&node);
    assert_eq!(node.ok(&["port", "web", "80"]), "0.0.0.0:8080\n[::]:8080\n");
    assert_eq!(node.ok(&["port", "other", "80"]), "[::1]:8081\n0.0.0.0:8082\n");
    node.kill_daemon();
    node.start_daemon();
    check(&node);

    // Networks are isolated from each other over IPv6 too. The default network is IPv4-only.
    node.ok(&["network", "create", "--ipv6", "stranger"]);
    run(&node, &["--name", "far", "--network", "stranger"]);
    node.ok(&["run", "-d", "--name", "plain", "-p", "8083:80", HTTPD_ARGS[0], "httpd", "-f", "-h", "/etc"]);
    assert!(!node.orca(&["exec", "far", "ping", "-6", "-c", "1", "-w", "2", "fd00:77::99"]).status.success());
    assert_eq!(exec(&node, "plain", "ip -6 addr show dev eth0"), "");
    node.wait_for("an IPv6 client reaches an IPv4-only container", || node.get("http://[::1]:8083/passwd").is_some());

    // Connect and disconnect a running container.
    node.ok(&["network", "connect", "--ip6", "fd00:77::42", "dual", "far"]);
    assert!(exec(&node, "far", "ping -6 -c 1 -w 5 fd00:77::99").contains("1 packets received"));
    assert!(exec(&node, "web", "ping -6 -c 1 -w 5 far").contains("1 packets received"));
    node.ok(&["network", "disconnect", "dual", "far"]);
    assert!(!node.orca(&["exec", "far", "ping", "-6", "-c", "1", "-w", "2", "fd00:77::99"]).status.success());

    node.reset();
    for listing in [&["ip", "-6", "route"][..], &["ip", "-6", "addr"], &["nft", "list", "ruleset"]] {
        let left = node.in_host(listing);
        assert!(!left.contains("fd00:77:"), "{left}");
        assert!(!left.contains("orca_"), "{left}");
    }
}

fn network_member(node: &Node, network: &str, container: &str) -> Value {
    let network = first_object(node, &["network", "inspect", network]);
    let members = network["Containers"].as_object().unwrap();
    members.values().find(|member| member["Name"] == container).unwrap().clone()
}

#[test]
fn ipv6_only_network_works_and_invalid_options_are_rejected() {
    let node = start();
    node.ok(&["network", "create", "--ipv4=false", "--ipv6", "--internal", "six"]);
    let network = first_object(&node, &["network", "inspect", "six"]);
    assert_eq!((&network["EnableIPv4"], &network["EnableIPv6"]), (&false.into(), &true.into()));
    let subnet = network["IPAM"]["Config"][0]["Subnet"].as_str().unwrap().to_owned();
    assert!(subnet.starts_with("fd"), "{subnet}");
    assert!(subnet.ends_with("::/64"), "{subnet}");
    run(&node, &["--name", "web", "--network", "six", "-p", "8080:80"]);
    run(&node, &["--name", "other", "--network", "six"]);
    assert!(exec(&node, "other", "ping -c 1 -w 5 web").contains("1 packets received"));
    let settings = first_object(&node, &["inspect", "web"])["NetworkSettings"]["Networks"]["six"].clone();
    assert_eq!(
        (&settings["IPAddress"], &settings["IPPrefixLen"], &settings["Gateway"]),
        (&"".into(), &0.into(), &"".into())
    );
    assert!(
        !node.orca(&["exec", "web", "ping", "-6", "-c", "1", "-w", "1", "2001:db8::1"]).status.success(),
        "an internal network has no external access"
    );
    // An internal network publishes no ports.
    node.ok(&["network", "create", "--ipv4=false", "--ipv6", "open"]);
    node.ok(&["network", "connect", "open", "web"]);
    node.wait_for("the port is published", || node.get("http://[::1]:8080/passwd").is_some());
    assert!(node.get("http://127.0.0.1:8080/passwd").is_none());
    assert_eq!(node.ok(&["port", "web"]), "80/tcp -> [::]:8080\n");

    for (args, expected) in [
        (&["--ipv4=false"][..], "neither"),
        (&["--ipv6", "--subnet", "fe80::/64"], "link-local"),
        (&["--ipv6", "--subnet", &subnet], "network six"),
        (&["--ipv6", "--subnet", "fd00:9::/64", "--gateway", "fd00:8::1"], "is outside the network's subnets"),
    ] {
        let error = node.fails(1, &[&["network", "create"], args, &["bad"]].concat());
        assert!(error.contains(expected), "{args:?}: {error}");
    }
    let fails = |args: &[&str]| node.fails(125, &[&["run", "--rm"], args, &["busybox", "true"]].concat());
    assert!(fails(&["--network", "bridge", "--ip6", "fd00:9::9"]).contains("no subnet in the address family"));
    assert!(fails(&["--network", "six", "-p", "127.0.0.1:80:80"]).contains("no address of that family"));
    assert!(fails(&["-p", "[::1]:53:53/sctp"]).contains("SCTP ports cannot be published on ::1"));
    if !std::fs::read_to_string("/proc/net/protocols").unwrap().contains("SCTP") {
        assert!(fails(&["-p", "5060:5060/sctp"]).contains("no SCTP"));
    }
    // A host with IPv6 disabled.
    node.in_host(&["sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/lo/disable_ipv6"]);
    assert!(node.fails(1, &["network", "create", "--ipv6", "bad"]).contains("IPv6 is disabled on this host"));
    node.in_host(&["sh", "-c", "echo 0 > /proc/sys/net/ipv6/conf/lo/disable_ipv6"]);
}

/// Project with two services on networks that use the Compose Specification's IPv6 and IPAM keys.
const PROJECT: &str = r#"
name: sixes
services:
  web:
    image: busybox
    command: ["busybox", "httpd", "-f", "-p", "[::]:80", "-h", "/etc"]
    ports: ["8090:80"]
    networks: {back: {ipv4_address: 10.79.0.9, ipv6_address: "fd00:79::9"}}
  tool:
    image: busybox
    command: ["sleep", "1000"]
    networks: [back, only]
networks:
  back:
    enable_ipv6: true
    driver_opts: {com.docker.network.driver.mtu: 1400}
    ipam:
      config:
        - {subnet: 10.79.0.0/24, ip_range: 10.79.0.128/25, gateway: 10.79.0.254, aux_addresses: {router: 10.79.0.200}}
        - {subnet: "fd00:79::/64", gateway: "fd00:79::ff"}
  only: {enable_ipv4: false, enable_ipv6: true, internal: true}
"#;

#[test]
fn compose_networks_support_ipv6() {
    let node = start();
    let file = node.file("compose.yml", PROJECT);
    let file = file.to_str().unwrap();
    node.ok(&["up", "-d", "-f", file]);
    let tool = &first_object(&node, &["inspect", "sixes-tool-1"])["NetworkSettings"]["Networks"];
    let back = &tool["sixes_back"];
    assert_eq!((&back["Gateway"], &back["IPv6Gateway"]), (&"10.79.0.254".into(), &"fd00:79::ff".into()));
    let last: u8 = back["IPAddress"].as_str().unwrap().rsplit('.').next().unwrap().parse().unwrap();
    assert!(last >= 128, "{back}");
    assert!(last != 200, "{back}");
    assert!(last != 254, "{back}");
    let only = &tool["sixes_only"];
    assert!(only["IPAddress"] == "", "{only}");
    assert!(only["GlobalIPv6Address"].as_str().unwrap().starts_with("fd"), "{only}");
    let network = first_object(&node, &["network", "inspect", "sixes_back"]);
    assert_eq!(network["EnableIPv6"], true);

    assert_eq!(exec(&node, "sixes-tool-1", "cat /sys/class/net/eth0/mtu"), "1400\n");
    let answers = exec(&node, "sixes-tool-1", "nslookup -type=aaaa web");
    assert!(answers.contains("fd00:79::9"), "{answers}");
    assert!(exec(&node, "sixes-tool-1", "ping -6 -c 1 -w 5 web").contains("1 packets received"));
    assert!(exec(&node, "sixes-tool-1", "ping -4 -c 1 -w 5 10.79.0.254").contains("1 packets received"));
    for url in ["127.0.0.1:8090", "[::1]:8090", "[2001:db8::1]:8090"] {
        node.wait_for(url, || node.get(&format!("http://{url}/passwd")).is_some());
    }
    node.ok(&["up", "-d", "-f", file]);
    node.ok(&["down", "-f", file]);
    node.wait_for("the network's routes are removed", || !node.in_host(&["ip", "-6", "route"]).contains("fd00:79:"));
}

const STACK: &str = r#"
services:
  web: {image: busybox, command: [httpd, -f, -p, "80", -h, /etc], stop_grace_period: 0s}
networks:
  default: {enable_ipv6: true, ipam: {config: [{subnet: "fd00:7a::/64"}]}}
"#;

#[test]
fn stack_service_has_an_ipv6_vip() {
    let node = start();
    node.ok(&["stack", "deploy", "-c", node.file("stack.yml", STACK).to_str().unwrap(), "sixes"]);
    let task = node.ok(&["ps", "-q"]);
    let address = |name: &str| {
        let answers = exec(&node, task.trim(), &format!("nslookup -type=aaaa {name} || true"));
        answers.split_whitespace().find(|word| word.starts_with("fd00:7a:")).map(str::to_owned)
    };
    node.wait_for("the task is listed", || address("tasks.web").is_some());

    let vip = address("web").unwrap();
    assert_ne!(Some(&vip), address("tasks.web").as_ref());
    node.wait_for("the node reaches the VIP", || node.get(&format!("http://[{vip}]/passwd")).is_some());
    assert!(exec(&node, task.trim(), &format!("wget -qO- 'http://[{vip}]/passwd'")).contains("root:"));
    assert!(node.get(&format!("http://[{vip}]:81/passwd")).is_none());
}

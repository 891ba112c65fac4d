//! Tests for macvlan, ipvlan and bridge device networks, and for endpoint options.

use crate::support::Node;

fn exec(node: &Node, container: &str, script: &str) -> String {
    node.ok(&["exec", container, "sh", "-c", script])
}

/// Starts a node whose host has a veth pair that simulates a physical LAN.
fn start() -> Node {
    let node = Node::start().with_busybox();
    node.in_host(&["ip", "link", "add", "lan0", "type", "veth", "peer", "name", "far0"]);
    for device in ["lan0", "far0"] {
        node.in_host(&["ip", "link", "set", device, "up"]);
    }
    node
}

#[test]
fn macvlan_network_supports_full_lifecycle() {
    let mut node = start();
    let create = |args: &[&str], name: &str| {
        node.ok(&[&["network", "create", "-d", "macvlan"], args, &[name]].concat());
    };
    let lan = ["--subnet", "192.0.2.0/24", "--gateway", "192.0.2.1", "--ip-range", "192.0.2.64/26"];
    create(&[&lan[..], &["-o", "parent=lan0"]].concat(), "lan");
    create(&["--subnet", "198.51.100.0/24", "-o", "parent=far0", "-o", "macvlan_mode=private"], "second");
    assert_eq!(node.ok(&["network", "ls", "--filter", "driver=macvlan", "--format", "{{.Name}}"]), "lan\nsecond\n");
    node.ok(&["run", "-d", "--name", "web", "--network", "lan", "busybox", "httpd", "-f", "-h", "/etc"]);
    node.wait_for_listener("web", 80);
    node.ok(&["run", "-d", "--name", "tool", "--network", "name=lan,ip=192.0.2.99", "busybox", "sleep", "1000"]);
    let check = |node: &Node| {
        assert!(
            exec(node, "tool", "wget -qO- http://web/passwd").contains("root:"),
            "the container is reachable by name"
        );
        assert!(exec(node, "web", "ip addr show dev eth0").contains("192.0.2.64/24"), "the address is from --ip-range");
        assert!(exec(node, "web", "ip route").contains("default via 192.0.2.1"));
    };
    check(&node);
    node.kill_daemon();
    node.start_daemon();
    check(&node);
    // Connect and disconnect a running container.
    node.ok(&["network", "connect", "second", "tool"]);
    assert!(exec(&node, "tool", "ip addr show dev eth1").contains("198.51.100.2/24"));
    let error = node.fails(1, &["network", "rm", "second"]);
    assert!(error.contains("active endpoints"), "{error}");
    node.ok(&["network", "disconnect", "second", "tool"]);
    assert!(!exec(&node, "tool", "ip link").contains("eth1"));
    node.ok(&["network", "rm", "second"]);

    // If the kernel supports VLANs, the VLAN interface is created and deleted with its network.
    let tagged = node.orca(&["network", "create", "-d", "macvlan", "-o", "parent=lan0.50", "tagged"]);
    if tagged.status.success() {
        assert!(node.in_host(&["ip", "-d", "link"]).contains("id 50"));
        node.ok(&["network", "rm", "tagged"]);
        node.wait_for("the VLAN interface is deleted", || !node.in_host(&["ip", "-d", "link"]).contains("lan0.50"));
    } else {
        let error = String::from_utf8(tagged.stderr).unwrap();
        assert!(error.contains("VLAN 50"), "{error}");
    }

    // If the kernel supports ipvlan, containers share the MAC address of the parent interface.
    let created =
        node.orca(&["network", "create", "-d", "ipvlan", "-o", "parent=far0", "-o", "ipvlan_mode=l3", "thin"]);
    if created.status.success() {
        node.ok(&["run", "--rm", "--network", "thin", "busybox", "ip", "addr"]);
        node.ok(&["network", "rm", "thin"]);
    } else {
        let error = String::from_utf8(created.stderr).unwrap();
        assert!(error.contains("create ipvlan interface"), "{error}");
        assert!(!node.in_host(&["ip", "link"]).contains("orcatry"), "{error}");
    }
    let file = node.file(
        "compose.yml",
        "services: {web: {image: busybox, ports: ['80:80'], networks: [lan]}}\nnetworks: {lan: {external: true}}\n",
    );
    let compose = ["compose", "-p", "out", "-f", file.to_str().unwrap()];
    for (args, expected) in [
        ([&compose[..], &["create"]].concat(), "services.web.ports: has no effect"),
        (vec!["run", "--rm", "--network", "lan", "-p", "80:80", "busybox", "true"], "discarded on network lan"),
    ] {
        let output = node.orca(&args);
        let warnings = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{warnings}");
        assert!(warnings.contains(expected), "{warnings}");
    }
    node.ok(&[&compose[..], &["down"]].concat());

    for (options, expected) in [
        (&["-o", "parent=nowhere0"][..], "nowhere0 does not exist"),
        (&[], "parent=eth0"),
        (&["-o", "parent=lan0", "-o", "macvlan_mode=odd"], "macvlan_mode=odd"),
    ] {
        let error = node.fails(1, &[&["network", "create", "-d", "macvlan"], options, &["bad"]].concat());
        assert!(error.contains(expected), "{error}");
    }
    node.reset();
    let left = node.in_host(&["ip", "-d", "link"]);
    assert!(left.contains("lan0"), "{left}");
    assert!(!left.contains("macvlan"), "{left}");
    assert!(!left.contains("lan0.50"), "{left}");
}

const PROJECT: &str = r#"
name: linked
services:
  hear:
    image: busybox
    command: ["sh", "-c", "nc -u -l -p 9 -e cat; sleep 1000"]
    networks: [l2]
  shout:
    image: busybox
    command: ["sleep", "1000"]
    networks: [l2, lan]
networks:
  l2:
    driver_opts: {com.docker.network.bridge.name: br-linked}
    ipam: {config: [{subnet: 10.81.0.0/24}]}
  lan:
    driver: macvlan
    driver_opts: {parent: lan0}
    ipam: {config: [{subnet: 192.0.2.0/24, gateway: 192.0.2.1}]}
"#;

#[test]
fn compose_supports_bridge_device_and_macvlan_networks() {
    let node = start();
    let file = node.file("compose.yml", PROJECT);
    let file = file.to_str().unwrap();
    node.ok(&["up", "-d", "-f", file]);
    assert!(node.in_host(&["ip", "link", "show", "dev", "br-linked"]).contains(": br-linked: "));
    assert!(exec(&node, "linked-shout-1", "ping -c 1 -w 5 hear").contains("1 packets received"));

    // Containers on the same bridge find each other by ARP.
    assert!(
        exec(
            &node,
            "linked-shout-1",
            "arping -c 1 -w 5 -I eth0 $(nslookup -type=a hear | awk '/^Address: 10/ {print $2}')"
        )
        .contains("Received 1")
    );
    assert!(exec(&node, "linked-shout-1", "ip addr").contains("192.0.2."));

    let error = node.fails(1, &["network", "create", "-o", "com.docker.network.bridge.name=lan0", "bad"]);
    assert!(error.contains("interface lan0 already"), "{error}");
    node.ok(&["down", "-f", file]);
    node.wait_for("the bridge is deleted", || !node.in_host(&["ip", "link"]).contains("br-linked"));
}

#[test]
fn endpoint_options_are_applied_to_interface() {
    let mut node = Node::start().with_busybox();
    let labels = node.file("labels", "# of the team\nteam=blue\nbare\nkind=file\n");
    node.ok(&["network", "create", "front"]);
    let options = "name=front,\"driver-opt=com.docker.network.endpoint.sysctls=net.ipv4.conf.IFNAME.log_martians=1,net.ipv4.conf.IFNAME.proxy_arp=1\",driver-opt=com.docker.network.endpoint.ifname=lan.7";
    let labelled = ["--label-file", labels.to_str().unwrap(), "--label", "kind=flag"];
    let linked = ["--link-local-ip", "169.254.7.8", "--link-local-ip", "fe80::7"];
    let run =
        [&["run", "-d", "--name", "told"], &labelled[..], &linked, &["--network", options, "busybox", "sleep", "1000"]];
    node.ok(&run.concat());

    let settings = "cat /proc/sys/net/ipv4/conf/lan.7/log_martians /proc/sys/net/ipv4/conf/lan.7/proxy_arp";
    let check = |node: &Node| {
        let addresses = exec(node, "told", "ip addr show dev lan.7");
        assert!(addresses.contains("169.254.7.8/16"), "{addresses}");
        assert!(addresses.contains("fe80::7/64"), "{addresses}");
        assert_eq!(exec(node, "told", settings), "1\n1\n");
    };

    check(&node);
    assert_eq!(
        node.ok(&["inspect", "-f", "{{json .Config.Labels}}", "told"]),
        "{\"kind\":\"flag\",\"team\":\"blue\"}\n"
    );

    let shown = node.ok(&["inspect", "-f", "{{json .NetworkSettings.Networks.front}}", "told"]);
    assert!(shown.contains("net.ipv4.conf.IFNAME.proxy_arp=1"), "{shown}");
    assert!(shown.contains("\"LinkLocalIPs\":[\"169.254.7.8\""), "{shown}");

    // The settings survive a daemon restart and a container restart.
    node.kill_daemon();
    node.start_daemon();
    node.ok(&["restart", "-t", "0", "told"]);
    check(&node);
    node.ok(&["network", "create", "back"]);
    node.ok(&["network", "connect", "--link-local-ip", "169.254.9.9", "back", "told"]);
    assert!(exec(&node, "told", "ip addr show dev eth0").contains("169.254.9.9/16"));

    let file = "
services:
  web:
    image: busybox
    command: sleep 1000
    init: true
    mac_address: 02:42:00:00:00:09
    networks:
      default:
        interface_name: wan
        driver_opts: {com.docker.network.endpoint.sysctls: net.ipv4.conf.IFNAME.log_martians=1}
        link_local_ips: [169.254.7.9]
";

    node.file("compose.yml", file);
    node.ok(&["compose", "-p", "shop", "up", "-d"]);
    let shown = exec(&node, "shop-web-1", "ip addr show dev wan; cat /proc/sys/net/ipv4/conf/wan/log_martians");
    assert!(shown.contains("02:42:00:00:00:09"), "{shown}");
    assert!(shown.contains("169.254.7.9/16"), "{shown}");
    assert!(shown.ends_with("\n1\n"), "{shown}");

    for (flag, value, expected) in [
        ("--link-local-ip", "10.0.0.1", "not link-local"),
        (
            "--network",
            "name=front,driver-opt=com.docker.network.endpoint.sysctls=kernel.x=1",
            "invalid interface sysctl",
        ),
        ("--label-file", "/nowhere", "/nowhere"),
    ] {
        let error = node.fails(125, &["run", "--rm", flag, value, "busybox", "true"]);
        assert!(error.contains(expected), "{flag} {value}: {error}");
    }

    node.ok(&["run", "--rm", "--use-api-socket", "busybox", "test", "-S", "/var/run/docker.sock"]);

    // As in Docker, a start that fails with "no such file or directory" exits with 127.
    let unknown = "name=front,driver-opt=com.docker.network.endpoint.sysctls=net.ipv4.conf.IFNAME.no_such=1";
    assert!(node.fails(127, &["run", "--rm", "--network", unknown, "busybox", "true"]).contains("no_such"));
    assert!(node.ok(&["image", "inspect", "--platform", "linux/amd64", "busybox"]).contains("amd64"));

    let error = node.fails(1, &["image", "inspect", "--platform", "linux/arm64", "busybox"]);
    assert!(error.contains("linux/arm64"), "{error}");
}

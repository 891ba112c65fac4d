//! Tests for local-scope networks: `orca network create`, `connect`, `disconnect` and `rm`.

use serde_json::Value;

use crate::support::Node;

fn inspect(node: &Node, network: &str) -> Value {
    let text = node.ok(&["network", "inspect", network]);
    serde_json::from_str::<Value>(&text).unwrap()[0].take()
}

fn exec(node: &Node, container: &str, script: &str) -> String {
    node.ok(&["exec", container, "sh", "-c", script])
}

fn resolves(node: &Node, container: &str, name: &str) -> bool {
    node.orca(&["exec", container, "nslookup", name]).status.success()
}

#[test]
fn network_create_use_and_remove_match_docker() {
    let mut node = Node::start().with_busybox();
    for name in ["bridge", "host", "none"] {
        let listed = node.ok(&["network", "ls", "--format", "{{.Name}}"]);
        assert_eq!(listed.lines().filter(|line| *line == name).count(), 1, "{listed}");
        assert!(node.fails(1, &["network", "rm", name]).contains("pre-defined"));
    }
    let id = node.ok(&[
        "network",
        "create",
        "--subnet",
        "10.77.0.0/24",
        "--gateway",
        "10.77.0.9",
        "--ip-range",
        "10.77.0.128/25",
        "--aux-address",
        "router=10.77.0.128",
        "--label",
        "tier=web",
        "-o",
        "com.docker.network.driver.mtu=1400",
        "front",
    ]);
    assert_eq!(node.ok(&["network", "ls", "-q", "--no-trunc", "--filter", "label=tier=web"]), id);
    let error = node.fails(1, &["network", "create", "front"]);
    assert!(error.contains("network with name front already exists"), "{error}");
    let error = node.fails(1, &["network", "create", "--subnet", "10.77.0.0/16", "other"]);
    assert!(error.contains("10.77.0.0/16"), "{error}");
    assert!(error.contains("network front"), "{error}");
    node.in_host(&["ip", "route", "add", "10.78.0.0/24", "dev", "lo"]);
    let created = node.orca(&["network", "create", "--subnet", "10.78.0.0/16", "-o", "colour=red", "hiding"]);
    let warnings = String::from_utf8_lossy(&created.stderr);
    assert!(warnings.contains("10.78.0.0/24 on interface lo"), "{warnings}");
    assert!(warnings.contains("colour"), "{warnings}");
    node.ok(&["network", "rm", "hiding"]);
    for driver in ["ipvlan", "weave"] {
        assert!(node.fails(1, &["network", "create", "-d", driver, "other"]).contains("driver"), "{driver}");
    }
    assert!(node.fails(1, &["network", "create", "-d", "overlay", "other"]).contains("orca swarm init"));
    assert!(node.fails(1, &["network", "inspect", "nobody"]).contains("nobody"));

    node.ok(&["run", "-d", "--name", "web", "--network", "name=front,alias=site", "busybox", "sleep", "1000"]);
    let fixed =
        "name=front,ip=10.77.0.40,mac-address=02:42:00:00:00:40,driver-opt=com.docker.network.endpoint.ifname=lan";
    node.ok(&["run", "-d", "--name", "fixed", "--network", fixed, "busybox", "sleep", "1000"]);
    let error = node.fails(125, &["run", "--rm", "--network", "front", "--ip", "10.77.0.40", "busybox", "true"]);
    assert!(error.contains("10.77.0.40"), "{error}");
    assert_eq!(
        exec(&node, "fixed", "cat /sys/class/net/lan/address /sys/class/net/lan/mtu"),
        "02:42:00:00:00:40\n1400\n"
    );
    assert!(exec(&node, "fixed", "cat /etc/hosts").contains("10.77.0.40\t"));

    let check = |node: &Node| {
        let network = inspect(node, "front");
        assert_eq!(network["IPAM"]["Config"][0]["Gateway"], "10.77.0.9");
        assert_eq!(network["IPAM"]["Config"][0]["AuxiliaryAddresses"]["router"], "10.77.0.128");
        assert_eq!(network["Labels"]["tier"], "web");

        let containers = network["Containers"].as_object().unwrap();
        let endpoint = |name: &str| containers.values().find(|container| container["Name"] == name).unwrap().clone();
        assert_eq!(endpoint("web")["IPv4Address"], "10.77.0.129/24", "the first free address of the range");
        assert_eq!(endpoint("web")["MacAddress"], "02:42:0a:4d:00:81");
        assert_eq!(endpoint("fixed")["IPv4Address"], "10.77.0.40/24");
        assert!(resolves(node, "fixed", "site"));
        assert!(resolves(node, "web", "fixed"));
        assert!(exec(node, "web", "ping -c 1 -w 5 fixed").contains("1 packets received"));
    };
    check(&node);
    node.kill_daemon();
    node.start_daemon();
    check(&node);
    let error = node.fails(1, &["network", "rm", "front"]);
    assert!(error.contains("active endpoints"), "{error}");
    assert!(error.contains("web"), "{error}");
    node.ok(&["stop", "-t", "0", "fixed"]);
    node.ok(&["run", "--rm", "--network", "front", "--ip", "10.77.0.40", "busybox", "true"]);
    node.ok(&["rm", "-f", "web", "fixed"]);
    assert_eq!(node.ok(&["network", "rm", "front"]), "front\n");
    assert!(node.fails(125, &["run", "--rm", "--network", "front", "busybox", "true"]).contains("front"));
    let routed = |node: &Node| node.in_host(&["ip", "route"]).contains("10.77.");
    node.wait_for("the network's route is removed", || !routed(&node));
    node.ok(&["network", "create", "--subnet", "10.77.0.0/24", "left"]);
    node.wait_for("the network's route is added", || routed(&node));
    node.ok(&["system", "reset", "--force"]);
    node.kill_daemon();
    assert!(!routed(&node));
    node.start_daemon();
    assert!(!node.ok(&["network", "ls"]).contains("left"));
}

#[test]
fn running_containers_connect_and_disconnect() {
    let mut node = Node::start().with_busybox();
    node.ok(&["network", "create", "one"]);
    node.ok(&["network", "create", "two"]);
    node.ok(&["network", "create", "--internal", "inside"]);
    node.ok(&["run", "-d", "--name", "one-a", "--network", "one", "busybox", "sleep", "1000"]);
    node.ok(&["run", "-d", "--name", "two-b", "--network", "two", "busybox", "sleep", "1000"]);
    node.ok(&["run", "-d", "--name", "lonely", "--network", "none", "busybox", "sleep", "1000"]);
    assert!(!resolves(&node, "two-b", "one-a"));

    node.ok(&["network", "connect", "--alias", "friend", "two", "one-a"]);
    let assert_connected = |node: &Node| {
        assert!(exec(node, "two-b", "ping -c 1 -w 5 friend").contains("1 packets received"));
        assert!(exec(node, "one-a", "ping -c 1 -w 5 two-b").contains("1 packets received"));
        assert_eq!(exec(node, "one-a", "grep -c \"$(hostname)\" /etc/hosts"), "2\n");
    };
    assert_connected(&node);
    let error = node.fails(1, &["network", "connect", "two", "one-a"]);
    assert!(error.contains("endpoint with name one-a already exists in network two"), "{error}");
    node.kill_daemon();
    node.start_daemon();
    assert_connected(&node);

    // The default route moves immediately to the network with the highest gateway priority, and back on disconnect.
    let assert_default_route = |node: &Node, device: &str| {
        assert_eq!(default_route_device(node, "one-a"), device);
    };
    node.ok(&["network", "create", "best"]);
    node.ok(&["network", "connect", "--gw-priority", "1", "best", "one-a"]);
    assert_default_route(&node, "eth2");
    let priority = "{{.NetworkSettings.Networks.best.GwPriority}} {{.NetworkSettings.Networks.two.GwPriority}}";
    assert_eq!(node.ok(&["inspect", "-f", priority, "one-a"]), "1 0\n");
    node.ok(&["network", "disconnect", "best", "one-a"]);
    assert_default_route(&node, "eth0");
    assert_connected(&node);

    // After the first network is disconnected, the second keeps its interface name and provides the default route.
    node.ok(&["network", "disconnect", "one", "one-a"]);
    assert_only_second_network(&node);
    node.ok(&["restart", "-t", "0", "one-a"]);
    assert_only_second_network(&node);
    assert!(node.fails(1, &["network", "disconnect", "one", "one-a"]).contains("not connected"));
    node.ok(&["network", "disconnect", "--force", "one", "one-a"]);

    node.ok(&["network", "connect", "two", "lonely"]);
    assert!(exec(&node, "lonely", "ping -c 1 -w 5 two-b").contains("1 packets received"));
    node.ok(&["network", "disconnect", "two", "lonely"]);
    assert_eq!(exec(&node, "lonely", "ls /sys/class/net"), "lo\n");

    // Connecting a stopped container takes effect at its next start.
    node.ok(&["create", "--name", "later", "--network", "inside", "busybox", "sleep", "1000"]);
    node.ok(&["network", "connect", "--ip", "172.19.0.77", "two", "later"]);
    // As in Docker, repeating it is not an error.
    node.ok(&["network", "connect", "--ip", "172.19.0.77", "two", "later"]);
    node.ok(&["start", "later"]);
    assert!(exec(&node, "later", "ip -4 addr show eth1").contains("172.19.0.77/16"));
    assert_eq!(default_route_device(&node, "later"), "eth1");
    node.ok(&["network", "create", "unused"]);
    assert_eq!(node.ok(&["network", "prune", "-f"]), "Deleted Networks:\nbest\none\nunused\n\n");
}

fn default_route_device(node: &Node, container: &str) -> String {
    exec(node, container, "ip route | awk '/^default/ { print $5 }'").trim().to_owned()
}

fn assert_only_second_network(node: &Node) {
    assert_eq!(exec(node, "one-a", "ls /sys/class/net"), "eth1\nlo\n");
    assert_eq!(default_route_device(node, "one-a"), "eth1");
    assert_eq!(exec(node, "one-a", "grep -c \"$(hostname)\" /etc/hosts"), "1\n");
    assert!(exec(node, "two-b", "ping -c 1 -w 5 friend").contains("1 packets received"));
}

#[test]
fn container_can_share_network_namespace_of_another_container() {
    let mut node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "web", "--hostname", "front", "busybox", "httpd", "-f", "-p", "80", "-h", "/etc"]);
    node.wait_for_listener("web", 80);
    let get =
        "hostname; printf 'GET /passwd HTTP/1.0\\r\\n\\r\\n' | nc -w 3 127.0.0.1 80 | grep -c root; cat /etc/hosts";
    let stdout = node.ok(&["run", "--rm", "--network", "container:web", "busybox", "sh", "-c", get]);
    assert!(stdout.starts_with("front\n1\n"), "{stdout}");
    assert!(stdout.contains("\tfront\n"), "{stdout}");

    for (flags, expected) in [
        (["-p", "80:80"], "container"),
        (["--hostname", "x"], "hostname"),
        (["--add-host", "a:10.0.0.1"], "extra hosts"),
    ] {
        let error = node
            .fails(125, &[&["run", "--rm", "--network", "container:web"][..], &flags, &["busybox", "true"]].concat());
        assert!(error.contains(expected), "{error}");
    }

    node.ok(&["stop", "-t", "0", "web"]);
    assert!(
        node.fails(125, &["run", "--rm", "--network", "container:web", "busybox", "true"]).contains("is not running")
    );
    assert!(node.fails(125, &["run", "--rm", "--network", "container:nobody", "busybox", "true"]).contains("nobody"));

    let file = node.file(
        "compose.yml",
        "name: pair\nservices:\n  web: { image: busybox, command: [httpd, -f, -p, '80', -h, /etc], ports: ['8089:80'], stop_grace_period: 0s }\n  \
         side: { image: busybox, command: [sleep, '1000'], stop_grace_period: 0s, network_mode: 'service:web' }\n",
    );

    let path = file.clone();
    let file = file.to_str().unwrap();
    node.ok(&["up", "-d", "-f", file]);
    assert_eq!(
        exec(&node, "pair-side-1", "readlink /proc/self/ns/net"),
        exec(&node, "pair-web-1", "readlink /proc/self/ns/net")
    );
    assert!(resolves(&node, "pair-side-1", "web"));

    let namespace =
        |node: &Node, container: &str| node.orca(&["exec", container, "readlink", "/proc/self/ns/net"]).stdout;
    let share = |node: &Node, a: &str, b: &str| {
        let a = namespace(node, a);
        let b = namespace(node, b);
        !a.is_empty() && a == b
    };

    // A restarted container gets a new network namespace. Containers that shared the old namespace move to the new one.
    let before = namespace(&node, "pair-web-1");
    node.ok(&["compose", "-f", file, "restart", "web"]);
    assert_ne!(namespace(&node, "pair-web-1"), before);

    node.wait_for("the namespace is shared again", || share(&node, "pair-side-1", "pair-web-1"));
    let text = std::fs::read_to_string(&path).unwrap();
    node.file("compose.yml", &text.replace("ports:", "environment: {NEW: one}, ports:"));
    node.ok(&["up", "-d", "-f", file]);
    node.wait_for("the recreated container's namespace is shared", || share(&node, "pair-side-1", "pair-web-1"));
    node.ok(&["down", "-f", file]);

    let sleep = ["busybox", "sleep", "1000"];
    node.ok(&[&["run", "-d", "--restart", "always", "--name", "owner"][..], &sleep].concat());
    node.ok(&[&["run", "-d", "--stop-timeout", "0", "--network", "container:owner", "--name", "guest"][..], &sleep]
        .concat());
    assert!(share(&node, "owner", "guest"));

    let pid = node.ok(&["inspect", "-f", "{{.State.Pid}}", "owner"]);
    node.kill_daemon();
    std::process::Command::new("kill").args(["-9", pid.trim()]).status().unwrap();
    node.start_daemon();
    node.wait_for("the namespace is shared again", || share(&node, "owner", "guest"));
}

#[test]
fn projects_and_standalone_containers_share_local_networks() {
    let node = Node::start().with_busybox();
    node.ok(&["network", "create", "shared"]);
    let file = node.file(
        "compose.yml",
        "name: meet\nservices:\n  web: { image: busybox, command: [sleep, '1000'], networks: { default: {}, shared: { aliases: [site] } } }\n\
         networks: { shared: { external: true } }\n",
    );

    let file = file.to_str().unwrap();
    node.ok(&["up", "-d", "-f", file]);
    node.ok(&["run", "-d", "--name", "tool", "--network", "shared", "busybox", "sleep", "1000"]);
    for name in ["web", "site", "meet-web-1"] {
        assert!(exec(&node, "tool", &format!("ping -c 1 -w 5 {name}")).contains("1 packets received"), "{name}");
    }

    node.ok(&["run", "--rm", "--network", "meet_default", "busybox", "ping", "-c", "1", "-w", "5", "web"]);
    let network = inspect(&node, "meet_default");
    assert_eq!(network["Labels"]["com.docker.compose.project"], "meet");
    assert!(node.fails(1, &["network", "rm", "meet_default"]).contains("has active endpoints"));

    node.ok(&["down", "-f", file]);
    assert_eq!(inspect(&node, "shared")["Containers"].as_object().unwrap().len(), 1);
    let missing = node.file(
        "missing.yml",
        "name: no\nservices: { a: { image: busybox, networks: [x] } }\nnetworks: { x: { external: true } }\n",
    );
    assert!(node.fails(1, &["up", "-d", "-f", missing.to_str().unwrap()]).contains("x"));
}

#[test]
fn project_subnets_avoid_host_subnets() {
    let mut node = Node::prepare(&[]);
    let lan = "ip link add lan type veth peer name far; ip address add 172.18.0.5/20 dev lan; \
               ip link set lan up; ip link set far up";
    node.in_host(&["sh", "-ec", lan]);
    node.start_daemon();

    let node = node.with_busybox();
    let up = |network: &str| {
        let text =
            format!("name: near\nservices: {{ web: {{ image: busybox, command: [sleep, '1000'] }} }}\n{network}");
        node.orca(&["up", "-d", "-f", node.file("compose.yml", &text).to_str().unwrap()])
    };
    assert!(up("").status.success());

    let address = exec(&node, "near-web-1", "ip -4 addr show eth0");
    assert!(address.contains("inet 172.19.0.2/16"), "{address}");
    assert!(node.in_host(&["ip", "route", "get", "172.18.0.9"]).contains("dev lan"));
    let refused = up("networks: { default: { name: other, ipam: { config: [{ subnet: 172.18.0.0/24 }] } } }\n");
    let error = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success(), "{error}");
    assert!(error.contains("172.18.0.0/20"), "{error}");
    assert!(error.contains("interface lan"), "{error}");

    // If the host later gets an overlapping address, a warning is printed and the project keeps running.
    node.in_host(&["ip", "address", "add", "172.19.0.200/28", "dev", "lan"]);
    node.wait_for("the overlap is reported", || {
        let run = node.orca(&["run", "--rm", "busybox", "true"]);
        String::from_utf8_lossy(&run.stderr).contains("network near_default conflicts with the host")
    });
    assert!(exec(&node, "near-web-1", "ip route").contains("default"));
}

fn subnet(node: &Node, network: &str) -> Value {
    inspect(node, network)["IPAM"]["Config"][0]["Subnet"].take()
}

#[test]
fn default_network_avoids_docker_and_moves_only_while_unused() {
    let mut node = Node::prepare(&[]);
    node.in_host(&["sh", "-ec", "ip link add docker0 type bridge; ip address add 172.17.0.1/16 dev docker0"]);
    node.start_daemon();
    let mut node = node.with_busybox();
    node.ok(&["run", "-d", "--name", "box", "-p", "8080:80", "busybox", "sleep", "1000"]);
    node.ok(&["stop", "-t", "0", "box"]);
    node.in_host(&["ip", "link", "delete", "docker0"]);
    node.kill_daemon();
    node.start_daemon();
    assert_eq!(subnet(&node, "bridge"), "172.18.0.0/16");

    node.ok(&["start", "box"]);
    node.add_args(&["--bip", "10.77.0.1/24", "--ip", "127.0.0.1"]);
    node.kill_daemon();
    node.start_daemon();
    assert_eq!(subnet(&node, "bridge"), "172.18.0.0/16", "a container is running");
    assert!(node.ok(&["port", "box"]).contains("0.0.0.0:8080"), "a running container keeps its ports");

    node.ok(&["stop", "-t", "0", "box"]);
    node.wait_for("the container's namespace is removed", || {
        std::fs::read_dir(node.run_dir().join("netns")).unwrap().next().is_none()
    });
    node.kill_daemon();
    node.start_daemon();
    node.ok(&["start", "box"]);
    assert!(exec(&node, "box", "ip -4 addr show eth0; ping -c 1 -w 5 10.77.0.1").contains("10.77.0.2/24"));
    assert!(!node.in_host(&["ip", "route"]).contains("172.18."));
    assert_eq!(node.ok(&["port", "box"]).trim(), "80/tcp -> 127.0.0.1:8080");
}

#[test]
fn changed_default_ip_applies_only_to_ports_without_their_own() {
    let mut node = Node::prepare(&[]);
    let config = node.file("daemon.json", r#"{"ip": "127.0.0.1"}"#);
    node.add_args(&["--config-file", config.to_str().unwrap()]);
    node.start_daemon();
    let mut node = node.with_busybox();
    node.ok(&["create", "--name", "box", "-p", "8080:80", "-p", "127.0.0.1:8081:81", "busybox", "sleep", "1000"]);

    node.kill_daemon();
    node.file("daemon.json", r#"{"ip": "127.0.0.2"}"#);
    node.start_daemon();
    node.ok(&["start", "box"]);
    assert_eq!(node.ok(&["port", "box"]), "80/tcp -> 127.0.0.2:8080\n81/tcp -> 127.0.0.1:8081\n");
}

#[test]
fn local_and_overlay_networks_never_overlap() {
    let node = Node::start().with_busybox();
    node.ok(&["network", "create", "before"]);
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);

    // The node does not take part in an overlay network that has no tasks and is not attachable.
    node.ok(&["network", "create", "-d", "overlay", "--subnet", "172.19.0.0/24", "far"]);
    node.ok(&["network", "create", "after"]);
    let file = node.file("compose.yml", "name: near\nservices: { web: { image: busybox, command: ['true'] } }\n");
    node.ok(&["compose", "-f", file.to_str().unwrap(), "create"]);
    assert_eq!([subnet(&node, "after"), subnet(&node, "near_default")], ["172.20.0.0/16", "172.21.0.0/16"]);
    assert!(node.fails(1, &["network", "create", "--subnet", "172.19.0.0/16", "other"]).contains("network far"));

    node.ok(&["network", "create", "--subnet", "", "automatic"]);
    let overlay = ["network", "create", "-d", "overlay", "--subnet", "172.18.7.0/24", "other"];
    assert!(node.fails(1, &overlay).contains("network before"));
}

#[test]
fn rejected_change_of_a_network_stops_no_container() {
    let node = Node::start().with_busybox();
    let file = |network: &str| {
        let web = "{ image: busybox, command: [sleep, '1000'], init: true }";
        let text = format!("name: app\nservices: {{ web: {web} }}\nnetworks: {{ default: {network} }}");
        node.file("compose.yml", &text).to_str().unwrap().to_owned()
    };
    let process = || node.ok(&["inspect", "-f", "{{.State.Pid}}", "app-web-1"]);
    node.ok(&["network", "create", "--subnet", "10.77.0.0/24", "other"]);
    node.ok(&["up", "-d", "-f", &file("{ ipam: { config: [{ subnet: 10.78.0.0/24 }] } }")]);
    let before = process();

    for (network, reason) in [
        ("{ ipam: { config: [{ subnet: 10.77.0.0/24 }] } }", "network other"),
        ("{ driver: macvlan, driver_opts: { parent: absent0 } }", "absent0"),
    ] {
        let error = node.fails(1, &["up", "-d", "-f", &file(network)]);
        assert!(error.contains(reason), "{error}");
        assert_eq!(process(), before);
    }

    // The new subnet may overlap the one that it replaces.
    node.ok(&["up", "-d", "-f", &file("{ ipam: { config: [{ subnet: 10.78.0.0/16 }] } }")]);
    assert_eq!(subnet(&node, "app_default"), "10.78.0.0/16");
}

#[test]
fn connecting_a_stopped_container_again_replaces_its_settings() {
    let node = Node::start().with_busybox();
    node.ok(&["network", "create", "one"]);
    node.ok(&["create", "--name=box", "--network=one", "--network-alias=old", "busybox", "true"]);

    node.ok(&["network", "connect", "--alias=new", "one", "box"]);
    assert_eq!(node.ok(&["inspect", "-f", "{{.NetworkSettings.Networks.one.Aliases}}", "box"]), "[new]\n");
}

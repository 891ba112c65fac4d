//! Tests that removed containers and a node reset leave nothing behind. `ORCA_LEAKS=200` uses more containers.

use std::fs;
use std::path::Path;

use crate::leak_check;
use crate::support::Node;

fn env_number(name: &str, default: usize) -> usize {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Returns the total size in bytes of all files under `dir`. Not meant for databases, which grow in steps and never
/// shrink.
fn dir_size(dir: &Path) -> u64 {
    let mut total = 0;
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        let metadata = entry.metadata().unwrap();
        total += if metadata.is_dir() { dir_size(&path) } else { metadata.len() };
    }
    total
}

#[test]
fn containers_leave_nothing_behind() {
    let node = Node::start().with_busybox();
    let count = env_number("ORCA_LEAKS", 40);
    let round = |names: &[String]| {
        for (index, name) in names.iter().enumerate() {
            let port = format!("{}:80", 20_000 + index);
            node.ok(&["run", "-d", "--name", name, "-p", &port, "-v", "/anonymous", "busybox", "sleep", "1000"]);
        }
        for some in names.chunks(20) {
            node.ok(&[&["rm", "-f", "-v"], &some.iter().map(String::as_str).collect::<Vec<_>>()[..]].concat());
        }
    };

    let names = |count: usize| (0..count).map(|number| format!("c{number}")).collect::<Vec<_>>();
    // Warm up: the first containers create shared resources (netd, the nftables table and the secrets file system).
    round(&names(2));
    let daemon = node.daemon_pid();
    let netd = leak_check::netd_pid(&node).unwrap();
    let disk = || ["containers", "volumes", "image"].map(|dir| dir_size(&node.data_dir().join(dir)));
    let before = (leak_check::stable_snapshot(&node), disk());

    node.wait_for("connections are closed", || {
        let first = (leak_check::open_fd_count(daemon), leak_check::open_fd_count(netd));
        std::thread::sleep(std::time::Duration::from_millis(200));
        first == (leak_check::open_fd_count(daemon), leak_check::open_fd_count(netd))
    });

    let descriptors = (leak_check::open_fd_count(daemon), leak_check::open_fd_count(netd));
    round(&names(count));
    leak_check::wait_until_restored(&node, &before.0, "after all containers were removed");
    assert_eq!(disk(), before.1, "disk usage in bytes");
    assert_eq!(leak_check::netd_pid(&node), Some(netd));

    node.wait_for("no descriptor is left open", || {
        leak_check::open_fd_count(daemon) <= descriptors.0 && leak_check::open_fd_count(netd) <= descriptors.1
    });
}

/// If each shim inherited the namespace mounts of all other containers, every container would be more expensive to
/// start than the previous one.
#[test]
fn shim_does_not_see_namespaces_of_other_containers() {
    let node = Node::start_with(&["--add-runtime", "runc=/usr/sbin/runc"]).with_busybox();
    for (name, runtime) in [("one", "orca"), ("two", "runc"), ("three", "orca"), ("four", "runc")] {
        node.ok(&["run", "-d", "--name", name, "--runtime", runtime, "busybox", "sleep", "1000"]);
    }
    ["three", "four"].into_iter().for_each(|name| assert_shim_sees_only_own_namespace(&node, name));
}

fn assert_shim_sees_only_own_namespace(node: &Node, name: &str) {
    let inspected: serde_json::Value = serde_json::from_str(&node.ok(&["inspect", name])).unwrap();
    let init = inspected[0]["State"]["Pid"].as_i64().unwrap();
    let stat = fs::read_to_string(format!("/proc/{init}/stat")).unwrap();
    let shim = stat.rsplit(')').next().unwrap().split_whitespace().nth(1).unwrap();
    let mounts = fs::read_to_string(format!("/proc/{shim}/mountinfo")).unwrap();
    let bound: Vec<&str> = mounts.lines().filter(|line| line.contains(&node.run_dir().display().to_string())).collect();
    let namespaces: Vec<&&str> = bound.iter().filter(|line| line.contains(" - nsfs ")).collect();
    assert_eq!(namespaces.len(), 1, "{bound:#?}");
    assert!(namespaces[0].contains(inspected[0]["Id"].as_str().unwrap()), "{bound:#?}");
}

/// Returns the node's nftables rules, interfaces, addresses, routes, routing rules and mounts.
fn host_state(node: &Node) -> Vec<String> {
    let commands: [&[&str]; 5] = [
        &["nft", "list", "ruleset"],
        &["ip", "-o", "link"],
        &["ip", "-o", "address"],
        &["ip", "route", "show", "table", "all"],
        &["ip", "rule"],
    ];

    let mut listings: Vec<String> = commands.iter().map(|command| node.in_host(command)).collect();
    let dir = node.dir().display().to_string();
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    listings.push(mounts.lines().filter(|line| line.contains(&dir)).collect::<Vec<_>>().join("\n"));
    listings
}

fn find_cgroups(text: &str, dir: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if !path.is_dir() || path.is_symlink() {
            continue;
        }
        if entry.file_name().to_string_lossy().contains(text) {
            found.push(path.display().to_string());
        }
        find_cgroups(text, &path, found);
    }
}

#[test]
fn reset_restores_host_state() {
    check_reset_removes_everything(Node::prepare(&[]), "- { type: image, source: busybox, target: /image }");
}

#[test]
fn reset_with_userns_remap_restores_host_state() {
    let mut node = Node::prepare(&[]);
    node.file("etc/passwd", "root:x:0:0::/:\n");
    node.file("etc/group", "root:x:0:\n");
    let databases = node.files().join("etc").display().to_string();
    node.add_args(&["--userns-remap", "default", "--user-databases", &databases]);
    // Image mounts are not usable with user namespace remapping.
    check_reset_removes_everything(node, "");
}

/// Creates one of every kind of kernel object that a node manages, then resets the node and checks that all are
/// removed.
fn check_reset_removes_everything(mut node: Node, image: &str) {
    node.in_host(&["ip", "link", "add", "lan0", "type", "veth", "peer", "name", "lan1"]);
    node.in_host(&["ip", "link", "set", "lan0", "up"]);
    let before = host_state(&node);
    node.start_daemon();
    let mut node = node.with_busybox();
    let text = r#"
name: app
services:
  web:
    image: busybox
    command: [httpd, -f, -p, "80"]
    ports: ["8091:80"]
    volumes:
      - data:/data
      - scratch:/scratch
      IMAGE
      - { type: volume, source: data, target: /part, volume: { subpath: part } }
    secrets: [word]
    networks: [inside, default, link, six]
volumes:
  data: {}
  scratch: { driver_opts: { type: tmpfs, device: tmpfs } }
networks:
  inside: { internal: true }
  link: { driver_opts: { com.docker.network.bridge.name: br-app } }
  six: { enable_ipv6: true, ipam: { config: [{ subnet: "fd00:77::/64" }] } }
secrets: { word: { environment: WORD } }
"#;

    let file = node.file("compose.yml", &text.replace("IMAGE", image));
    node.file(".env", "WORD=secret");
    node.ok(&["run", "--rm", "-v", "app_data:/data", "busybox", "mkdir", "/data/part"]);
    node.ok(&["up", "-d", "-f", file.to_str().unwrap()]);
    node.ok(&["run", "-d", "-p", "8092:80/udp", "-v", "/anonymous", "busybox", "sleep", "1000"]);
    node.ok(&["network", "create", "-d", "macvlan", "--subnet", "198.51.100.0/24", "-o", "parent=lan0", "lan"]);
    node.ok(&["run", "-d", "--network", "lan", "--tmpfs", "/t", "busybox", "sleep", "1000"]);
    assert_ne!(host_state(&node), before, "the node has changed the host's state");

    let key = node.key();
    node.reset();
    assert_eq!(host_state(&node), before);
    let mut cgroups = Vec::new();
    find_cgroups(&key, Path::new("/sys/fs/cgroup"), &mut cgroups);
    assert_eq!(cgroups, [""; 0]);
    assert!(!Path::new(&format!("/run/orca-{key}")).exists());

    let dir = node.dir().display().to_string();
    // netd confirms its shutdown before it exits.
    node.wait_for("no process is left", || leak_check::processes(&dir).is_empty());
}

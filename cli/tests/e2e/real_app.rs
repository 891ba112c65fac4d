//! Runs the applications in `examples/`, whose images are made of Debian packages.

use std::path::Path;
use std::process::Command;

use crate::support::Node;

/// A node with the images of one example.
struct Example {
    node: Node,
    file: String,
}

impl Example {
    fn new(name: &str, images: &[&str]) -> Self {
        let node = Node::start();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let archives = node.files().join("images");
        assert!(
            Command::new(root.join("tools/scripts/rootfs")).arg(&archives).args(images).status().unwrap().success()
        );
        for image in images {
            node.ok(&["import", archives.join(format!("{image}.tar")).to_str().unwrap(), image]);
        }
        Self { node, file: format!("{}/examples/{name}/compose.yml", root.display()) }
    }

    fn compose(&self, args: &[&str]) -> String {
        self.node.ok(&[&["compose", "-f", &self.file], args].concat())
    }

    fn up(&self) {
        self.compose(&["up", "-d", "--wait", "--wait-timeout", "120"]);
    }

    /// Runs a shell command in a service's container. Returns its output if it succeeds.
    fn exec(&self, service: &str, script: &str) -> Option<String> {
        let output = self.node.orca(&["compose", "-f", &self.file, "exec", "-T", service, "sh", "-c", script]);
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

#[test]
fn shop_migrates_once_and_keeps_data_across_daemon_crash_and_compose_down() {
    let mut shop = Example::new("shop", &["nginx", "php", "postgres", "redis"]);
    let page = |visit: u32| Some(format!("kettle: 5 in stock\nteapot: 4 in stock\nvisit {visit}\n"));
    shop.up();
    assert!(shop.compose(&["logs", "migrate"]).contains("applied 002-stock.sql"));
    assert_eq!(shop.node.get("http://127.0.0.1:8088/buy?product=teapot").unwrap(), "ordered\n");
    assert_eq!(shop.node.get("http://127.0.0.1:8088/"), page(1));

    shop.node.kill_daemon();
    assert_eq!(shop.node.get("http://127.0.0.1:8088/"), page(2), "the shop keeps serving while the daemon is down");
    shop.node.start_daemon();

    shop.compose(&["down"]);
    assert_eq!(shop.node.ok(&["ps", "-aq"]), "");
    shop.up();
    assert!(!shop.compose(&["logs", "migrate"]).contains("applied"));
    assert_eq!(shop.node.get("http://127.0.0.1:8088/"), page(3));
    shop.compose(&["down", "-v"]);
    assert_eq!(shop.node.ok(&["volume", "ls", "-q"]), "");
}

#[test]
fn etcd_members_find_each_other_by_hostname_and_survive_the_loss_of_one() {
    let etcd = Example::new("etcd", &["etcd"]);
    let put = |service, colour: &str| {
        let script = format!("etcdctl put colour {colour}");
        etcd.node.wait_for("the cluster accepts a write", || etcd.exec(service, &script).is_some());
    };
    let has = |service, colour: &str| {
        let get = || etcd.exec(service, "etcdctl get colour --print-value-only");
        etcd.node.wait_for("the member has the value", || get().is_some_and(|value| value.trim() == colour));
    };
    etcd.up();
    put("etcd1", "blue");
    has("etcd3", "blue");

    etcd.compose(&["rm", "-fs", "etcd1"]);
    put("etcd2", "green");
    etcd.up();
    has("etcd1", "green");
    etcd.compose(&["down", "-v", "-t", "0"]);
}

#[test]
fn application_behind_vpn_reaches_the_office_only_through_the_tunnel() {
    let vpn = Example::new("vpn", &["busybox", "openvpn"]);
    vpn.up();
    assert_eq!(vpn.exec("app", "wget -qO- http://172.30.0.80/").unwrap(), "hello from the office\n");

    let router = vpn.node.ok(&["network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", "vpn_internet"]);
    let ping = format!("ping -c 1 -W 5 {}", router.trim());
    assert_eq!(vpn.exec("app", &ping), None, "the kill switch blocks traffic outside the tunnel");
    vpn.exec("vpn", "iptables -F OUTPUT").unwrap();
    assert!(vpn.exec("app", &ping).is_some(), "nothing else blocks it");
    vpn.compose(&["down", "-v", "-t", "0"]);
}

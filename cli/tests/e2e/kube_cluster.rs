//! Runs `examples/kubernetes` on three nodes, through an update and the loss of a node.

use std::collections::BTreeSet;

use testkit::{Cluster, Host};

use crate::cluster::{self, node_ls};
use crate::support::cached_rootfs;

const DB: &str = include_str!("../../../examples/kubernetes/db.yaml");
const WEB: &str = include_str!("../../../examples/kubernetes/web.yaml");

/// An install hook on one node. Each node gets one, because the placement decides which is lost.
const HOOK: &str = "---
apiVersion: v1
kind: Pod
metadata: {name: setupNUMBER, annotations: {helm.sh/hook: pre-install}}
spec: {nodeName: hostNUMBER, restartPolicy: Never, containers: [{name: setup, image: busybox, command: [echo]}]}
";

/// Starts three managers, so that any node may be lost.
fn start(images: &[&str]) -> Cluster {
    let mut cluster = cluster::start(3);
    for image in images {
        let archive = cached_rootfs(image);
        for host in &cluster.hosts {
            host.ok(&["import", archive.to_str().unwrap(), image]);
        }
    }

    cluster.form(3, 0);
    let ready = || node_ls(cluster.host(1)).iter().filter(|line| line.contains("Ready")).count();
    cluster.wait_for("all nodes are ready", || ready() == 3);
    cluster
}

fn deploy(host: &Host, manifests: &str) {
    let output = host.orca_with(&["kube", "deploy", "--timeout=4m", "-f", "-", "shop"], manifests);
    assert!(output.status.success(), "{output:?}");
}

/// Returns the output of a command that may fail.
fn stdout(host: &Host, args: &[&str]) -> String {
    String::from_utf8_lossy(&host.orca(args).stdout).trim().to_owned()
}

/// Returns the number of the last host that runs a container whose name contains `name`.
fn host_running(cluster: &Cluster, name: &str) -> usize {
    let runs = |host: &Host| host.ok(&["ps", "--format", "{{.Names}}"]).contains(name);
    cluster.hosts.iter().rposition(runs).unwrap() + 1
}

/// Runs `query` on `server`, from the pod `db-INDEX`.
fn sql(host: &Host, index: usize, server: &str, query: &str) -> String {
    stdout(host, &["exec", &format!("shop_db.{}", index + 1), "psql", "-h", server, "-Atc", query])
}

/// Adds the row `number` on the primary, and waits until every replica has it and all earlier ones.
fn replicate(cluster: &Cluster, number: u32) {
    let host = cluster.host(1);
    let insert = format!(
        "create table if not exists orders (id int primary key); \
         insert into orders values ({number}) on conflict do nothing"
    );
    cluster.wait_for("the primary accepts a write", || sql(host, 1, "db-0.db", &insert).contains("INSERT"));

    for server in ["db-1.db", "db-2.db.default.svc.cluster.local"] {
        cluster.wait_for(server, || sql(host, 0, server, "select count(*) from orders") == number.to_string());
    }
}

#[test]
fn postgres_replicates_through_an_update_and_the_loss_of_its_primary() {
    let mut cluster = start(&["postgres"]);
    deploy(cluster.host(1), DB);
    replicate(&cluster, 1);

    deploy(cluster.host(1), &DB.replace("work_mem=4MB", "work_mem=8MB"));
    replicate(&cluster, 2);
    for index in 0..3 {
        cluster.wait_for("the update applies", || sql(cluster.host(1), index, "127.0.0.1", "show work_mem") == "8MB");
    }

    let lost = host_running(&cluster, "shop_db.1.");
    cluster.cut_power(lost);
    let survivor = cluster.host(lost % 3 + 1);
    cluster.wait_for("the node is down", || node_ls(survivor).iter().any(|line| line.contains("Down")));
    let can_read = || sql(survivor, 1, "db-read", "select count(*) from orders") == "2";
    cluster.wait_for("only the replicas get queries", || (0..6).all(|_| can_read()));

    // A primary on an empty volume would have lost the first two rows.
    cluster.boot(lost);
    replicate(&cluster, 3);
}

/// Waits until the proxy of every running node reaches three pods that say `greeting`, and returns their pages.
fn wait_for_pages(cluster: &Cluster, greeting: &str) -> BTreeSet<String> {
    let mut pages = BTreeSet::new();
    for host in cluster.hosts.iter().filter(|host| host.has_power()) {
        pages.clear();
        cluster.wait_for("the Ingress reaches three pods", || {
            let mut curl = host.command("curl");
            curl.args(["-sf", "--noproxy", "*", "-m", "2", "-H", "Host: shop.localhost", &host.address()]);
            let page = String::from_utf8(curl.output().unwrap().stdout).unwrap();
            pages.extend(page.starts_with(&format!("{greeting} from web-")).then_some(page));
            pages.len() == 3
        });
    }
    pages
}

#[test]
fn web_application_serves_through_the_loss_of_a_node_and_an_update() {
    let mut cluster = start(&["busybox", "nginx"]);
    let hooks = ["1", "2", "3"].map(|number| HOOK.replace("NUMBER", number)).concat();
    let manifests = WEB.replace("0 3 * * *", "*/3 * * * * *") + &hooks;
    deploy(cluster.host(1), &manifests);
    let before = wait_for_pages(&cluster, "Hello");

    let lost = host_running(&cluster, "shop_web.");
    let hook_tasks = |host: &Host| host.ok(&["service", "ps", "-q", &format!("shop_setup{lost}")]);
    let hook = hook_tasks(cluster.host(1));

    cluster.cut_power(lost);
    let manager = cluster.host(lost % 3 + 1);
    assert_ne!(wait_for_pages(&cluster, "Hello"), before);
    assert_eq!(hook_tasks(manager), hook);

    deploy(manager, &manifests.replace("greeting: Hello", "greeting: Welcome"));
    wait_for_pages(&cluster, "Welcome");
    let reports = || stdout(manager, &["service", "logs", "shop_report"]);
    cluster.wait_for("the CronJob reaches the new version", || reports().contains("Welcome from web-"));
}

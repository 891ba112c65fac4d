//! Tests for the names of replicas and for `x-orca-endpoints`.

use crate::support::Node;

/// A task serves only if its first command resolves its own name.
const STACK: &str = r#"
services:
  db:
    image: busybox
    command: [sh, -c, "nslookup -type=a -timeout=40 -retry=8 $$(hostname).db-hl. && exec httpd -f -p 8080 -h /etc"]
    stop_signal: SIGKILL
    hostname: "db-{{.Task.Slot}}"
    domainname: db-hl.ns.svc.cluster.local
    dns_search: [ns.svc.cluster.local, svc.cluster.local, cluster.local]
    dns_opt: ["ndots:5"]
    deploy: {restart_policy: {condition: none}}
    x-orca-endpoints:
      - {names: [db.ns.svc.cluster.local, db], ports: ["80:8080"]}
      - {names: [db-hl.ns.svc.cluster.local, db-hl], headless: true, include_unready: true}
      - {names: [alias], external: db.ns.svc.cluster.local}
"#;

#[test]
fn task_reaches_itself_by_every_name_and_survives_a_change_of_endpoints() {
    let node = Node::start().with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr", "127.0.0.1"]);
    node.ok(&["stack", "deploy", "-c", node.file("stack.yml", STACK).to_str().unwrap(), "shop"]);

    let task = node.ok(&["ps", "-q"]);
    let task = task.trim();
    let answers =
        |host: &str| node.orca(&["exec", task, "wget", "-qO-", &format!("http://{host}/hostname")]).status.success();

    for host in ["db", "db.ns", "db.ns.svc", "alias", "db-1.db-hl:8080", "db-1.db:8080", "shop_db:8080"] {
        node.wait_for(host, || answers(host));
    }
    assert!(!answers("db:8080"), "the VIP forwards only the listed ports");
    assert_eq!(node.ok(&["exec", task, "hostname", "-f"]), "db-1.db-hl.ns.svc.cluster.local\n");

    node.ok(&["service", "update", "-d", "--endpoint-add", "name=db.ns.svc.cluster.local,port=81:8080", "shop_db"]);
    node.wait_for("the new port", || answers("db:81"));
    node.wait_for("the old port closes", || !answers("db"));
    assert_eq!(node.ok(&["ps", "-q"]).trim(), task);
}

#[test]
fn endpoint_of_a_project_resolves_to_its_containers() {
    let node = Node::start().with_busybox();
    let file = node.file("compose.yaml", &STACK.replace("80:8080", "8080").replace("{{.Task.Slot}}", "0"));
    node.ok(&["compose", "-p", "shop", "-f", file.to_str().unwrap(), "up", "-d"]);

    let request = ["exec", "shop-db-1", "wget", "-qO-", "http://db.ns:8080/hostname"];
    node.wait_for("the endpoint answers", || node.orca(&request).status.success());
}

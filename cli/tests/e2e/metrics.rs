//! Tests for `orca daemon --metrics-addr`. They check the values that a node serves, and that docs/reference/metrics.md
//! lists exactly the served metrics.

use std::collections::BTreeSet;

use super::support::Node;

const ADDRESS: &str = "127.0.0.1:9400";

fn scrape(node: &Node) -> String {
    node.get(&format!("http://{ADDRESS}/metrics")).expect("metrics are served")
}

/// Returns the value of the series `selector`, given as a name with labels.
fn metric_value(text: &str, selector: &str) -> f64 {
    let line = text.lines().find_map(|line| line.strip_prefix(selector)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {selector} in\n{text}")).parse().unwrap()
}

#[test]
fn served_metrics_match_documentation() {
    let node = Node::start_with(&["--metrics-addr", ADDRESS]).with_busybox();
    let check = ["--health-cmd", "true", "--health-interval", "1s"];
    let limits = ["--memory", "64m"];
    let run =
        [&["run", "-d", "--name", "counted"], &check[..], &limits, &["busybox", "sh", "-c", BUSY_SCRIPT]].concat();
    let id = node.ok(&run).trim().to_owned();
    node.ok(&["run", "--name", "over", "busybox", "sh", "-c", "exit 0"]);
    let file =
        node.file("compose.yml", "name: shop\nservices:\n  web: {image: busybox, command: sleep 1000, init: true}\n");
    node.ok(&["up", "-d", "-f", file.to_str().unwrap()]);

    let selector = format!("{{container=\"counted\",id=\"{id}\"}}");
    node.wait_for("the health check has passed", || {
        metric_value(&scrape(&node), &format!("orca_container_healthy{selector}")) == 1.0
    });
    node.wait_for("CPU time is counted", || {
        metric_value(&scrape(&node), &format!("orca_container_cpu_seconds_total{selector}")) > 0.01
    });
    let text = scrape(&node);
    assert_eq!(metric_value(&text, "orca_containers{state=\"running\"}"), 2.0);
    assert_eq!(metric_value(&text, "orca_service_wanted_tasks{service=\"shop-web\"}"), 1.0);
    assert_eq!(metric_value(&text, "orca_service_running_tasks{service=\"shop-web\"}"), 1.0);
    assert_eq!(metric_value(&text, "orca_containers{state=\"exited\"}"), 1.0);
    assert_eq!(metric_value(&text, &format!("orca_container_memory_limit_bytes{selector}")), f64::from(64 << 20));
    let memory = metric_value(&text, &format!("orca_container_memory_bytes{selector}"));
    assert!(memory > 0.0, "{memory}");
    assert!(memory < f64::from(64 << 20), "{memory}");
    assert!(metric_value(&text, &format!("orca_container_pids{selector}")) >= 1.0);
    assert!(text.contains("image=\"busybox\",project=\"shop\",service=\"web\"} 1"), "{text}");
    // An exited container reports its exit code but no resource usage.
    assert!(text.contains("orca_container_last_exit_code{container=\"over\""), "{text}");
    assert!(!text.contains("orca_container_pids{container=\"over\""), "{text}");
    assert_eq!(metric_value(&text, "orca_raft_leader"), 1.0);
    assert_eq!(metric_value(&text, "orca_session_connected"), 1.0);
    assert!(metric_value(&text, "process_resident_memory_bytes") > 1e6);

    let [listed, _] = documented_metrics();
    assert_eq!(served_metrics(&text), listed, "docs/reference/metrics.md differs from /metrics");
}

/// Returns two sets of metrics from docs/reference/metrics.md: those that every manager serves, and those that appear
/// only in multi-node clusters.
pub fn documented_metrics() -> [BTreeSet<String>; 2] {
    let page = include_str!("../../../docs/reference/metrics.md");
    let (all, cluster_only) = page.split_once("\n## Other nodes\n").unwrap();
    [all, cluster_only].map(|part| part.lines().filter_map(parse_row).collect())
}

/// Returns the metrics in a scrape, each as `name kind help`.
pub fn served_metrics(text: &str) -> BTreeSet<String> {
    let help_text = |line: &str| line.strip_prefix("# HELP ").map(str::to_owned);
    let kinds = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let kinds: Vec<(&str, &str)> = kinds.collect();
    let found = text.lines().filter_map(help_text).zip(kinds).map(|(help, (name, kind))| {
        let help = help.strip_prefix(name).unwrap().trim();
        format!("{name} {kind} {help}")
    });
    found.collect()
}

/// Script that uses CPU and never exits.
const BUSY_SCRIPT: &str = "while :; do i=0; while [ $i -lt 2000 ]; do i=$((i+1)); done; sleep 0.1; done";

/// Converts a table row of docs/reference/metrics.md to `name kind help`.
fn parse_row(line: &str) -> Option<String> {
    let cells: Vec<&str> = line.strip_prefix("| `")?.strip_suffix(" |")?.split(" | ").collect();
    let [name, kind, help] = cells[..] else { panic!("{line}") };
    Some(format!("{} {kind} {help}", name.trim_end_matches('`')))
}

#[test]
fn metrics_port_serves_only_metrics() {
    let node = Node::start_with(&["--metrics-addr", ADDRESS]);
    let code = |arguments: &[&str]| {
        let fixed = ["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", "--max-time", "10"];
        node.in_host(&[&fixed, arguments].concat())
    };
    let url = format!("http://{ADDRESS}/metrics");
    assert_eq!(code(&[&url]), "200");
    assert_eq!(code(&["-X", "POST", &url]), "405");
    assert_eq!(code(&[&format!("http://{ADDRESS}/")]), "404");
    assert_eq!(code(&[&format!("http://{ADDRESS}/orca.node.v1.Node/ListContainers")]), "404");
}

#[test]
fn late_and_busy_addresses_warn_and_are_retried() {
    let late = "10.7.7.7:9400";
    let hosts = ["-H", "tcp://127.0.0.1:2376", "-H", "tcp://0.0.0.0:2376", "--tlsverify"];
    let node = Node::start_with(&[hosts.as_slice(), &["--metrics-addr", late]].concat());
    let warns = |address: &str| format!("{:?}", node.orca(&["info"])).contains(&format!("cannot listen on {address}"));
    assert!(warns(late));
    assert!(warns("0.0.0.0:2376"));

    node.in_host(&["ip", "addr", "add", "10.7.7.7/32", "dev", "lo"]);
    node.wait_for("the warning ends", || !warns(late));
    node.get(&format!("http://{late}/metrics")).expect("metrics are served");
}

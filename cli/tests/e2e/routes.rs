//! Tests for declaring, changing and listing HTTP routes.

use std::net::TcpListener;

use crate::support::Node;

const SHOP: &str = "services:
  web:
    image: orca/demo
    command: [whoami]
    stop_grace_period: 0s
    x-orca-routes:
      - shop.localhost:80
";

const WITH_LOGIN: &str = "services:
  web:
    x-orca-routes:
      - {host: shop.localhost, target: 80, basic_auth: users}
secrets:
  users: {file: users}
";

const WITH_OPTIONS: &str = "services:
  web:
    x-orca-routes:
      - host: shop.localhost
        target: 80
        forward_auth: ${AUTH}
        answers_forward_auth: /
        response_headers: {X-Frame-Options: DENY}
        maintenance_page: page
secrets:
  page: {file: page.html}
";

fn write(node: &Node, name: &str, text: &str) -> String {
    node.file(name, text).to_str().unwrap().to_owned()
}

fn status_of(node: &Node, url: &str) -> String {
    let args = ["-skm5", "--noproxy", "*", "-o/dev/null", "-w%{http_code}", url];
    String::from_utf8(node.host_command("curl").args(args).output().unwrap().stdout).unwrap()
}

fn wait_for_status(node: &Node, url: &str, status: &str) {
    node.wait_for(&format!("{url} responds with {status}"), || status_of(node, url) == status);
}

/// Runs a command that must succeed, and returns its stderr.
fn progress(node: &Node, args: &[&str]) -> String {
    let output = node.orca(args);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in:\n{text}");
}

#[test]
fn routes_and_their_secrets_change_without_recreating_containers() {
    let node = Node::start_with_demo();
    let base = write(&node, "compose.yml", SHOP);
    let login = write(&node, "login.yml", WITH_LOGIN);
    node.ok(&["swarm", "update", "--proxy-https-port=8443"]);
    let plan = node.orca(&["plan", "-pshop", "-f", &base]).stdout;
    assert_contains(&String::from_utf8_lossy(&plan), &["Create route shop.localhost"]);
    let url = "https://shop.localhost:8443";
    assert_contains(&progress(&node, &["up", "-d", "-pshop", "-f", &base]), &[url]);
    wait_for_status(&node, url, "200");
    let list = || node.ok(&["route", "ls", "-fstack=shop", "--format={{.URL}} {{.Backends}} {{.Certificate}}"]);
    node.wait_for("the route is listed", || list() == format!("{url} 1/1 local\n"));

    assert_contains(&node.fails(1, &["up", "-d", "-pblog", "-f", &base]), &["compose.yml:7:", "project shop"]);
    assert!(!node.ok(&["network", "ls"]).contains("blog"));

    let container = node.ok(&["ps", "-aq"]);
    for password in ["old", "new"] {
        write(&node, "users", &node.in_host(&["htpasswd", "-nbB", "ann", password]));
        node.ok(&["up", "-d", "-pshop", "-f", &base, "-f", &login]);
        wait_for_status(&node, url, "401");
        wait_for_status(&node, &format!("https://ann:{password}@shop.localhost:8443"), "200");
    }
    wait_for_status(&node, "https://ann:old@shop.localhost:8443", "401");
    assert_eq!(node.ok(&["ps", "-aq"]), container);
    assert_contains(&node.fails(1, &["secret", "rm", "shop_users"]), &["shop-web"]);

    node.ok(&["swarm", "init", "--advertise-addr=127.0.0.1"]);
    assert_contains(&list(), &[url]);
}

#[test]
fn maintenance_outlasts_a_deployment_and_options_reach_the_proxy() {
    let node = Node::start_with_demo();
    let url = "https://shop.localhost";
    let base = write(&node, "compose.yml", SHOP);
    write(&node, "page.html", "<p>Back soon");
    let deploy = |auth: &str| {
        let options = write(&node, "options.yml", &WITH_OPTIONS.replace("${AUTH}", auth));
        progress(&node, &["up", "-d", "-pshop", "-f", &base, "-f", &options])
    };

    assert_contains(&deploy("typo"), &["denies every request", "typo"]);
    wait_for_status(&node, url, "503");
    let container = node.ok(&["ps", "-aq"]);

    assert_eq!(node.ok(&["route", "maintenance", "on", "shop.localhost"]), "shop-web\n");
    assert_contains(&deploy("web"), &["shop-web is in maintenance"]);
    let response = || node.in_host(&["curl", "-ski", "--noproxy", "*", url]);
    node.wait_for("the page shows", || response().contains("<p>Back soon"));
    assert_contains(&response(), &["503", "x-frame-options: DENY"]);
    assert_contains(&node.ok(&["why", "shop.localhost"]), &["the maintenance page"]);

    node.ok(&["route", "maintenance", "off", "shop-web"]);
    wait_for_status(&node, url, "200");
    assert_eq!(node.ok(&["ps", "-aq"]), container);
}

#[test]
fn conflicts_are_rejected_with_file_and_line() {
    let mut cluster = crate::cluster::start(2);
    cluster.form(2, 0);
    // The second manager forwards requests to the leader.
    let other = cluster.host(1);
    let host = cluster.host(2);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("compose.yml");
    let deploy = |name| ["stack", "deploy", "--resolve-image=never", "-c", file.to_str().unwrap(), name];
    std::fs::write(&file, format!("{SHOP}    deploy: {{replicas: 0}}\n")).unwrap();
    let [here, there] = [host, other].map(|it| it.in_netns(|| TcpListener::bind("0.0.0.0:443").unwrap()));
    assert_contains(&host.fails(&deploy("shop")), &["compose.yml:", "x-orca-routes", "443"]);
    drop(here);
    cluster.wait_for("the port is free", || host.orca(&deploy("shop")).status.success());
    let has_failed = || host.ok(&["why", "shop.localhost"]).contains("proxy on node host1");
    cluster.wait_for("the other node reports its conflict", has_failed);
    drop(there);
    cluster.wait_for("the conflict is gone", || !has_failed());
    let responds = || host.command("curl").args(["-sm5", "http://127.0.0.1"]).output().unwrap().status.success();
    cluster.wait_for("the proxy has started", responds);

    assert_contains(&host.fails(&deploy("blog")), &["compose.yml:7:", "belongs to stack shop"]);
    std::fs::write(&file, "services:\n  edge:\n    image: x\n    ports:\n      - 81:1\n      - 80:2\n").unwrap();
    assert_contains(&host.fails(&deploy("blog")), &["compose.yml:6:", "--proxy-http-port"]);
}

#[test]
fn stacks_share_a_host_and_outlive_each_other() {
    let node = Node::start().with_busybox();
    for (stack, root, route) in
        [("site", "/etc", "a.x.localhost"), ("api", "/", "a.x.localhost/etc"), ("rest", "/proc", "*.x.localhost")]
    {
        let text = format!(
            "services:
  web:
    image: busybox
    command: httpd -f -h {root}
    stop_grace_period: 0s
    x-orca-routes: ['{route}:80']
"
        );
        node.ok(&["stack", "deploy", "--detach", "-c", &write(&node, "stack.yml", &text), stack]);
    }
    for url in ["https://a.x.localhost/hosts", "https://a.x.localhost/etc/hosts", "https://b.x.localhost/version"] {
        wait_for_status(&node, url, "200");
    }

    node.ok(&["stack", "rm", "site"]);
    wait_for_status(&node, "https://a.x.localhost/hosts", "404");
    wait_for_status(&node, "https://a.x.localhost/version", "200");
    wait_for_status(&node, "https://a.x.localhost/etc/hosts", "200");
}

#[test]
fn service_flags_add_and_remove_routes() {
    let node = Node::start_with_demo();
    let route = "--route=host=a.localhost,target=80,tls=off";
    node.ok(&["service", "create", "--name=web", "--stop-grace-period=0s", route, "orca/demo", "whoami"]);
    assert_eq!(status_of(&node, "http://a.localhost"), "200");
    let route = "--route-add=host=b.localhost,path=/x,strip-path,target=80,tls=off";
    node.ok(&["service", "update", "--route-rm=a.localhost", route, "web"]);
    wait_for_status(&node, "http://b.localhost/x", "200");
    assert_eq!(node.ok(&["route", "ls", "-q"]), "b.localhost/x\n");
    assert_eq!(node.ok(&["route", "inspect", "-f{{.Spec.StripPath}}", "b.localhost/x"]), "true\n");
    assert_contains(&node.ok(&["service", "inspect", "--pretty", "web"]), &["Routes:\n b.localhost/x"]);

    node.ok(&["service", "scale", "web=0"]);
    wait_for_status(&node, "http://b.localhost/x", "503");
    node.wait_for("why explains the status", || node.ok(&["why", "web"]).contains("responds with 503"));
}

/// Deploys a release whose service `name` listens on `port`. Its migration succeeds only for port 8000.
fn deploy_release(node: &Node, name: &str, port: u16) -> Option<i32> {
    let text = format!(
        "services:
  migrate:
    image: busybox
    command: test {port} = 8000
    deploy: {{mode: replicated-job, restart_policy: {{condition: none}}}}
  {name}:
    image: busybox
    command: httpd -f -p {port} -h /etc
    stop_grace_period: 0s
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
    x-orca-routes: ['shop.localhost:{port}']
    deploy:
      x-orca-min-available: 0
      restart_policy: {{delay: 1s}}
      update_config: {{monitor: 200ms, x-orca-progress-deadline: 5m}}
"
    );
    node.orca(&["stack", "deploy", "-q", "--prune", "-c", &write(node, "stack.yml", &text), "shop"]).status.code()
}

#[test]
fn last_good_release_serves_and_heals_after_failed_releases() {
    const URL: &str = "https://shop.localhost/hosts";
    let node = Node::start().with_busybox();
    assert_eq!(deploy_release(&node, "web", 8000), Some(0));

    for (name, end) in [("web", &["stop"][..]), ("renamed", &["rm", "-f"])] {
        assert_ne!(deploy_release(&node, name, 3000), Some(0));
        let container = node.ok(&["ps", "-q", "-f", "name=shop_web"]);
        node.ok(&[end, &[container.trim()]].concat());
        wait_for_status(&node, URL, "200");
    }

    assert_eq!(deploy_release(&node, "renamed", 8000), Some(0));
    node.wait_for("the old service is removed", || !node.orca(&["service", "inspect", "shop_web"]).status.success());
    wait_for_status(&node, URL, "200");
}

#[test]
fn scaling_succeeds_after_a_failed_migration() {
    let node = Node::start().with_busybox();
    assert_eq!(deploy_release(&node, "web", 8000), Some(0));
    assert_ne!(deploy_release(&node, "web", 3000), Some(0));

    node.ok(&["service", "scale", "shop_web=2"]);
    assert_eq!(node.ok(&["route", "ls", "--format={{.Backends}}"]), "2/2\n");
}

#[test]
fn release_that_does_not_listen_on_its_target_fails_while_the_old_one_serves() {
    const URL: &str = "http://shop.localhost/hosts";
    let node = Node::start().with_busybox();
    let release = |address: &str, target: u16, deadline: &str| {
        let text = format!(
            "services:
  web:
    image: busybox
    command: httpd -f -p {address} -h /etc
    stop_grace_period: 0s
    x-orca-routes: [{{host: shop.localhost, target: {target}, tls: off}}]
    deploy:
      update_config: {{order: start-first, monitor: 0s, x-orca-progress-deadline: {deadline}}}
"
        );
        write(&node, "stack.yml", &text)
    };
    node.ok(&["stack", "deploy", "-qc", &release("80", 80, "5m"), "shop"]);
    assert_eq!(status_of(&node, URL), "200");

    // The deadline is longer than the wait for a port that is not required.
    for (address, target) in [("0.0.0.0:80", 81), ("127.0.0.1:80", 80)] {
        let error = node.fails(123, &["stack", "deploy", "-qc", &release(address, target, "14s"), "shop"]);
        let error = Vec::from_iter(error.split_whitespace()).join(" ");
        assert_contains(&error, &[&format!("listen on 0.0.0.0:{target}; it listens on {address}")]);
        assert_eq!(status_of(&node, URL), "200");
    }

    node.ok(&["stack", "deploy", "-qc", &release("81", 81, "5m"), "shop"]);
    assert_eq!(status_of(&node, URL), "200");
}

#[test]
fn name_and_route_of_a_removed_service_can_be_reused_immediately() {
    let node = Node::start().with_busybox();
    let route = "--route=host=a.localhost,target=80,tls=off";
    let create = ["service", "create", "--name=web", "--stop-grace-period=2s", route, "busybox", "httpd", "-fh/etc"];
    node.ok(&create);

    node.ok(&["service", "rm", "web"]);
    node.ok(&create);
    assert_eq!(status_of(&node, "http://a.localhost/hosts"), "200");
}

#[test]
fn route_and_port_move_only_to_a_service_that_works() {
    let node = Node::start().with_busybox();
    let deploy = |name: &str, command: &str| {
        let text = format!(
            "services:
  {name}:
    image: busybox
    command: {command}
    stop_grace_period: 0s
    ports: ['8080:80']
    x-orca-routes: [{{host: shop.localhost, target: 80, tls: off}}]
    deploy: {{restart_policy: {{condition: none}}, update_config: {{monitor: 1s}}}}
"
        );
        node.orca(&["stack", "deploy", "-q", "--prune", "-c", &write(&node, "stack.yml", &text), "shop"]).status
    };
    let wait_for = |path: &str| {
        wait_for_status(&node, &format!("http://shop.localhost{path}"), "200");
        wait_for_status(&node, &format!("http://127.0.0.1:8080{path}"), "200");
    };

    assert!(deploy("web", "httpd -f -h /etc").success());
    assert_eq!(deploy("renamed", "/missing").code(), Some(123));
    wait_for("/hosts");

    assert!(deploy("renamed", "httpd -f -h /").success());
    wait_for("/etc/hosts");
}

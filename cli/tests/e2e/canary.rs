//! Tests for canary and blue-green releases, with requests through the HTTP proxy.

use crate::support::Node;

const ROUTED: &str = "http://shop.localhost/cgi-bin/version";
const PUBLISHED: &str = "http://127.0.0.1:8080/cgi-bin/version";

/// Writes a stack whose server responds with `status` and the body `version`. Returns the file's path.
fn stack_file(host: &Node, version: &str, status: u16, canary: &str) -> String {
    let text = format!(
        r#"
services:
  web:
    image: busybox
    command: [httpd, -f, -h, /www]
    configs: [{{source: script, target: /www/cgi-bin/version, mode: 0755}}]
    stop_signal: SIGKILL
    stop_grace_period: 30s
    healthcheck: {{test: nc 127.0.0.1 80 < /dev/null, start_period: 60s, start_interval: 200ms}}
    ports: ["8080:80"]
    x-orca-routes: [{{host: shop.localhost, target: 80, tls: off}}]
    deploy:
      update_config:
        monitor: 100ms
        x-orca-canary: {{max_latency_increase: 100000%, {canary}}}
configs:
  script:
    content: |
      #!/bin/sh
      printf 'Status: {status} Done\r\nContent-Length: 2\r\n\r\n{version}'
"#
    );
    host.file("stack.yml", &text).to_str().unwrap().to_owned()
}

/// Runs a command, checks its exit code and returns its progress output.
fn run(host: &Node, code: i32, args: &[&str]) -> String {
    host.fails(code, args)
}

fn start() -> Node {
    let host = Node::start().with_busybox();
    host.ok(&["stack", "deploy", "-c", &stack_file(&host, "v1", 200, ""), "shop"]);
    wait_for_version(&host, "v1");
    host
}

fn wait_for_version(host: &Node, version: &str) {
    let is_served = |url| (0..4).all(|_| host.get(url).as_deref() == Some(version));
    host.wait_for(&format!("only {version} is served"), || is_served(ROUTED) && is_served(PUBLISHED));
}

fn update_state(host: &Node) -> String {
    host.ok(&["service", "inspect", "-f", "{{.UpdateStatus.State}}", "shop_web"]).trim().to_owned()
}

#[test]
fn bad_canary_is_rolled_back_and_good_canary_is_promoted() {
    let host = start();
    let tasks = || host.ok(&["service", "ps", "-q", "--filter", "desired-state=running", "shop_web"]);
    let stable = tasks();
    host.ok(&["stack", "deploy", "-d", "-c", &stack_file(&host, "v2", 500, "weight: 50, duration: 1h"), "shop"]);
    host.wait_for("the canary is rolled back", || {
        (0..5).for_each(|_| drop(host.get(ROUTED)));
        assert_eq!(host.get(PUBLISHED).as_deref(), Some("v1"));
        update_state(&host) == "rollback_completed"
    });
    let output = run(&host, 123, &["service", "wait", "shop_web"]);
    assert!(output.contains("canary failed: its 5xx rate is 100.0%"), "{output}");
    assert!(output.contains("REQUESTS"), "{output}");
    assert!(host.ok(&["why", "shop_web"]).contains("canary failed"));
    assert_eq!(tasks(), stable);
    wait_for_version(&host, "v1");

    let good = stack_file(&host, "v3", 200, "steps: [30, 50], duration: 1s, min_requests: 1");
    let output = run(&host, 122, &["stack", "deploy", "-c", &good, "shop"]);
    assert!(output.contains("too little traffic"), "{output}");
    host.wait_for("the canary is promoted", || {
        assert!((0..5).all(|_| host.get(ROUTED).is_some()), "a request was lost\n{}", host.daemon_log());
        update_state(&host) == "completed"
    });
    assert!(run(&host, 0, &["service", "wait", "shop_web"]).contains("canary promoted in step 2"));
    wait_for_version(&host, "v3");
}

#[test]
fn blue_green_release_waits_for_a_user() {
    let host = start();
    let green = stack_file(&host, "v2", 200, "weight: 0, promote: manual, preview: open");
    assert!(
        String::from_utf8_lossy(&host.orca(&["plan", "-f", &green, "--stack", "shop"]).stdout)
            .contains("manual promotion")
    );

    for (decision, version) in [("rollback", "v1"), ("promote", "v2")] {
        let output = run(&host, 0, &["stack", "deploy", "-c", &green, "shop"]);
        assert!(output.contains("orca service promote shop_web"), "{output}");
        assert!(host.ok(&["service", "ls"]).contains("(canary 1/1)"));
        assert!(host.ok(&["service", "ps", "shop_web"]).contains("shop_web.canary1"));
        host.wait_for("the preview is served", || {
            let args = ["-s", "--max-time", "30", "-H", "Orca-Preview: open", ROUTED];
            host.host_command("curl").args(args).output().unwrap().stdout == b"v2"
        });
        for url in [ROUTED, PUBLISHED].repeat(4) {
            assert_eq!(host.get(url).as_deref(), Some("v1"));
        }
        host.ok(&["service", decision, "shop_web"]);
        wait_for_version(&host, version);
    }

    host.ok(&["service", "update", "--update-canary", "weight=5,min-requests=7", "shop_web"]);
    let format = "{{with .Canary.Config}}{{.Weight}} {{.MinRequests}} {{.Promote}}{{end}}";
    assert_eq!(host.ok(&["service", "inspect", "-f", format, "shop_web"]), "5 7 manual\n");
}

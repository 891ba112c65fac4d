//! Tests that the HTTP proxy of every node reaches routed tasks on all nodes, and nothing else.

use std::process::Command;

use testkit::{Cluster, Host};

use crate::cluster::{self, task_nodes, with_busybox};
use crate::traffic::{SERVER, start_load};
use crate::users::{self, LISTEN};

const CLIENT: &str = "10.77.0.200";

/// A server on ports 80 and 81 that responds with its hostname and the forwarded client address.
const WHOAMI: &str = "mkdir -p /www/cgi-bin; cd /www; \
    echo '#!/bin/sh\necho Content-Type: text/plain; echo; hostname; env | sed -n s/^HTTP_X_FORWARDED_FOR=//p' \
    >cgi-bin/who; chmod +x cgi-bin/who; httpd -p 81; exec httpd -f";

/// Connects to ports 80 and 81 of an address on every other node, as the user with the given ID. Prints the open ports.
const SCAN: &str = r#"
import encodings.idna, os, re, socket, subprocess, sys
rules = subprocess.check_output(['nft', 'list', 'ruleset'], text=True)
os.setuid(int(sys.argv[2]))
for source in set(re.findall(r'127\.111\.\d+\.\d+', rules)):
    for port in 80, 81:
        s = socket.socket(); s.settimeout(1); s.bind((source, 0))
        s.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, re.search(r'"(o\w+ingress)"', rules)[1].encode())
        if s.connect_ex((sys.argv[1], port)) == 0: print(port)
"#;

fn start(managers: usize) -> Cluster {
    let mut cluster = cluster::start(3);
    with_busybox(&cluster);
    cluster.form(managers, 3 - managers);
    cluster.outside(&format!("{CLIENT}/24"), "fd77::200/64");
    cluster
}

/// Runs `orca` with the words of `command`, followed by `last`.
fn run(host: &Host, command: &str, last: &str) -> String {
    host.ok(&command.split_whitespace().chain([last]).collect::<Vec<_>>()).trim().to_owned()
}

/// Requests the route `name` at `address`. Returns the response body followed by the status, which is 000 on failure.
fn get(mut curl: Command, address: &str, name: &str) -> String {
    curl.args(["-s", "--noproxy", "*", "-m", "2", "-w", "%{http_code}", "-H", &format!("Host: {name}")]);
    String::from_utf8(curl.arg(format!("http://{address}/cgi-bin/who")).output().unwrap().stdout).unwrap()
}

/// Returns the start of a Compose file, whose service runs [`WHOAMI`] with `name` as its hostname and route.
fn whoami_service(name: &str) -> String {
    let command = serde_json::to_string(WHOAMI).unwrap();
    format!(
        "
services:
  web:
    image: busybox
    hostname: {name}
    command: [sh, -c, {command}]
    stop_grace_period: 0s
    x-orca-routes: [{{host: {name}, target: 80, tls: off}}]"
    )
}

fn wait_for_route(cluster: &Cluster, name: &str) {
    for host in &cluster.hosts {
        cluster.wait_for(&format!("{} serves {name}", host.name()), || {
            get(cluster.outside_command("curl"), &host.address(), name) == format!("{name}\n{CLIENT}\n200")
        });
    }
}

#[test]
fn worker_serves_behind_haproxy_and_announces_its_stop() {
    const VISITOR: &str = "127.0.0.9";
    let mut cluster = cluster::start(2);
    with_busybox(&cluster);
    // A setting of a single host must survive `swarm init`.
    run(cluster.host(1), "swarm update --proxy-protocol-from", CLIENT);
    cluster.form(1, 1);
    cluster.outside(&format!("{CLIENT}/24"), "fd77::200/64");

    let manager = cluster.host(1);
    let worker = cluster.host(2);
    run(manager, "swarm update --proxy-default-host a.test --proxy-stop-delay 2m --proxy-trusted", CLIENT);
    let create = format!(
        "service create -d --name web --hostname web --constraint node.hostname==host1 \
        --route host=a.test,target=80,allow={VISITOR} --stop-grace-period 0s busybox sh -c"
    );
    run(manager, &create, WHOAMI);

    // HAProxy ends with the cluster's namespaces.
    let config = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/haproxy.cfg");
    let started = cluster.outside_command("haproxy").env("NODE", worker.address()).args(["-D", "-f", config]).status();
    assert!(started.unwrap().success());

    let curl = |from: &str, url: &str| {
        let mut curl = cluster.outside_command("curl");
        curl.args([
            "-skm30",
            "--noproxy",
            "*",
            "-w%{http_code}",
            "-HX-Forwarded-For:127.0.0.9",
            "--interface",
            from,
            url,
        ]);
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    };
    for balancer in ["https://127.0.0.1:8001", "https://127.0.0.1:8002", "http://127.0.0.1:8003"] {
        let url = format!("{balancer}/cgi-bin/who");
        cluster.wait_for(&format!("{url} sees the visitor"), || curl(VISITOR, &url) == format!("web\n{VISITOR}\n200"));
        cluster.wait_for(&format!("{url} ignores a forged header"), || curl("127.0.0.8", &url).ends_with("403"));
    }
    cluster.wait_for("the log names the client", || run(manager, "route logs --format", "json").contains("127.0.0.8"));

    let mut stop = worker.orca_command(&["system", "stop"]).spawn().unwrap();
    let direct = |path: &str| curl(CLIENT, &format!("https://{}{path}", worker.address()));
    let health = format!("http://{}/.well-known/orca/health", worker.address());
    cluster.wait_for("the health check fails", || curl(CLIENT, &health) == "the node is stopping\n503");
    cluster.wait_for("HAProxy avoids the node", || curl(VISITOR, "http://127.0.0.1:8003").contains("No server"));
    cluster.wait_for("the node still serves", || direct("/cgi-bin/who").ends_with("200"));

    cluster.kill_daemon(2);
    let _ = stop.kill();
    stop.wait().unwrap();
}

#[test]
fn every_node_reaches_only_the_target_ports_of_remote_tasks() {
    let cluster = start(1);
    let first = cluster.host(1);
    let third = cluster.host(3);
    run(first, "network create -d overlay", "front");
    run(first, "network create -d overlay --internal", "back");
    for (name, options) in
        [("plain", ""), ("dnsrr", "--network front --endpoint-mode dnsrr"), ("closed", "--network back")]
    {
        let create = format!(
            "service create -d --name {name} --hostname {name} --constraint node.hostname==host3 {options} \
            --route host={name},target=80,tls=off --stop-grace-period 0s busybox sh -c"
        );
        run(first, &create, WHOAMI);
        wait_for_route(&cluster, name);
    }
    let inspect = |name: &str, format: &str| {
        third.ok(&["inspect", "-f", format, &run(third, "ps -q --filter", &format!("name={name}"))]).trim().to_owned()
    };
    let address = inspect("dnsrr", "{{.NetworkSettings.Networks.front.IPAddress}}");
    let scan = |user: u32| first.run(&["python3", "-c", SCAN, &address, &user.to_string()]);
    cluster.wait_for("only the target port is open", || scan(model::proxy::PROXY_UID) == "80\n");
    assert_eq!(scan(1000), "");

    let from_task = |name: &str, address: &str| {
        let mut curl = third.command("nsenter");
        curl.args(["-t", &inspect(name, "{{.State.Pid}}"), "--net", "curl"]);
        get(curl, address, "plain")
    };
    cluster.wait_for("a task can use a route", || from_task("dnsrr", &third.address()).ends_with("200"));
    assert_eq!(from_task("closed", &inspect("closed", "{{.NetworkSettings.Networks.back.Gateway}}")), "000");

    let is_open = || get(cluster.outside_command("curl"), &first.address(), "plain") != "000";
    run(first, "firewall allow --port 80", "203.0.113.0/24");
    cluster.wait_for("the firewall blocks the client", || !is_open());
    run(first, "firewall allow --port 80", CLIENT);
    wait_for_route(&cluster, "plain");

    run(first, "service update -q --update-monitor 0s --route-add host=second,target=81,tls=off", "dnsrr");
    cluster.wait_for("the old task has stopped", || run(third, "ps -q --filter", "name=dnsrr").lines().count() == 1);
    // The server on port 80 is PID 1, which ignores the signal.
    third.ok(&["exec", &inspect("dnsrr", "{{.Id}}"), "killall", "httpd"]);
    cluster.wait_for("the doctor reports the closed target on every node", || {
        let found = String::from_utf8(first.orca(&["network", "doctor", "-v", "dnsrr"]).stdout).unwrap();
        ["responds on port 80", "1 of 1 tasks on port 80", "port 81: Connection refused"]
            .iter()
            .all(|finding| found.matches(finding).count() >= 3)
    });
}

#[test]
fn project_is_served_by_its_own_node_while_healthy() {
    let cluster = start(2);
    // The subnet has room for one container, so both containers get the same address.
    for (number, name, internal) in [(1, "one", false), (2, "two", true)] {
        let service = whoami_service(name);
        let text = format!(
            "{service}
    healthcheck: {{test: 'test ! -e /sick', interval: 500ms, retries: 1}}
networks:
  default: {{internal: {internal}, ipam: {{config: [{{subnet: 172.30.0.0/30}}]}}}}
"
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        cluster.host(number).ok(&["compose", "-p", name, "-f", file.path().to_str().unwrap(), "up", "-d"]);
    }
    wait_for_status(&cluster, 1, "one", "200");
    wait_for_status(&cluster, 2, "two", "200");
    wait_for_status(&cluster, 1, "two", "404");
    wait_for_status(&cluster, 2, "one", "404");

    run(cluster.host(1), "exec one-web-1 touch", "/sick");
    wait_for_status(&cluster, 1, "one", "503");

    run(cluster.host(1), "exec one-web-1 rm", "/sick");
    wait_for_status(&cluster, 1, "one", "200");
}

fn wait_for_status(cluster: &Cluster, host: usize, name: &str, status: &str) {
    cluster.wait_for(&format!("host{host} answers {status} for {name}"), || {
        get(cluster.outside_command("curl"), &cluster.host(host).address(), name).ends_with(status)
    });
}

#[test]
fn swarm_route_wins_over_that_of_a_project() {
    let cluster = start(2);
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    std::fs::write(path, whoami_service("app")).unwrap();
    run(cluster.host(2), "up -d -p mine -f", path);
    wait_for_status(&cluster, 2, "app", "200");

    // The stack has another page, and takes the host only when it can answer.
    let empty =
        whoami_service("app") + "\n    entrypoint: [sh, -c, 'exec httpd -f -h /tmp']\n    deploy: {replicas: 0}\n";
    std::fs::write(path, empty).unwrap();
    run(cluster.host(1), "stack deploy shop -c", path);
    wait_for_status(&cluster, 1, "app", "503");
    wait_for_status(&cluster, 2, "app", "200");

    run(cluster.host(1), "service scale", "shop_web=1");
    wait_for_status(&cluster, 2, "app", "404");

    std::fs::write(path, whoami_service("app")).unwrap();
    let error = cluster.host(2).fails(&["up", "-d", "-p", "mine", "-f", path]);
    assert!(error.contains("belongs to service shop_web"), "{error}");

    run(cluster.host(1), "stack rm", "shop");
    wait_for_status(&cluster, 2, "app", "200");
}

#[test]
fn project_of_a_node_that_joins_later_keeps_its_host_from_a_deployer() {
    let mut cluster = cluster::start(0);
    cluster.add(&LISTEN);
    cluster.add(&[]);
    with_busybox(&cluster);
    cluster.form(1, 0);
    cluster.outside(&format!("{CLIENT}/24"), "fd77::200/64");

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("compose.yml");
    let path = file.to_str().unwrap();
    let bundle = dir.path().join("ci");
    run(cluster.host(1), "user create ci --role deployer --stack shop --output", bundle.to_str().unwrap());

    let routes = "}, {host: other, target: 80, tls: off}]";
    std::fs::write(path, whoami_service("app").replace("hostname: app", "hostname: ci").replace("}]", routes)).unwrap();
    let orca = cluster.host(1).command(crate::support::orca_binary());
    users::run(users::as_user(orca, &bundle, &["stack", "deploy", "-c", path, "shop"])).unwrap();
    let audit = cluster.host(1).ok(&["system", "audit"]);
    assert!(!audit.contains("deny"), "{audit}");

    std::fs::write(path, whoami_service("app")).unwrap();
    run(cluster.host(2), "up -d -p mine -f", path);
    let token = run(cluster.host(1), "swarm join-token -q", "worker");
    run(cluster.host(2), &format!("swarm join --token {token}"), &cluster.host(1).address());

    let serves = |name: &str, server: &str| {
        cluster.wait_for(&format!("{server} serves {name} on host2"), || {
            get(cluster.outside_command("curl"), &cluster.host(2).address(), name).starts_with(server)
        });
    };
    serves("other", "ci");
    serves("app", "app");
    run(cluster.host(2), "up -d -p mine -f", path);

    let warnings = || String::from_utf8(cluster.host(1).orca(&["route", "ls"]).stderr).unwrap();
    cluster.wait_for("a warning names the host", || warnings().contains("keeps app for a Compose project"));

    run(cluster.host(1), "stack grant shop --route", "app");
    serves("app", "ci");
    run(cluster.host(1), "stack grant shop", "--reset");
    serves("app", "app");
}

/// Waits until the body and status of an HTTPS response from `host` have the given `end`.
fn wait_for_https(cluster: &Cluster, host: usize, name: &str, end: &str) {
    cluster.wait_for(&format!("host{host} answers {name} with {end}"), || {
        let mut curl = cluster.outside_command("curl");
        curl.args(["-sk", "--noproxy", "*", "-m", "2", "-w", "%{http_code}", "--connect-to"]);
        curl.args([format!("::{}:", cluster.host(host).address()), format!("https://{name}")]);
        curl.output().unwrap().stdout.ends_with(end.as_bytes())
    });
}

#[test]
fn project_of_a_manager_changes_nothing_for_the_connections_that_workers_relay() {
    let cluster = start(1);
    let manager = cluster.host(1);
    let create = "service create -d --name web --hostname stack --route host=*.shop.localhost,target=80 \
        --stop-grace-period 0s busybox sh -c";
    run(manager, create, WHOAMI);

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), whoami_service("app.shop.localhost").replace(", tls: off", "")).unwrap();
    run(manager, "up -d -p mine -f", file.path().to_str().unwrap());

    for (host, server) in [(1, "app.shop.localhost"), (2, "stack")] {
        wait_for_https(&cluster, host, "app.shop.localhost/cgi-bin/who", &format!("{server}\n{CLIENT}\n200"));
    }
}

#[test]
fn worker_without_keys_checks_the_password_of_a_stack_on_the_host_of_a_project() {
    let cluster = start(1);
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    std::fs::write(path, whoami_service("app.shop.localhost").replace("tls: off", "path: /api")).unwrap();
    run(cluster.host(2), "up -d -p mine -f", path);

    let manager = cluster.host(1);
    std::fs::write(path, manager.run(&["htpasswd", "-Bbn", "-C", "4", "ana", "secret"])).unwrap();
    run(manager, "secret create users", path);
    let create = "service create -d --name web --route host=*.shop.localhost,target=80,basic-auth=users \
        --stop-grace-period 0s busybox sh -c";
    run(manager, create, WHOAMI);

    for (credentials, status) in [("ana:secret", "200"), ("ana:guess", "401")] {
        cluster.wait_for(&format!("host2 answers {credentials} with {status}"), || {
            let mut curl = cluster.outside_command("curl");
            curl.args(["-sk", "--noproxy", "*", "-m", "2", "-w", "%{http_code}", "-u", credentials, "--connect-to"]);
            curl.arg(format!("::{}:", cluster.host(2).address())).arg("https://app.shop.localhost/cgi-bin/who");
            curl.output().unwrap().stdout.ends_with(status.as_bytes())
        });
    }
}

#[test]
fn no_routed_request_is_lost_in_an_update_or_a_node_drain() {
    let cluster = start(1);
    let first = cluster.host(1);
    run(first, "swarm update --proxy-http-port", "8080");
    let server = serde_json::to_string(SERVER).unwrap();
    let text = format!(
        "
services:
  web:
    image: busybox
    command: [chroot, /host, python3, -c, {server}]
    stop_signal: SIGKILL
    environment: {{RELEASE: one}}
    volumes: ['/:/host:ro']
    healthcheck: {{test: nc 127.0.0.1 80 < /dev/null, start_period: 60s, start_interval: 200ms}}
    x-orca-routes: [{{host: web, target: 80, tls: off, connect_timeout: 15s}}]
    deploy:
      mode: global
      update_config: {{order: start-first, parallelism: 0, monitor: 0s}}
"
    );

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    run(first, "stack deploy shop -c", file.path().to_str().unwrap());
    for host in &cluster.hosts {
        let address = format!("{}:8080", host.address());
        // Consecutive requests go to different tasks.
        let responds = |_| get(cluster.outside_command("curl"), &address, "web") == "ok200";
        cluster.wait_for("the node reaches every task", || (0..3).all(responds));
    }

    let clients = start_load(&cluster, &[1, 2, 3]);
    run(first, "service update -q --env-add RELEASE=two", "shop_web");
    run(first, "node update --availability drain", "host3");
    cluster.wait_for("host3 has no tasks", || task_nodes(first) == ["host1", "host2"]);
    let stats = clients.finish();
    assert!(stats.lost.is_empty(), "{stats:?}");
    assert!(stats.succeeded > 0, "{stats:?}");
}

#[test]
fn node_without_a_daemon_reaches_no_other_service_at_a_reused_address() {
    let mut cluster = start(1);
    run(cluster.host(1), "network create -d overlay --subnet 10.66.0.0/24", "front");
    let deploy = |host: &Host, name: &str| {
        let service = whoami_service(name);
        let text = format!(
            "{service}
    ports: ['8080:80']
    networks: {{front: {{ipv4_address: 10.66.0.200}}}}
    deploy: {{placement: {{constraints: [node.hostname==host1]}}}}
networks:
  front: {{external: true}}
"
        );

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        host.ok(&["stack", "deploy", "--detach", "-c", file.path().to_str().unwrap(), name]);
    };
    let request = |cluster: &Cluster, host: usize, port: u16, name: &str| {
        get(cluster.outside_command("curl"), &format!("{}:{port}", cluster.host(host).address()), name)
    };
    deploy(cluster.host(1), "public");
    wait_for_route(&cluster, "public");
    cluster.wait_for("the port is published", || request(&cluster, 2, 8080, "public").ends_with("200"));

    cluster.kill_daemon(2);
    cluster.wait_for("host2 is down", || cluster.host(1).ok(&["node", "ls"]).contains("Down"));
    wait_for_route(&cluster, "public");

    run(cluster.host(1), "stack rm --detach=false", "public");
    deploy(cluster.host(1), "private");
    cluster.wait_for("host3 serves the new service", || request(&cluster, 3, 80, "private").ends_with("200"));
    for port in [80, 8080] {
        let response = request(&cluster, 2, port, "public");
        assert!(!response.contains("private"), "port {port}: {response}");
    }

    cluster.start_daemon(2);
    wait_for_route(&cluster, "private");
}

#[test]
fn route_follows_a_local_container_after_a_boot_without_a_quorum() {
    let mut cluster = start(2);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("compose.yml");

    // With a route of the swarm, the proxy has to start from the stored assignments.
    std::fs::write(&file, whoami_service("other")).unwrap();
    run(cluster.host(1), "stack deploy other -c", file.to_str().unwrap());

    // `once` does not return after the boot, so `web` gets its address.
    let rest = "\n    restart: always\n    depends_on: [once]\n  once: {image: busybox, command: sleep 1000}\n";
    std::fs::write(&file, whoami_service("app") + rest).unwrap();
    run(cluster.host(2), "up -d -p app -f", file.to_str().unwrap());
    wait_for_status(&cluster, 2, "app", "200");

    cluster.cut_power(1);
    cluster.stop_daemon(2);
    cluster.cut_power(2);
    cluster.boot(2);
    cluster.wait_for("the route is served", || {
        get(cluster.outside_command("curl"), &cluster.host(2).address(), "app").ends_with("200")
    });
}

#[test]
fn worker_without_keys_relays_tls_to_managers_and_selected_workers() {
    let mut cluster = start(1);
    let create = "service create -d --name web --hostname web --constraint node.hostname==host3 \
        --route web.localhost:80 --stop-grace-period 0s busybox sh -c";
    run(cluster.host(1), create, WHOAMI);
    run(cluster.host(1), "node update --availability drain", "host1");
    run(cluster.host(1), "firewall allow --port 443", CLIENT);

    let serves = |cluster: &Cluster, host: usize| {
        let mut curl = cluster.outside_command("curl");
        curl.args([
            "-sk",
            "--noproxy",
            "*",
            "-m",
            "2",
            "--connect-to",
            &format!("::{}:", cluster.host(host).address()),
        ]);
        let output = curl.arg("https://web.localhost/cgi-bin/who").output().unwrap();
        String::from_utf8_lossy(&output.stdout) == format!("web\n{CLIENT}\n")
    };
    cluster.wait_for("every node answers", || (1..=3).all(|host| serves(&cluster, host)));

    let chain = "type filter hook input priority 0; tcp dport 443 reject with tcp reset;";
    cluster.host(1).run(&["nft", &format!("table ip test {{ chain closed {{ {chain} }}; }}")]);
    assert!(!serves(&cluster, 2), "host2 has the key");

    let select = "node update --label-add io.orca.terminate-tls=true";
    run(cluster.host(1), select, "host3");
    cluster.wait_for("host2 relays to host3", || serves(&cluster, 2));

    run(cluster.host(1), "node update --label-rm io.orca.terminate-tls", "host3");
    cluster.wait_for("host3 drops the key", || !serves(&cluster, 3));

    run(cluster.host(1), select, "host3");
    cluster.wait_for("host2 relays to host3 again", || serves(&cluster, 2));
    cluster.cut_power(1);
    cluster.kill_daemon(2);
    cluster.wait_for("host2 relays without a daemon or a manager", || serves(&cluster, 2));
}

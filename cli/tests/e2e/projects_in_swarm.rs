//! Tests that a Compose project belongs to its node, whatever happens to the swarm.

use testkit::Host;

use crate::cluster::{start, with_busybox};

const SERVICE: &str = "image: busybox, command: sleep 600, stop_grace_period: 0s, restart: always";

fn run(host: &Host, command: &str) -> String {
    host.ok(&Vec::from_iter(command.split(' ')))
}

/// Runs a command that reads `input`, and returns its standard error if it fails.
fn pipe(host: &Host, command: &str, input: &str) -> Result<(), String> {
    let output = host.orca_with(&Vec::from_iter(command.split(' ')), input);
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Starts a version of the project `app`, which has a config and an anonymous volume.
fn up(host: &Host, version: u32) {
    let file = format!(
        "services: {{db: {{{SERVICE}, volumes: [/data], configs: [version]}}}}\n\
         configs: {{version: {{content: '{version}'}}}}"
    );
    pipe(host, "up -d -p app -f -", &file).unwrap();
    assert_eq!(run(host, "exec app-db-1 cat /version"), version.to_string());
}

fn process(host: &Host) -> String {
    run(host, "inspect -f {{.Id}}/{{.State.Pid}} app-db-1")
}

#[test]
fn projects_keep_running_through_init_join_and_leave() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    for host in &cluster.hosts {
        up(host, 1);
        run(host, &format!("exec app-db-1 touch /data/{}", host.name()));
    }
    let before = Vec::from_iter(cluster.hosts.iter().map(process));

    cluster.form(1, 1);
    assert_eq!(run(cluster.host(1), "service ls -q"), "");
    cluster.kill_daemon(2);
    cluster.start_daemon(2);
    assert!(run(cluster.host(2), "why app-db").contains("app-db"));

    for (host, before) in cluster.hosts.iter().zip(before).rev() {
        up(host, 1);
        assert_eq!(process(host), before);

        up(host, 2);
        let member = process(host);
        run(host, "swarm leave --force");
        up(host, 2);
        assert_eq!(process(host), member);

        up(host, 3);
        assert_eq!(run(host, "exec app-db-1 ls /data").trim(), host.name());
    }
}

#[test]
fn service_commands_do_not_change_a_project() {
    let mut cluster = start(1);
    with_busybox(&cluster);
    up(cluster.host(1), 1);
    let before = process(cluster.host(1));

    let assert_refused = |host: &Host| {
        for command in ["scale app-db=0", "update --force app-db", "rollback app-db", "rm app-db"] {
            let error = pipe(host, &format!("service {command}"), "").unwrap_err();
            assert!(error.contains("`orca compose scale SERVICE=NUMBER` or `orca up`"), "{command}: {error}");
        }
        assert_eq!(process(host), before);
    };

    assert_refused(cluster.host(1));
    cluster.form(1, 0);
    assert_refused(cluster.host(1));
}

#[test]
fn project_needs_no_quorum() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(2, 0);
    up(cluster.host(1), 1);
    run(cluster.host(1), "exec app-db-1 touch /data/row");

    cluster.cut_power(2);
    cluster.stop_daemon(1);
    cluster.cut_power(1);
    cluster.boot(1);
    let host = cluster.host(1);
    cluster.wait_for("the container has its config", || {
        host.orca(&["exec", "app-db-1", "cat", "/version"]).stdout == b"1"
    });

    run(host, "stop app-db-1");
    run(host, "start app-db-1");
    up(host, 2);
    assert_eq!(run(host, "exec app-db-1 ls /data"), "row\n");

    run(host, "down -p app");
    assert_eq!(run(host, "ps -aq"), "");
}

#[test]
fn restore_leaves_projects_alone() {
    let mut cluster = start(1);
    with_busybox(&cluster);
    cluster.form(1, 0);
    let host = cluster.host(1);
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().display();

    up(host, 1);
    std::fs::write(format!("{dir}/key"), run(host, &format!("swarm backup -q {dir}/backup"))).unwrap();
    up(host, 2);
    let before = process(host);

    // The project's ports stay closed outside the swarm.
    run(host, "firewall deny 198.51.100.7");
    cluster.wait_for("the rule applies", || host.run(&["nft", "list", "ruleset"]).contains("198.51.100.7"));
    run(host, "swarm leave --force");
    assert!(run(host, "firewall ls").contains("198.51.100.7"));

    let address = host.address();
    run(host, &format!("swarm restore --discard --key-file {dir}/key --advertise-addr {address} {dir}/backup"));
    up(host, 2);
    assert_eq!(process(host), before);
}

#[test]
fn project_uses_only_what_the_swarm_shares_with_its_node() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let manager = cluster.host(1);
    let worker = cluster.host(2);

    let file = format!("services: {{db: {{{SERVICE}, secrets: [key]}}}}\nsecrets: {{key: {{external: true}}}}");
    for value in ["old", "new"] {
        pipe(manager, "secret create key -", value).unwrap();
        pipe(manager, "up -d -p app -f -", &file).unwrap();
        assert_eq!(run(manager, "exec app-db-1 cat /run/secrets/key"), value);
        assert!(pipe(worker, "up -d -p app -f -", &file).unwrap_err().contains("no such secret: key"));
        run(manager, "secret rm key");
    }

    let on =
        |key: &str, network: &str| format!("services: {{{key}: {{{SERVICE}}}}}\nnetworks: {{default: {{{network}}}}}");
    run(manager, "network create -d overlay closed");
    let error = pipe(worker, "up -d -p far -f -", &on("b", "name: closed, external: true")).unwrap_err();
    assert!(error.contains("--attachable"), "{error}");

    pipe(manager, "up -d -p near -f -", &on("a", "name: open, driver: overlay")).unwrap();
    cluster.wait_for("the worker has the network", || run(worker, "network ls").contains("open"));
    pipe(worker, "up -d -p far -f -", &on("b", "name: open, external: true")).unwrap();
    let pings = |host: &Host, from, to| host.orca(&["exec", from, "ping", "-c1", "-W1", to]).status.success();
    let are_connected = || pings(worker, "far-b-1", "a") && pings(manager, "near-a-1", "b");
    cluster.wait_for("the projects reach each other", are_connected);

    // As a new node, the worker has other addresses.
    assert!(worker.fails(&["swarm", "leave"]).contains("lose their overlay networks"));
    run(worker, "run -d --name=plain-c-1 -l com.docker.compose.project=plain --network=open busybox sleep 600");
    assert!(worker.fails(&["swarm", "leave"]).contains("far-b, plain-c-1"));
    run(worker, "rm -f plain-c-1");
    run(worker, "swarm leave --force");
    let token = run(manager, "swarm join-token -q worker");
    run(worker, &format!("swarm join --token {} {}", token.trim(), manager.address()));
    cluster.wait_for("the projects reach each other again", are_connected);

    run(worker, "down -p far");
    run(manager, "compose -p near stop");
    cluster.wait_for("an unused network is pruned", || run(manager, "network prune -f").contains("closed"));
    assert!(run(manager, "network ls").contains("open"));

    run(manager, "down -p near");
    assert!(!run(manager, "network ls").contains("open"));
}

#[test]
fn containers_and_tasks_fill_an_attachable_network_beyond_their_nodes_first_block() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let (manager, worker) = (cluster.host(1), cluster.host(2));

    // The subnet has eight blocks of eight addresses. Each node starts with one, and VIPs with two.
    run(manager, "network create -d overlay --attachable --subnet 10.123.0.0/26 open");
    cluster.wait_for("the worker has the network", || run(worker, "network ls").contains("open"));
    let project = |replicas: usize| {
        format!(
            "services: {{web: {{{SERVICE}, deploy: {{replicas: {replicas}}}}}}}\n\
             networks: {{default: {{name: open, external: true}}}}"
        )
    };

    pipe(worker, "up -d -p far -f -", &project(28)).unwrap();
    assert_eq!(run(worker, "ps -q").lines().count(), 28);
    run(worker, "down -p far");

    // This needs blocks that the worker no longer uses.
    pipe(manager, "up -d -p near -f -", &project(30)).unwrap();
    run(manager, "run -d --name=last --stop-timeout=0 busybox sleep 600");
    run(manager, "network connect open last");
    assert_eq!(run(manager, "ps -q").lines().count(), 31);

    run(manager, "service create --name=api --network=open --replicas=2 --stop-grace-period=0s busybox sleep 600");
    let ping = ["run", "--rm", "--network=open", "busybox", "ping", "-c1", "-W1", "last"];
    cluster.wait_for("the worker reaches the last container", || worker.orca(&ping).status.success());
}

#[test]
fn stack_waits_for_the_volume_of_a_project_with_its_name() {
    let mut cluster = start(1);
    with_busybox(&cluster);
    cluster.form(1, 0);
    let host = cluster.host(1);
    let file =
        format!("services: {{db: {{{SERVICE}, network_mode: none, volumes: ['data:/data']}}}}\nvolumes: {{data: }}");

    pipe(host, "up -d -p app -f -", &file).unwrap();
    pipe(host, "stack deploy -d -c - app", &file).unwrap();
    cluster.wait_for("the task waits", || run(host, "why app_db").contains("writing to volume app_data"));
    assert!(pipe(host, "up -d --force-recreate -p app -f -", &file).unwrap_err().contains("stack app also writes"));
    assert_eq!(run(host, "ps --format {{.Names}}"), "app-db-1\n");

    run(host, "down -p app");
    cluster.wait_for("the task runs", || run(host, "ps --format {{.Names}}").starts_with("app_db.1"));

    let file = format!("services: {{db: {{{SERVICE}}}}}");
    pipe(host, "up -d -p shop -f -", &file).unwrap();
    assert!(pipe(host, "stack deploy -d -c - shop", &file).unwrap_err().contains("shop_default already exists"));
}

#[test]
fn projects_outlast_the_loss_of_the_membership() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    up(cluster.host(2), 1);
    let before = process(cluster.host(2));

    // A daemon that is killed during `swarm leave` leaves the same files.
    cluster.kill_daemon(2);
    std::fs::remove_dir_all(cluster.host(2).data_dir().join("swarm")).unwrap();
    cluster.start_daemon(2);

    up(cluster.host(2), 1);
    assert_eq!(process(cluster.host(2)), before);
}

#[test]
fn swarm_does_not_take_the_ports_of_a_project_during_a_boot() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);

    let web = |page: &str, rest: &str| {
        let command = format!("sh -c 'cd /tmp; printf {page} >index.html; exec httpd -f'");
        format!("services: {{web: {{image: busybox, command: \"{command}\", stop_signal: KILL, {rest}}}}}")
    };
    pipe(cluster.host(2), "up -d -p app -f -", &web("project", "restart: always, ports: ['80:80', '8080:80']"))
        .unwrap();

    let placed = "deploy: {placement: {constraints: [node.role==manager]}}";
    let stack = web("stack", &format!("ports: ['8080:80'], x-orca-routes: ['shop.localhost:80'], {placed}"));
    pipe(cluster.host(1), "stack deploy -d -c - shop", &stack).unwrap();
    cluster.wait_for("the conflict is reported", || {
        String::from_utf8_lossy(&cluster.host(1).orca(&["route", "ls"]).stderr).contains("app-web-1 publishes it")
    });

    cluster.stop_daemon(2);
    cluster.cut_power(2);
    cluster.boot(2);
    for port in [80, 8080] {
        let mut curl = cluster.host(1).command("curl");
        curl.args(["-sm2", "--noproxy", "*", &format!("http://{}:{port}/", cluster.host(2).address())]);
        cluster.wait_for("the project answers", || curl.output().unwrap().stdout == b"project");
    }
}

#[test]
fn project_stays_reachable_while_its_overlay_network_is_gone() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    run(cluster.host(1), "network create -d overlay --attachable open");
    cluster.wait_for("the worker has the network", || run(cluster.host(2), "network ls").contains("open"));
    let file = "services: {web: {image: busybox, command: httpd -f -h /etc, restart: always, ports: ['8080:80']}}\n\
                networks: {default: {name: open, external: true}}";
    pipe(cluster.host(2), "up -d -p app -f -", file).unwrap();

    let published = format!("{}:8080", cluster.host(2).address());
    let fetches = |host: &Host, network: &str, address: &str| {
        let command =
            format!("run --rm --init --network={network} busybox timeout 3 wget -qO- http://{address}/hostname");
        host.orca(&Vec::from_iter(command.split(' '))).status.success()
    };

    run(cluster.host(2), "swarm leave --force");
    cluster.wait_for("the network is local", || {
        cluster.host(2).orca(&["network", "inspect", "-f", "{{.Scope}}", "open"]).stdout == b"local\n"
    });
    cluster.wait_for("the port works after leaving", || fetches(cluster.host(1), "host", &published));

    cluster.cut_power(2);
    cluster.boot(2);
    cluster.wait_for("the port works after a boot", || fetches(cluster.host(1), "host", &published));

    let token = run(cluster.host(1), "swarm join-token -q worker");
    run(cluster.host(2), &format!("swarm join --token {} {}", token.trim(), cluster.host(1).address()));
    cluster.wait_for("the project is on the overlay again", || fetches(cluster.host(1), "open", "web"));
    cluster.wait_for("the port works after joining", || fetches(cluster.host(1), "host", &published));
}

#[test]
fn project_with_a_static_address_follows_its_overlay_network() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let manager = cluster.host(1);
    let worker = cluster.host(2);

    let create =
        |host, subnet: &str| run(host, &format!("network create -d overlay --attachable --subnet={subnet} open"));
    let is_reachable_from = |host: &Host| {
        host.orca(&["run", "--rm", "--network=open", "busybox", "ping", "-c1", "-W1", "10.20.200.200"]).status.success()
    };
    let scope = || worker.orca(&["network", "inspect", "-f", "{{.Scope}}", "open"]).stdout;
    let token = run(manager, "swarm join-token -q worker");

    create(manager, "10.20.0.0/16");
    cluster.wait_for("the worker has the network", || scope() == b"swarm\n");
    let file = format!(
        "services: {{db: {{{SERVICE}, networks: {{open: {{ipv4_address: 10.20.200.200}}}}}}}}\n\
         networks: {{open: {{external: true}}}}"
    );
    pipe(worker, "up -d -p app -f -", &file).unwrap();
    let before = process(worker);

    run(worker, "swarm leave --force");
    run(worker, &format!("swarm join --token {} {}", token.trim(), manager.address()));
    cluster.wait_for("the new node has the address", || is_reachable_from(manager));

    run(worker, "swarm leave --force");
    run(worker, &format!("swarm init --advertise-addr {}", worker.address()));
    cluster.wait_for("the network is local", || scope() == b"local\n");
    create(worker, "10.20.0.0/24");
    cluster.wait_for("the address is dynamic", || run(worker, "why app-db").contains("until it gets 10.20.200.200"));
    // The address is recorded before the interface has it.
    cluster.wait_for("the name works", || {
        worker.orca(&["run", "--rm", "--network=open", "busybox", "ping", "-c1", "-W1", "db"]).status.success()
    });
    run(worker, "swarm leave --force");
    run(worker, &format!("swarm init --advertise-addr {}", worker.address()));

    create(worker, "10.20.0.0/16");
    cluster.wait_for("the overlay is back", || scope() == b"swarm\n" && is_reachable_from(worker));
    assert_eq!(process(worker), before);
}

#[test]
fn project_starts_when_a_path_that_was_missing_at_boot_appears() {
    let mut cluster = start(1);
    with_busybox(&cluster);
    let dir = tempfile::tempdir().unwrap();
    let mount = format!("{{type: bind, source: {}, target: /data}}", dir.path().display());
    pipe(cluster.host(1), "up -d -p app -f -", &format!("services: {{db: {{{SERVICE}, volumes: [{mount}]}}}}"))
        .unwrap();

    cluster.stop_daemon(1);
    cluster.cut_power(1);
    std::fs::remove_dir(&dir).unwrap();
    cluster.boot(1);
    let host = cluster.host(1);
    cluster.wait_for("the cause is named", || run(host, "why app-db").contains(dir.path().to_str().unwrap()));

    std::fs::create_dir(&dir).unwrap();
    cluster.wait_for("the container runs", || host.orca(&["exec", "app-db-1", "true"]).status.success());
}

#[test]
fn project_runs_while_an_old_entry_of_its_node_holds_its_static_address() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    run(cluster.host(1), "network create -d overlay --attachable --subnet=10.20.0.0/16 open");
    cluster.wait_for("the worker has the network", || run(cluster.host(2), "network ls").contains("open"));
    let file = format!(
        "services: {{db: {{{SERVICE}, networks: {{open: {{ipv4_address: 10.20.200.200}}}}}}}}\n\
         networks: {{open: {{external: true}}}}"
    );
    pipe(cluster.host(2), "up -d -p app -f -", &file).unwrap();
    let old = run(cluster.host(2), "info -f {{.Swarm.NodeID}}");
    let pings = |host: &Host, to| {
        host.orca(&["run", "--rm", "--network=open", "busybox", "ping", "-c1", "-W1", to]).status.success()
    };

    cluster.stop_daemon(1);
    run(cluster.host(2), "swarm leave --force");
    cluster.start_daemon(1);
    let token = run(cluster.host(1), "swarm join-token -q worker");
    run(cluster.host(2), &format!("swarm join --token {} {}", token.trim(), cluster.host(1).address()));
    cluster.wait_for("the name works after joining", || pings(cluster.host(1), "db"));

    cluster.stop_daemon(2);
    cluster.cut_power(2);
    cluster.boot(2);
    cluster.wait_for("the name works after a boot", || pings(cluster.host(1), "db"));

    let before = process(cluster.host(2));
    let error = pipe(cluster.host(2), "up -d --force-recreate -p app -f -", &file).unwrap_err();
    assert!(error.contains("address 10.20.200.200"), "{error}");
    assert_eq!(process(cluster.host(2)), before);
    run(cluster.host(2), "restart app-db-1");
    cluster.wait_for("the name works after a restart", || pings(cluster.host(1), "db"));

    run(cluster.host(1), &format!("node rm --force {}", old.trim()));
    cluster.wait_for("the static address works", || pings(cluster.host(1), "10.20.200.200"));
    assert_eq!(run(cluster.host(2), "exec app-db-1 ip -4 -o address show eth0").lines().count(), 1);
}

#[test]
fn project_waits_for_the_disk_of_its_volume() {
    let mut cluster = start(1);
    with_busybox(&cluster);
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().to_str().unwrap();
    let mount = |host: &Host| host.run(&["mount", "-t", "tmpfs", "disk", dir]);
    let file = format!(
        "services: {{db: {{{SERVICE}, volumes: ['data:/data']}}}}\n\
         volumes: {{data: {{driver_opts: {{type: none, o: bind, device: {dir}}}}}}}"
    );
    mount(cluster.host(1));
    pipe(cluster.host(1), "up -d -p app -f -", &file).unwrap();

    cluster.stop_daemon(1);
    cluster.cut_power(1);
    cluster.boot(1);
    let host = cluster.host(1);
    cluster.wait_for("the cause is named", || run(host, "why app-db").contains("its disk is not mounted"));

    mount(host);
    cluster.wait_for("the container runs", || host.orca(&["exec", "app-db-1", "touch", "/data/row"]).status.success());
    assert_eq!(host.run(&["ls", dir]), "row\n");
}

#[test]
fn project_keeps_running_and_keeps_its_volumes_when_its_log_is_moved_away() {
    let mut cluster = start(1);
    with_busybox(&cluster);
    up(cluster.host(1), 1);
    run(cluster.host(1), "exec app-db-1 touch /data/row");

    for (version, log) in [(2, "raft"), (3, "projects")] {
        if log == "projects" {
            cluster.form(1, 0);
        }
        let before = process(cluster.host(1));

        cluster.kill_daemon(1);
        std::fs::remove_dir_all(cluster.host(1).data_dir().join(log)).unwrap();
        cluster.start_daemon(1);
        cluster.kill_daemon(1);
        cluster.start_daemon(1);

        // Once another project runs, the agent has reconciled with the new log.
        let host = cluster.host(1);
        pipe(host, &format!("up -d -p other{version} -f -"), &format!("services: {{idle: {{{SERVICE}}}}}")).unwrap();
        assert_eq!(process(host), before, "{log}");
        run(host, "restart app-db-1");

        up(host, version);
        assert_eq!(run(host, "exec app-db-1 ls /data"), "row\n", "{log}");
        assert_eq!(run(host, "ps -a --filter name=app-db --format {{.Names}}"), "app-db-1\n", "{log}");
    }
}

#[test]
fn anonymous_volume_of_a_stack_stays_when_the_log_is_moved_away() {
    let mut cluster = start(1);
    with_busybox(&cluster);
    let file = "services: {db: {image: busybox, init: true, command: sleep 600, volumes: [/data]}}";
    pipe(cluster.host(1), "stack deploy -q -c - shop", file).unwrap();
    let volume = run(cluster.host(1), "volume ls -q");
    assert_eq!(volume.lines().count(), 1);

    cluster.kill_daemon(1);
    std::fs::remove_dir_all(cluster.host(1).data_dir().join("raft")).unwrap();
    cluster.start_daemon(1);

    let host = cluster.host(1);
    cluster.wait_for("the container is removed", || run(host, "ps -aq").is_empty());
    assert_eq!(run(host, "volume ls -q"), volume);
}

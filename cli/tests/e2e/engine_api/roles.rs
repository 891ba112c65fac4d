//! Tests of the viewer and deployer roles, over gRPC and the Engine API.

use std::path::Path;

use serde_json::{Value, json};
use testkit::{Cluster, busybox};

use crate::support::{Node, orca_binary};
use crate::users::{LISTEN, as_user, assert_fails, create, curl, run};

const PASSWORD: &str = "hunter2";
const STACK: &str = r#"
services:
  web:
    image: busybox
    command: [sh, -c, "echo ready; sleep 9999", hunter2]
    stop_grace_period: 0s
    environment: {PASSWORD: hunter2}
    volumes: [data:/data]
volumes: {data: {}}
"#;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn start_manager() -> Node {
    let node = Node::start_with(&LISTEN).with_busybox();
    node.ok(&words("swarm init --advertise-addr 127.0.0.1"));
    node.file("stack.yaml", STACK);
    node
}

#[test]
fn viewer_reads_state_and_logs_but_no_values() {
    let node = start_manager();
    let viewer = create(&node, &["ann", "--role=viewer"]);
    let orca = |line: &str| as_user(node.host_command(orca_binary()), &viewer, &words(line));
    node.ok(&words("stack deploy --detach -c stack.yaml shop"));
    let flags = words("run -d --name=db --stop-timeout=0 -e PASSWORD=hunter2 --log-opt env=PASSWORD busybox sh -c");
    node.ok(&[&flags[..], &["exec sh -c 'echo ready; sleep 9999; true' $PASSWORD", PASSWORD]].concat());
    node.wait_for("db is ready", || node.ok(&["logs", "db"]).contains("ready"));
    node.ok(&words("commit db snapshot"));

    for (command, path, visible) in [
        ("inspect db", "/containers/db/json", "PASSWORD="),
        ("image inspect snapshot", "/images/snapshot/json", "PASSWORD="),
        ("service inspect shop_web", "/services", "PASSWORD="),
        ("logs --details db", "/containers/db/logs?stdout=1&details=1", "ready"),
        ("top db", "/containers/db/top", "sh"),
    ] {
        assert!(node.ok(&words(command)).contains(PASSWORD), "{command}");
        for text in [orca(command), curl(&node, &viewer, path, &[])].map(|client| run(client).unwrap()) {
            assert!(text.contains(visible), "{command}: {text}");
            assert!(!text.contains(PASSWORD), "{command}: {text}");
        }
    }
    node.wait_for("a space ends the attributes that `docker service logs` parses", || {
        let logs = run(curl(&node, &viewer, "/services/shop_web/logs?stdout=1&details=1", &[]));
        logs.is_ok_and(|text| text.contains(" ready"))
    });
    for path in words("/info /swarm /nodes /tasks /networks /containers/json /system/df") {
        let text = run(curl(&node, &viewer, path, &[])).unwrap();
        assert!(!text.contains(PASSWORD), "{path}: {text}");
        assert!(!text.contains("TKN"), "{path}: {text}");
    }
    for command in ["exec db env", "cp db:/etc -", "swarm join-token worker", "stop db", "service rm shop_web"] {
        assert_fails(orca(command), "ann has the viewer role");
    }
    for path in words("/containers/db/export /images/snapshot/get /swarm/unlockkey /containers/db/attach/ws") {
        assert_fails(curl(&node, &viewer, path, &[]), "403");
    }
    assert_fails(curl(&node, &viewer, "/images/busybox/tag", &["-d", "repo=copy"]), "403");
}

#[test]
fn deployer_changes_only_its_own_stack() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let orca = |line: &str| {
        let mut command = as_user(node.host_command(orca_binary()), &ci, &words(line));
        command.current_dir(node.files());
        command
    };
    run(orca("stack deploy --detach -c stack.yaml shop")).unwrap();
    node.wait_for("the task runs", || node.ok(&["ps"]).contains("shop_web.1"));
    run(orca("service update --detach --label-add tier=front shop_web")).unwrap();
    assert!(node.ok(&words("service inspect shop_web")).contains(PASSWORD), "an update must keep the values");
    assert_fails(orca("stack deploy --detach -c stack.yaml blog"), "outside the stacks");
    assert_fails(orca("service update --detach --cap-add SYS_ADMIN shop_web"), "cap_add");
    assert!(node.ok(&words("system audit --filter action=deny")).contains("cap_add"));

    let create_service = |name: &str, mount: Value| {
        let container = json!({ "Image": "busybox", "Args": ["true"], "Mounts": [mount] });
        let labels = json!({ "com.docker.stack.namespace": "shop" });
        let spec = json!({ "Name": name, "Labels": labels, "TaskTemplate": { "ContainerSpec": container } });
        curl(&node, &ci, "/services/create", &["-H", "Content-Type: application/json", "-d", &spec.to_string()])
    };
    let socket = json!({ "Type": "bind", "Source": "/var/run/docker.sock", "Target": "/socket" });
    assert_fails(create_service("shop_socket", socket), "403");
    let own = "--label com.docker.stack.namespace=shop";
    node.ok(&words(&format!("volume create {own} -o type=none -o o=bind -o device={} shop_host", ci.display())));
    node.ok(&words("volume create --label com.docker.stack.namespace=shop_eu shop_eu_data"));
    for (name, reason) in [("shop_host", "has driver options"), ("shop_eu_data", "does not have the label")] {
        run(create_service(name, json!({ "Type": "volume", "Source": name, "Target": "/data" }))).unwrap();
        node.wait_for(reason, || node.ok(&["service", "ps", "--no-trunc", name]).contains(reason));
    }
    run(create_service("shop_plant", json!({ "Type": "volume", "Source": "shop_us_data", "Target": "/seed" })))
        .unwrap();
    node.wait_for("the volume exists", || node.ok(&words("volume ls")).contains("shop_us_data"));
    node.ok(&words("stack deploy --detach -c stack.yaml shop_us"));
    node.wait_for("the admin's stack refuses the deployer's volume", || {
        node.ok(&words("service ps --no-trunc shop_us_web")).contains("a deployer of stack shop created")
    });
    run(orca("stack rm shop")).unwrap();
}

#[test]
fn deployer_cannot_use_or_replace_a_registry_on_the_node() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let orca = |line: &str| as_user(node.host_command(orca_binary()), &ci, &words(line));
    let image = format!("127.0.0.1:5000/app@sha256:{}", "a".repeat(64));

    assert_fails(curl(&node, &ci, "/distribution/127.0.0.1:5000/app:1/json", &[]), "--deployer-registry");
    assert_fails(curl(&node, &ci, "/distribution/registry.orca/shop/no:1/json", &[]), "no manager has the image");
    assert_fails(orca(&format!("pull {image}")), "--deployer-registry");

    let flags = "--detach --no-resolve-image --name shop_app --label com.docker.stack.namespace=shop -p 5000:80";
    run(orca(&format!("service create {flags} {image}"))).unwrap();
    node.wait_for("the task's pull is refused", || {
        node.ok(&words("service ps --no-trunc shop_app")).contains("--deployer-registry")
    });

    let admin = create(&node, &["ann", "--role=admin"]);
    assert_fails(curl(&node, &admin, "/distribution/localhost:5000/app:1/json", &[]), "a deployer's service answers");
}

#[test]
fn port_that_the_host_used_stays_closed_until_it_is_granted() {
    let mut node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let netns = node.netns_path();
    let listen = || net::netlink::netns::within(&netns, || Ok(std::net::TcpListener::bind("127.0.0.1:5432"))).unwrap();
    let deploy_is_refused = |node: &Node, name: &str| {
        let flags = "--detach --stop-grace-period 0s --label com.docker.stack.namespace=shop -p 5432:80";
        let line = format!("service create --no-resolve-image --name {name} {flags} busybox sleep 1000");
        run(as_user(node.host_command(orca_binary()), &ci, &words(&line))).unwrap();
        node.wait_for("`why` names the grant", || {
            String::from_utf8_lossy(&node.orca(&["why", name]).stdout).contains("`orca stack grant shop --port 5432`")
        });
    };

    let server = listen().unwrap();
    deploy_is_refused(&node, "shop_first");
    node.ok(&words("service rm shop_first"));
    drop(server);

    node.kill_daemon();
    node.start_daemon();
    node.wait_for("users can connect", || run(curl(&node, &ci, "/services", &[])).is_ok());
    deploy_is_refused(&node, "shop_second");
    node.wait_for("the task runs without the port", || node.ok(&words("service ls")).contains("1/1"));
    node.wait_for("the host's server can start again", || listen().is_ok());

    node.ok(&words("stack grant shop --port 5432"));
    // A probe that held the port while netd bound it would make netd fall back to `SO_REUSEADDR`.
    node.wait_for("the node has opened the port", || {
        let why = String::from_utf8_lossy(&node.orca(&["why", "shop_second"]).stdout).into_owned();
        why.contains("shop_second") && !why.contains("closed to deployers")
    });
    assert!(listen().is_err());
}

#[test]
fn deployer_builds_and_deploys_only_its_own_images() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let orca = |line: &str| {
        let mut command = as_user(node.host_command(orca_binary()), &ci, &words(line));
        command.current_dir(node.files());
        command
    };
    node.ok(&words("stack grant shop_eu --replicas 1"));
    let step = "echo >>/c/runs; (echo runs=$(wc -l </c/runs); grep CapBnd /proc/self/status) >/seen";
    node.file("Dockerfile", &format!("FROM busybox\nRUN --mount=type=cache,target=/c {step}\n"));
    node.ok(&words("build -t shop_eu_web ."));

    // Neither the admin's step nor its cache mount is reused, and NET_RAW (0x2000) is missing.
    node.file("ci.yaml", &STACK.replace("image: busybox", "image: shop_web\n    build: ."));
    run(orca("compose -p shop -f ci.yaml build")).unwrap();
    run(orca("stack deploy --detach -c ci.yaml shop")).unwrap();
    let seen = node.ok(&words("run --rm shop_web cat /seen"));
    assert!(seen.contains("runs=1"), "{seen}");
    assert!(seen.contains("a80405fb"), "{seen}");
    for command in ["tag shop_web", "push", "rmi"] {
        run(orca(&format!("{command} registry.orca/shop/web:1"))).unwrap();
    }

    node.ok(&words("tag busybox shop_tool"));
    node.file("Thief", "FROM shop_eu_web\n");
    for (command, reason) in [
        ("build -t busybox .", "not a tag of your stacks"),
        ("rmi shop_eu_web", "not a tag of your stacks"),
        ("push shop_web registry.orca/shop_eu/web", "not a tag of your stacks"),
        ("build -t shop_tool .", "an admin wrote"),
        ("rmi shop_tool", "an admin wrote"),
        ("build -f Thief .", "another stack"),
        ("tag shop_eu_web shop_copy", "another stack"),
        ("push shop_eu_web registry.example/copy", "another stack"),
        ("service update --detach --image shop_eu_web shop_web", "another stack"),
        ("build --network host .", "a network other than"),
    ] {
        assert_fails(orca(command), reason);
    }
    let id = node.ok(&words("image ls -q shop_eu_web"));
    assert_fails(orca(&format!("tag {} shop_copy", id.trim())), "o such image");
    assert!(!run(orca("image ls")).unwrap().contains("shop_eu_web"));

    node.ok(&words("stack grant shop --node node.role==worker"));
    assert_fails(orca("build ."), "--node-rm");
}

#[test]
fn build_of_a_deployer_cannot_reach_the_loopback_of_the_node() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    node.file("Pull", "FROM 127.0.0.1:5000/base\n");
    node.file("Push", "FROM busybox\n");

    for line in ["build -f Pull .", "build -f Push --push -t 127.0.0.1:5000/app .", "push busybox 127.0.0.1:5000/app"] {
        let mut command = as_user(node.host_command(orca_binary()), &ci, &words(line));
        command.current_dir(node.files());
        assert_fails(command, "--deployer-registry");
    }
    assert!(!node.ok(&words("image ls")).contains("127.0.0.1"));

    for (file, reason) in [("context.tar", "--deployer-registry"), ("app.git", "clone it first")] {
        assert_fails(curl(&node, &ci, &format!("/build?remote=http://127.0.0.1:5000/{file}"), &["-X", "POST"]), reason);
    }
}

#[test]
fn refusal_names_the_line_and_the_grant_that_allows_it() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let orca = |line: &str| {
        let mut command = as_user(node.host_command(orca_binary()), &ci, &words(line));
        command.current_dir(node.files());
        command
    };
    node.file("mail.yaml", "services:\n  mail:\n    image: busybox\n    ports: ['25:25']\n    deploy: {replicas: 0}\n");

    let error = run(orca("stack deploy --detach -c mail.yaml shop")).unwrap_err();
    assert!(error.contains("mail.yaml:4"), "{error}");
    assert!(error.contains("`orca stack grant shop --port 25`"), "{error}");
    assert_fails(orca("stack grant shop --port 25"), "admin role");

    node.ok(&words("stack grant shop --port 25"));
    node.ok(&words("stack grant blog --replicas 1"));
    run(orca("stack deploy --detach -c mail.yaml shop")).unwrap();
    assert!(node.ok(&words("system audit --filter action=grant")).contains("port 25"));

    let shown = run(orca("stack grant --format {{.Stack}},{{.Kind}},{{.Allowed}},{{.Used}}")).unwrap();
    assert!(shown.contains("shop,max-ports,128,1"), "{shown}");
    assert!(!shown.contains("blog"), "{shown}");
}

#[test]
fn build_that_may_not_move_its_tag_makes_no_release() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let file =
        node.file("built.yaml", "services: {api: &a {build: ., image: 'shop_api:1', command: sleep 9999, stop_grace_period: 0s}, web: {<<: *a, image: 'shop_web:1'}}");
    node.file("Dockerfile", "FROM busybox\nCOPY built.yaml /\n");
    node.ok(&words("tag busybox shop_api:1"));
    node.ok(&words("tag busybox shop_web:1"));

    let args = ["stack", "deploy", "--build", "--detach", "-c", file.to_str().unwrap(), "shop"];
    let deploy = || as_user(node.host_command(orca_binary()), &ci, &args);
    let error = run(deploy()).unwrap_err();
    assert_eq!(error.matches("an admin wrote the tag").count(), 2, "{error}");
    assert_eq!(node.ok(&words("service ls -q")), "");

    node.ok(&words("rmi shop_api:1 shop_web:1"));
    run(deploy()).unwrap();
}

#[test]
fn admin_and_deployer_take_turns_to_build_a_stack() {
    take_turns_to_build("");
}

#[test]
fn admin_and_deployer_take_turns_to_build_a_named_image() {
    take_turns_to_build("image: shop_web, ");
}

fn take_turns_to_build(name: &str) {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let file = node.file(
        "built.yaml",
        &format!("services: {{web: {{{name}build: ., command: sleep 9999, stop_grace_period: 0s}}}}"),
    );
    let version = |number: u8| node.file("Dockerfile", &format!("FROM busybox\nENV VERSION={number}\n"));
    let deploy = ["stack", "deploy", "--detach", "-c", file.to_str().unwrap(), "shop"];
    let build = [deploy.as_slice(), &["--build"]].concat();
    let as_ci = |args: &[&str]| run(as_user(node.host_command(orca_binary()), &ci, args)).unwrap();
    let image = || node.ok(&words("service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Image}} shop_web"));
    let tagged = || node.ok(&words("image inspect --format {{.Id}} shop_web"));

    version(1);
    node.ok(&build);
    let (first, admins_tag) = (image(), tagged());

    version(2);
    as_ci(&build);
    let second = image();
    assert_ne!(second, first);
    assert_eq!(tagged(), admins_tag);

    // Without a build, neither gets the admin's older image.
    as_ci(&deploy);
    assert_eq!(image(), second);
    assert_fails(node.orca_command(&deploy), "a deployer made the latest build");

    version(3);
    node.ok(&build);
    assert_ne!(tagged(), admins_tag);
    node.ok(&deploy);
}

#[test]
fn admins_build_stops_no_unchanged_database_unasked() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let db = "{build: ., command: sleep 9999, stop_grace_period: 0s, volumes: ['data:/data']}";
    let file = node.file("built.yaml", &format!("services: {{db: {db}}}\nvolumes: {{data: {{}}}}"));
    let version =
        |number: u8| node.file("Dockerfile", &format!("FROM busybox\nRUN echo {number} $RANDOM $RANDOM >/v\n"));
    let build = ["stack", "deploy", "--detach", "--build", "-c", file.to_str().unwrap(), "shop"];
    let build_as_ci = || run(as_user(node.host_command(orca_binary()), &ci, &build)).unwrap();
    let image = || node.ok(&words("service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Image}} shop_db"));

    version(1);
    build_as_ci();
    let deployers = image();
    assert_fails(node.orca_command(&build), "service shop_db would stop for a new image of the same source");
    assert_eq!(image(), deployers);

    node.ok(&[build.as_slice(), &["--no-cache"]].concat());
    let admins = image();
    assert_ne!(admins, deployers);

    // Once it has the admin's image, both keep it.
    build_as_ci();
    node.ok(&build);
    assert_eq!(image(), admins);

    version(2);
    build_as_ci();
    version(3);
    node.ok(&build);
    assert_ne!(image(), admins);
}

/// Returns the command that deploys a database whose dump prints `marker`.
fn database(node: &Node, marker: &str) -> String {
    let text = format!(
        "services:
  db:
    image: busybox
    command: sleep 9999
    stop_grace_period: 0s
    volumes: ['data:/data']
    deploy: {{update_config: {{monitor: 100ms}}}}
volumes:
  data:
    x-orca-backup: {{target: disk, schedule: '@yearly', dump: [echo, {marker}], restore: [cat]}}
"
    );
    format!("stack deploy -q -c {} shop", node.file("db.yaml", &text).display())
}

#[test]
fn dumps_continue_after_a_deployer_takes_over() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    crate::backups::create_target(&node);
    node.ok(&words("stack grant shop --backup-target disk"));
    let as_ci = |line: &str| as_user(node.host_command(orca_binary()), &ci, &words(line));
    let container = || node.ok(&words("ps -q"));

    node.ok(&words(&database(&node, "admin")));
    let admins = container();
    for _ in 0..2 {
        run(as_ci(&database(&node, "admin"))).unwrap();
        node.ok(&words("backup create shop_data"));
        assert_eq!(container(), admins);
    }

    // The deployer's own command gets a confined container.
    run(as_ci(&database(&node, "deployer"))).unwrap();
    assert_ne!(container(), admins);
    node.ok(&words("backup create shop_data"));

    // A rollback would keep that command, and lift the confinement.
    assert_fails(as_ci("stack rollback shop 1"), "backup commands");
}

#[test]
fn rollback_skips_a_release_that_only_another_role_repeated() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let deploy = words("stack deploy -q -c web.yaml shop");
    let version = |number: u8| {
        let web =
            format!("command: sleep 999{number}, stop_grace_period: 0s, deploy: {{update_config: {{monitor: 100ms}}}}");
        node.file("web.yaml", &format!("services: {{web: {{image: busybox, {web}}}}}"));
    };

    for number in [1, 2] {
        version(number);
        node.ok(&deploy);
    }
    let mut repeat = as_user(node.host_command(orca_binary()), &ci, &deploy);
    repeat.current_dir(node.files());
    run(repeat).unwrap();

    node.ok(&words("stack rollback shop"));
    assert!(node.ok(&words("ps")).contains("sleep 9991"));
}

#[test]
fn user_with_stacks_reads_no_other_objects() {
    let node = start_manager();
    let ci = create(&node, &["ci", "--role=deployer", "--stack=shop"]);
    let orca = |line: &str| {
        let mut command = as_user(node.host_command(orca_binary()), &ci, &words(line));
        command.current_dir(node.files());
        run(command)
    };
    orca("stack deploy --detach -c stack.yaml shop").unwrap();
    node.ok(&words("stack deploy --detach -c stack.yaml bank"));
    node.ok(&words("config create bank_page stack.yaml"));
    node.ok(&words("secret create bank_key stack.yaml"));
    node.ok(&words("tag busybox bank_base"));

    // This service's image claims to be part of the user's stack, and its task is on the user's network.
    node.ok(&words("create --name=bank_seed --label com.docker.stack.namespace=shop busybox true"));
    node.ok(&words("commit bank_seed bank_image"));
    node.ok(&words(
        "service create -d --name bank_db --network shop_default --stop-grace-period 0s bank_image sleep 9999",
    ));
    node.wait_for("the tasks run", || node.ok(&words("ps -q")).lines().count() == 3);
    node.wait_for("the user reads its logs", || orca("service logs shop_web").is_ok_and(|text| text.contains("ready")));
    orca("why shop_web").unwrap();
    node.wait_for("all checks pass", || node.orca(&words("network doctor")).status.success());
    assert!(orca("network doctor").unwrap().starts_with("All checks passed on 1 node."));

    for (command, own) in [
        ("service ls", "shop_web"),
        ("node ps", "shop_web"),
        ("ps --all", "shop_web"),
        ("stats --no-stream", "shop_web"),
        ("events --since 1h --until 0s", "shop_web"),
        ("system audit --since 1h", "shop_web"),
        ("network ls", "shop_default"),
        ("network doctor --verbose", "shop_web"),
        ("network inspect --verbose shop_default", "shop_web"),
        ("volume ls", "shop_data"),
        ("volume ls --cluster", "shop_data"),
        ("image ls", "busybox"),
        ("image inspect busybox", "busybox"),
        ("config ls", "NAME"),
        ("secret ls", "NAME"),
    ] {
        assert!(node.ok(&words(command)).contains("bank_"), "{command}");
        let text = orca(command).unwrap();
        assert!(text.contains(own), "{command}: {text}");
        assert!(!text.contains("bank_"), "{command}: {text}");
    }
    for path in words("/services /tasks /nodes /networks /volumes /images/json /containers/json /system/df") {
        let text = run(curl(&node, &ci, path, &[])).unwrap();
        assert!(!text.contains("bank_"), "{path}: {text}");
    }

    for command in [
        "logs bank_db.1",
        "logs bank_seed",
        "wait bank_seed",
        "history bank_base",
        "volume inspect bank_data",
        "network inspect bank_default",
        "service logs bank_web",
    ] {
        let missing = orca(&command.replace("bank_", "void_")).unwrap_err();
        assert_eq!(orca(command).unwrap_err().replace("bank_", "void_"), missing);
    }
}

#[test]
fn roles_apply_to_forwarded_requests() {
    let mut cluster = Cluster::empty(Path::new(orca_binary()), None);
    (0..2).for_each(|_| cluster.add(&LISTEN));
    cluster.form(2, 0);
    let dir = tempfile::tempdir().unwrap();
    let ci = dir.path().join("ci");
    cluster.host(1).ok(&[
        "user",
        "create",
        "ci",
        "--role=deployer",
        "--stack=shop",
        "--read-all",
        "-o",
        ci.to_str().unwrap(),
    ]);
    let ann = dir.path().join("ann");
    cluster.host(1).ok(&["user", "create", "ann", "--role=viewer", "--stack=shop", "-o", ann.to_str().unwrap()]);
    cluster.host(1).ok(&words("volume create bank_data"));
    cluster.host(1).ok(&["import", busybox(dir.path()).to_str().unwrap(), "busybox"]);

    let flags = "--detach --name db --constraint node.hostname==host1 --stop-grace-period 0s -e PASSWORD=hunter2";
    cluster.host(1).ok(&words(&format!("service create {flags} busybox /bin/sleep 9999")));
    // One of the managers is not the leader, and one does not run the task. Retries cover a leader election.
    for host in [1, 2] {
        let orca = |line: &str| run(as_user(cluster.host(host).command(orca_binary()), &ci, &words(line)));
        cluster.wait_for("the container is shown without its values", || {
            orca("container inspect db.1").is_ok_and(|text| text.contains("PASSWORD=") && !text.contains(PASSWORD))
        });
        for (command, reason) in [("service rm db", "outside the stacks"), ("exec db.1 env", "admin role")] {
            cluster.wait_for(reason, || orca(command).unwrap_err().contains(reason));
        }

        let limited = |line: &str| run(as_user(cluster.host(host).command(orca_binary()), &ann, &words(line)));
        cluster.wait_for("no service is listed", || limited("service ls -q").is_ok_and(|text| text.is_empty()));
        cluster.wait_for("the volume is listed", || {
            orca("volume ls --cluster").is_ok_and(|text| text.contains("bank_data"))
        });
        cluster.wait_for("the volume is hidden", || {
            limited("volume ls --cluster").is_ok_and(|text| !text.contains("bank_data"))
        });
    }
}

#[test]
fn admin_keeps_the_image_of_a_deployer_only_if_the_stack_file_names_it() {
    let node = start_manager();
    let admin = create(&node, &["ann", "--role=admin"]);
    node.ok(&words("create --name seed busybox true"));
    node.ok(&words("commit seed shop_planted"));
    node.ok(&words("service create -d --name shop_web --replicas 0 --label io.orca.confined=shop shop_planted"));

    let deploy = |named: &str| {
        let text = run(curl(&node, &admin, "/services/shop_web", &[])).unwrap();
        let mut service: Value = serde_json::from_str(&text).unwrap();
        service["Spec"]["Labels"] = json!({ "com.docker.stack.image": named });

        let path = format!("/services/shop_web/update?version={}", service["Version"]["Index"]);
        run(curl(&node, &admin, &path, &["-H", "Content-Type: application/json", "-d", &service["Spec"].to_string()]))
    };

    node.wait_for("the update is refused", || deploy("busybox").unwrap_err().contains("which a deployer chose"));
    node.wait_for("the update is accepted", || deploy("shop_planted").is_ok());
}

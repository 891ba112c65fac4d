//! Tests for releases of services with exclusive storage.

use serde_json::json;
use testkit::busybox;

use super::{assert_contains, deploy, history, service, service_that_needs, wait_for_output, wait_for_version};
use crate::support::Node;

/// Logs its start and its end, which takes a second.
const DATABASE: &str = "trap 'sleep 1; echo stop-$VERSION >>/data/log; exit 0' TERM; echo start-$VERSION >>/data/log; \
                        while :; do sleep 99 & wait; done";

#[test]
fn service_returns_only_if_its_failed_version_changed_no_file() {
    let node = Node::start().with_busybox();
    let release = |version| {
        let script = "case $VERSION in 1) exec httpd -f -h /uploads;; 3) echo 3 >/uploads/format;; esac; exit 3";
        let mut web = service(version, script);
        web["healthcheck"]["test"] = "pidof httpd".into();
        web["volumes"] = json!(["uploads:/uploads"]);
        web["x-orca-routes"] = json!([{"host": "shop.localhost", "target": 80, "tls": "off"}]);
        json!({"services": {"web": web, "worker": service(version, "exec sleep 999")}, "volumes": {"uploads": {}}})
    };
    let wait_for_page = |name: &str, text: &str| {
        let url = format!("http://shop.localhost/{name}");
        node.wait_for(&format!("{url} is served"), || node.get(&url).as_deref() == Some(text));
    };
    deploy(&node, &release(1), 0);
    node.ok(&["exec", "shop_web.1", "sh", "-c", "echo cat >/uploads/photo"]);

    deploy(&node, &release(2), 123);
    wait_for_page("photo", "cat\n");

    let error = deploy(&node, &release(3), 122);
    assert_contains(&error, "service shop_web stays on the new version");
    assert_contains(&error, "orca stack rollback shop 1");
    assert_eq!(history(&node), "3 paused, 2 rolled back, 1 succeeded");
    wait_for_version(&node, "worker", 1);
    assert_eq!(node.get("http://shop.localhost/photo"), None);

    node.ok(&["stack", "rollback", "shop", "1"]);
    wait_for_page("format", "3\n");
}

#[test]
fn database_on_a_host_path_stops_first_and_keeps_a_version_that_works() {
    let node = Node::start().with_busybox();
    let log = node.file("data/log", "");
    let events = || std::fs::read_to_string(&log).unwrap().trim().replace('\n', " ");
    let release = |db_version, web_version| {
        let mut db = service(db_version, DATABASE);
        db["volumes"] = json!(["./data:/data"]);
        db["deploy"]["update_config"]["order"] = "start-first".into();

        let mut web = service_that_needs(1, web_version, "exec sleep 999");
        web["depends_on"] = json!({"db": {"condition": "service_healthy"}});
        json!({"services": {"db": db, "web": web}})
    };

    let warnings = deploy(&node, &release(1, 1), 0) + &deploy(&node, &release(2, 1), 0);
    assert_contains(&warnings, "stop-first instead of start-first");
    assert_contains(&warnings, "io.orca.volume.shared");
    assert_eq!(events(), "start-1 stop-1 start-2");

    assert_contains(&deploy(&node, &release(3, 2), 123), "service shop_db stays on the new version");
    wait_for_version(&node, "web", 1);
    wait_for_version(&node, "db", 3);
    assert_eq!(events(), "start-1 stop-1 start-2 stop-2 start-3");
}

#[test]
fn volume_of_an_image_stays_with_its_replica_and_has_one_writer() {
    let node = Node::start();
    let tar = busybox(&node.files());
    node.ok(&["import", tar.to_str().unwrap(), "database", "-c", "VOLUME /data"]);
    let release = |version, replicas: u32| {
        let mut db = service(version, DATABASE);
        db["image"] = "database".into();
        db["deploy"]["replicas"] = replicas.into();
        db["deploy"]["update_config"]["order"] = "start-first".into();
        json!({"services": {"db": db}})
    };

    deploy(&node, &release(1, 1), 0);
    assert_contains(&deploy(&node, &release(2, 1), 0), "stop-first instead of start-first");
    wait_for_output(&node, "db", "xargs </data/log", "start-1 stop-1 start-2");

    deploy(&node, &release(2, 0), 0);
    node.wait_for("the replica has stopped", || node.ok(&["ps", "-q"]).is_empty());
    node.ok(&["container", "prune", "-f"]);
    node.ok(&["volume", "prune", "-af"]);
    deploy(&node, &release(2, 1), 0);
    wait_for_output(&node, "db", "xargs </data/log", "start-1 stop-1 start-2 stop-2 start-2");

    node.ok(&["stack", "rm", "--detach=false", "shop"]);
    deploy(&node, &release(2, 1), 0);
    let log = "start-1 stop-1 start-2 stop-2 start-2 stop-2 start-2";
    wait_for_output(&node, "db", "xargs </data/log", log);

    // A volume with other files would hide the data, and the running task stays.
    node.ok(&["run", "--rm", "-v", "shop_used:/data", "database", "touch", "/data/other"]);
    let mut used = release(3, 1);
    used["services"]["db"]["volumes"] = json!(["used:/data"]);
    used["volumes"] = json!({"used": {}});
    assert_contains(&deploy(&node, &used, 123), "volume shop_used would hide the files");
    wait_for_output(&node, "db", "xargs </data/log", log);

    // A named volume at the path gets the files, including the last line of the old writer.
    let mut named = release(3, 1);
    named["services"]["db"]["volumes"] = json!(["data:/data"]);
    named["volumes"] = json!({"data": {}});
    deploy(&node, &named, 0);
    wait_for_output(&node, "db", "xargs </data/log", &format!("{log} stop-2 start-3"));

    // Going back would hide the last lines.
    assert_contains(&deploy(&node, &release(2, 1), 1), "no longer have shop_data at /data");
    assert_contains(&node.fails(1, &["stack", "rollback", "shop"]), "--allow-storage-change");
    node.ok(&["stack", "rollback", "--allow-storage-change", "shop"]);
    wait_for_output(&node, "db", "xargs </data/log", &format!("{log} stop-2 start-2"));
}

#[test]
fn release_fails_if_its_image_moves_its_volume() {
    let node = Node::start();
    let tar = busybox(&node.files());
    let release = |version: u32, path: &str| {
        let image = format!("database:{version}");
        node.ok(&["import", tar.to_str().unwrap(), &image, "-c", &format!("VOLUME {path}")]);

        let mut db = service(version, &format!("touch {path}/rows; sleep 999"));
        db["image"] = image.into();
        json!({"services": {"db": db}})
    };

    deploy(&node, &release(1, "/old"), 0);
    let mut second = release(2, "/new");
    assert_contains(&deploy(&node, &second, 123), "the replica has files in /old");

    second["services"]["db"]["volumes"] = json!(["/old"]);
    deploy(&node, &second, 0);
    wait_for_output(&node, "db", "ls /old", "rows");
}

#[test]
fn release_fails_if_a_volume_of_its_image_would_hide_its_code() {
    let node = Node::start().with_busybox();
    node.file("app/Dockerfile", "FROM busybox\nCOPY code /app/\nVOLUME /app\n");
    let release = |version: u32| {
        node.file("app/code", &version.to_string());
        let image = format!("app:{version}");
        node.ok(&["build", "-q", "-t", &image, "app"]);

        let mut web = service(version, "sleep 999");
        web["image"] = image.into();
        json!({"services": {"web": web}})
    };

    deploy(&node, &release(1), 0);
    let mut second = release(2);
    assert_contains(&deploy(&node, &second, 123), "the image has new files in /app");
    wait_for_output(&node, "web", "cat /app/code", "1");

    second["services"]["web"]["deploy"]["labels"] = json!({"io.orca.volume.cache": "true"});
    deploy(&node, &second, 0);
    wait_for_output(&node, "web", "cat /app/code", "2");
}

#[test]
fn second_file_of_a_project_adds_a_worker_on_the_same_directory() {
    let node = Node::start().with_busybox();
    node.file("code/main", "");

    for (key, command) in [("web", "httpd -f -h /app"), ("worker", "sleep 999")] {
        let service = json!({"image": "busybox", "init": true, "command": command, "volumes": ["./code:/app"]});
        let file = format!("{key}.yml");
        node.file(&file, &json!({"services": {key: service}}).to_string());
        node.ok(&["compose", "-p", "shop", "-f", &file, "up", "-d"]);
    }
    assert_eq!(node.ok(&["ps", "-q"]).lines().count(), 2);
}

#[test]
fn down_keeps_a_volume_of_its_project_that_a_stack_has_written_to() {
    let node = Node::start().with_busybox();
    let mut db = service(1, "touch /data/rows; sleep 999");
    db["volumes"] = json!(["data:/data"]);
    db["deploy"]["mode"] = "global".into();
    let file = json!({"services": {"db": db}, "volumes": {"data": {}}});

    node.ok(&["volume", "create", "--label=com.docker.compose.project=shop", "shop_data"]);
    deploy(&node, &file, 0);
    node.ok(&["stack", "rm", "--detach=false", "shop"]);
    node.ok(&["container", "prune", "-f"]);

    node.ok(&["compose", "-p", "shop", "down", "-v"]);
    assert_eq!(node.ok(&["volume", "ls", "-q"]).trim(), "shop_data");
}

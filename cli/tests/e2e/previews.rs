//! Tests previews of a stack, with and without a copy of its data.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use testkit::{Cluster, Host};

use crate::cluster::{start, with_busybox};
use crate::users::run;
use crate::volume_moves::{fails, ok, on_disk};

const PREVIEW: &str = "shop--preview-pr-7";
const HOST: &str = "pr-7--shop.preview.test";

/// `db` serves the files of its volume. `web` starts only if `db` responds, and serves what it has got.
const STACK: &str = "
x-orca-preview: {domain: preview.test, SETTINGS}
x-defaults: &defaults {image: busybox, stop_signal: SIGKILL}
services:
  db:
    <<: *defaults
    command: sh -c 'echo ann@example.com >>/data/users; httpd -f -h /data'
    volumes: [data:/data]
    healthcheck: {test: wget -qO- 127.0.0.1/users, start_period: 1m, start_interval: 100ms}
    deploy: {placement: {constraints: [node.hostname==host2]}, update_config: {monitor: 0s}}
  web:
    stop_signal: SIGKILL
    build: .
    command: sh -ec 'wget -qO /www/users db/users; httpd -f -h /www'
    volumes: [uploads:/www/uploads]
    ports: ['8080:80']
    depends_on: {db: {condition: service_healthy}}
    x-orca-routes: [{host: shop.test, target: 80, tls: off ROUTE}]
    deploy: {placement: {constraints: [node.hostname==host1]}, update_config: {monitor: 0s}}
  mailer:
    <<: *defaults
    command: 'true'
    deploy: {x-orca-schedule: '@yearly'}
volumes: {data: {name: customers}, uploads: {}}
";

const PROTECTION: &str = ", allow: [127.0.0.1]";

struct Shop {
    cluster: Cluster,
    checkout: TempDir,
    settings: &'static str,
}

impl Shop {
    /// Deploys the parent on a manager and a worker.
    fn deploy(settings: &'static str) -> Self {
        let mut cluster = start(2);
        with_busybox(&cluster);
        cluster.form(1, 1);
        let shop = Self { cluster, checkout: tempfile::tempdir().unwrap(), settings };
        shop.run("v1", "", "").unwrap();
        shop
    }

    fn manager(&self) -> &Host {
        self.cluster.host(1)
    }

    fn run(&self, version: &str, route: &str, flags: &str) -> Result<String, String> {
        run(self.command(version, route, flags))
    }

    fn command(&self, version: &str, route: &str, flags: &str) -> std::process::Command {
        let stack = STACK.replace("SETTINGS", self.settings).replace("ROUTE", route);
        let start = if version == "broken" { "ENTRYPOINT [\"false\"]" } else { "" };
        let dockerfile = format!("FROM busybox\nCOPY version /www/\n{start}");
        for (name, text) in [("compose.yml", stack.as_str()), ("Dockerfile", &dockerfile), ("version", version)] {
            fs::write(self.checkout.path().join(name), text).unwrap();
        }

        let line = format!("stack deploy --build --timeout 2m shop {flags} -c");
        let mut command = self.manager().orca_command(&Vec::from_iter(line.split_whitespace()));
        command.arg(self.checkout.path().join("compose.yml"));
        command
    }

    fn get(&self, host: &str, path: &str) -> String {
        let (header, url) = (format!("Host: {host}"), format!("http://127.0.0.1/{path}"));
        self.manager().run(&["curl", "-sS", "--noproxy", "*", "--max-time", "60", "-H", &header, &url])
    }

    /// Returns what a host lists of previews.
    fn traces(&self, host: usize) -> Vec<String> {
        let host = self.cluster.host(host);
        let lists = ["ps -a", "images", "network ls"].map(|line| ok(host, line)).join("\n") + &on_disk(host);
        lists.lines().filter(|line| line.contains("--preview-")).map(str::to_owned).collect()
    }
}

#[test]
fn preview_sleeps_wakes_and_leaves_nothing_on_a_node_that_was_away() {
    let mut shop = Shop::deploy("idle: 2s");
    let parent = |shop: &Shop| ok(shop.manager(), "stack ps shop -q");
    let before = parent(&shop);

    let output = shop.command("v2", "", "--preview pr-7 --format json").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let row: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!([&row["Name"], &row["Parent"], &row["URL"]], [PREVIEW, "shop", &format!("http://{HOST}")]);
    assert_eq!([shop.get(HOST, "version"), shop.get("shop.test", "version")], ["v2", "v1"]);
    let services = ok(shop.manager(), &format!("stack services {PREVIEW} --format {{{{.Name}}}}{{{{.Ports}}}}"));
    assert_eq!(services, format!("{PREVIEW}_db\n{PREVIEW}_web\n"));

    let is_asleep = || [1, 2].iter().all(|host| !ok(shop.cluster.host(*host), "ps").contains(PREVIEW));
    shop.cluster.wait_for("the preview sleeps", is_asleep);
    assert!(shop.get(HOST, "users").lines().count() > 1, "the database has lost its volume");
    assert_eq!(shop.get("shop.test", "users"), "ann@example.com\n");
    assert_eq!(parent(&shop), before);
    fails(shop.manager(), &format!("service update --publish-add 81:80 {PREVIEW}_web"), "--preview pr-7");

    shop.cluster.kill_daemon(2);
    ok(shop.manager(), "stack rm --detach --preview pr-7 shop");
    shop.cluster.wait_for("the route is gone", || !ok(shop.manager(), "route ls").contains(HOST));
    shop.cluster.start_daemon(2);
    shop.cluster.wait_for("nothing is left", || shop.traces(1).is_empty() && shop.traces(2).is_empty());
    assert!(on_disk(shop.cluster.host(2)).contains("customers"));
    assert_eq!(shop.get("shop.test", "version"), "v1");
}

#[test]
fn failed_and_expired_previews_are_removed() {
    let shop = Shop::deploy("ttl: 20s, max: 1");
    let is_clean = || shop.traces(1).is_empty() && shop.traces(2).is_empty();

    assert!(shop.run("v2", "", "--preview PR/7").unwrap_err().contains("not a valid preview name"));
    let error = shop.run("broken", "", "--preview pr-6").unwrap_err();
    assert!(error.contains("its first release has failed"), "{error}");
    shop.cluster.wait_for("the failed preview is gone", is_clean);

    shop.run("v2", "", "--preview pr-7 --detach").unwrap();
    assert!(shop.run("v2", "", "--preview pr-8").unwrap_err().contains("already has its 1 previews"));
    shop.cluster.wait_for("the preview expires", || !ok(shop.manager(), "stack ls").contains(PREVIEW));
    shop.cluster.wait_for("nothing is left", is_clean);
}

#[test]
fn preview_runs_on_a_scrubbed_copy_and_reaches_nothing_else() {
    let mut shop = Shop::deploy("data: copy, scrub: {db: 'sed -i s/ann/masked/ /data/users'}");
    let manager = shop.cluster.host(1);
    manager.ok(&["exec", "shop_web.1", "sh", "-c", "echo photo >/www/uploads/a"]);

    let refused = |route: &str| shop.run("v2", route, "--preview pr-7").unwrap_err();
    assert!(refused(PROTECTION).contains("orca stack grant shop --allow preview-data"));
    ok(manager, "stack grant shop --allow preview-data");
    assert!(refused("").contains("needs basic_auth, allow or forward_auth"));

    // The settings in a pull request have no effect.
    shop.settings = "data: copy, egress: allow";
    let output = shop.run("v2", PROTECTION, "--preview pr-7").unwrap();
    assert!(output.contains(&format!("http://{HOST}\n")), "{output}");
    assert_eq!(shop.get(HOST, "users"), "masked@example.com\nann@example.com\n");
    assert_eq!(shop.get(HOST, "uploads/a"), "photo\n");
    assert!(ok(shop.manager(), &format!("why {PREVIEW}")).contains("It is a preview of shop"));

    let manager = shop.manager();
    let reaches = |stack: &str, url: &str| {
        manager.orca(&["exec", &format!("{stack}_web.1"), "timeout", "3", "wget", "-qO-", url]).status.success()
    };
    let database = manager.ok(&["exec", "shop_db.1", "hostname", "-i"]);
    let published = [1, 2].map(|host| format!("{}:8080/version", shop.cluster.host(host).address()));
    for url in published.into_iter().chain([format!("{}/users", database.split_whitespace().next().unwrap())]) {
        assert!(reaches("shop", &url) && !reaches(PREVIEW, &url), "{url}");
    }

    // Another push keeps the preview's data.
    manager.ok(&["exec", &format!("{PREVIEW}_web.1"), "sh", "-c", "echo changed >/www/uploads/a"]);
    shop.run("v3", PROTECTION, "--preview pr-7").unwrap();
    assert_eq!([shop.get(HOST, "version"), shop.get(HOST, "uploads/a")], ["v3", "changed\n"]);
    assert_eq!(shop.get("shop.test", "uploads/a"), "photo\n");
    assert_eq!(manager.ok(&["exec", "shop_db.1", "cat", "/data/users"]), "ann@example.com\n");

    ok(manager, "stack grant shop --allow-rm preview-data");
    shop.cluster.wait_for("the copies are deleted", || shop.traces(1).is_empty() && shop.traces(2).is_empty());
}

#[test]
fn failed_scrub_starts_nothing_and_deletes_the_copy() {
    let shop = Shop::deploy("data: copy, scrub: {db: 'echo no such table; false; true'}");
    ok(shop.manager(), "stack grant shop --allow preview-data");

    let error = shop.run("v2", PROTECTION, "--preview pr-7").unwrap_err();
    assert!(error.contains("no such table"), "{error}");
    shop.cluster.wait_for("the copies are deleted", || shop.traces(1).is_empty() && shop.traces(2).is_empty());

    let line = "events --since 0 --until 0s --filter event=start --format {{.Actor.Attributes.name}}";
    let started = ok(shop.cluster.host(2), line);
    assert!(
        started.contains(&format!("{PREVIEW}_scrub-db")) && !started.contains(&format!("{PREVIEW}_db")),
        "{started}"
    );
}

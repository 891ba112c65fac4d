//! Tests for the client-only build, which reaches a real daemon through an `ssh://` context.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command};

use rustix::process::{Pid, Signal, kill_process};
use testkit::stdout_of;

use crate::support::{Node, orca_binary};

const PROJECT: &str = "
name: shop
services:
  web:
    image: busybox
    command: sleep 1000
    init: true
    secrets: [token]
    develop:
      watch: [{action: sync, path: ./src, target: /app}]
secrets:
  token: {file: ./token}
";

/// A user's machine, whose working directory is the node's directory for test files.
struct Laptop(Node);

/// A command that is killed when it is dropped.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Laptop {
    fn connected() -> Self {
        let node = Node::start().with_busybox();
        let script = format!("#!/bin/sh\nexec '{}' -H '{}' system dial-stdio\n", orca_binary(), node.address());
        fs::set_permissions(node.file("bin/ssh", &script), Permissions::from_mode(0o755)).unwrap();

        let laptop = Self(node);
        laptop.ok("orca context create server --docker host=ssh://alice@server && orca context use server");
        laptop
    }

    /// Returns a shell command in which `orca` is the client-only binary.
    fn shell(&self, script: &str) -> Command {
        let client = std::env::var("ORCA_TEST_CLIENT").expect("run these tests with `make test-client`");
        let home = self.0.files();
        let path = format!("{}:{}/bin:/usr/bin:/bin", Path::new(&client).parent().unwrap().display(), home.display());

        let mut command = Command::new("sh");
        command.args(["-c", script]).env_clear().env("PATH", path).env("HOME", &home).current_dir(home);
        command.stdin(std::process::Stdio::null());
        command
    }

    fn ok(&self, script: &str) -> String {
        stdout_of(&mut self.shell(script)).trim().to_owned()
    }

    fn fails(&self, code: i32, script: &str) -> String {
        let output = self.shell(script).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{script}: {output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Starts a command with its output in the file `log`, and waits until it prints `ready`.
    fn start(&self, command: &str, ready: &str) -> Background {
        let path = self.0.files().join("log");
        let log = File::create(&path).unwrap();
        let child = Background(self.shell(&format!("exec {command} 2>&1")).stdout(log).spawn().unwrap());
        self.0.wait_for(ready, || fs::read_to_string(&path).unwrap().contains(ready));
        child
    }
}

#[test]
fn client_says_how_to_get_a_server_and_what_needs_one() {
    let laptop = Laptop::connected();
    for command in ["daemon", "daemon install", "registry serve", "system check", "system reset -f", "system stop"] {
        let error = laptop.fails(1, &format!("orca {command}"));
        assert!(error.contains("runs on a Linux server"), "{error}");
    }

    laptop.ok("orca context use default");
    for (code, command) in [(1, "orca ps"), (1, "orca version"), (125, "orca run busybox")] {
        let error = laptop.fails(code, command);
        assert!(error.contains("orca node add"), "{error}");
        assert!(error.contains("orca context create"), "{error}");
    }
    assert!(laptop.ok("orca completion zsh").contains("orca"));
}

#[test]
fn client_builds_and_copies_files_and_images() {
    let laptop = Laptop::connected();
    laptop.0.file("app/Dockerfile", "FROM scratch AS files\nCOPY page /\nFROM busybox\nCOPY page /\n");
    laptop.0.file("app/page", "hello");

    assert_eq!(laptop.ok("orca build --target files -o out app >&2 && cat out/page"), "hello");
    laptop.ok("tar -cC app . | orca build -t app -");
    laptop.ok("orca save -o app.tar app && orca rmi app && orca load -i app.tar");
    laptop.ok("orca image copy docker-archive:app.tar oci:layout && test -f layout/index.json");
    laptop.ok("orca run -d --init --name web app sleep 1000");

    laptop.ok("ln -s /etc app/link && orca cp app web:/sent && orca cp web:/sent back");
    assert_eq!(laptop.ok("cat back/page && readlink back/link"), "hello/etc");
}

#[test]
fn client_forwards_input_terminals_and_signals() {
    let laptop = Laptop::connected();
    let script = "trap 'exit 7' USR1; echo trapped; while :; do sleep 0.1; done";
    let mut run = laptop.start(&format!("orca run --name web busybox sh -c \"{script}\""), "trapped");

    assert_eq!(laptop.ok("echo piped | orca exec -i web cat"), "piped");
    assert!(laptop.ok("script -qec 'orca exec -it web tty' /dev/null").contains("/dev/pts/"));

    kill_process(Pid::from_child(&run.0), Signal::USR1).unwrap();
    assert_eq!(run.0.wait().unwrap().code(), Some(7));
}

#[test]
fn client_runs_and_watches_a_project() {
    let laptop = Laptop::connected();
    laptop.0.file("compose.yml", PROJECT);
    laptop.0.file("token", "secret");
    laptop.0.file("src/old", "");

    let _watch = laptop.start("orca compose watch", "Watch enabled");
    laptop.0.file("src/new", "synced");
    laptop.0.wait_for("the file is synced", || laptop.ok("orca compose exec -T web cat /app/new || true") == "synced");

    // A bind mount of the client's path would show the change.
    laptop.0.file("token", "changed");
    assert_eq!(laptop.ok("orca compose exec -T web cat /run/secrets/token"), "secret");
}

#[test]
fn client_operates_a_cluster() {
    let laptop = Laptop::connected();
    laptop.0.file("stack.yml", "services: {web: {image: busybox, command: sleep 1000, init: true}}");
    laptop.ok("orca swarm init --advertise-addr 127.0.0.1");

    laptop.fails(2, "orca plan -f stack.yml --stack shop");
    laptop.ok("orca stack deploy --detach=false -c stack.yml shop");
    assert!(laptop.ok("orca why shop_web").contains("shop_web"));

    laptop.ok("orca swarm backup --quiet backup > key");
    laptop.0.ok(&["swarm", "backup", "--verify", "--key-file", "key", "backup"]);

    let _dashboard = laptop.start("orca dashboard --no-open --listen 127.0.0.1:0", "works once");
    assert!(laptop.ok("curl -fsS $(grep -o '^http://[^/#]*' log)").contains("<html"));
}

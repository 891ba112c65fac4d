//! Tests for Compose files loaded from Git repositories.

use std::process::{Child, Command, Output};

use crate::support::{Node, orca_binary};

/// A node with a Git repository served on its loopback interface.
pub struct GitServer {
    pub node: Node,
    server: Child,
}

impl Drop for GitServer {
    fn drop(&mut self) {
        let group = rustix::process::Pid::from_child(&self.server);
        let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
        let _ = self.server.wait();
    }
}

const FILE: &str = r#"
services:
  web:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    env_file: web.env
    volumes: ["./pages:/pages"]
"#;

impl GitServer {
    pub fn start() -> Self {
        let node = Node::start().with_busybox();
        let work = node.files().join("work");
        node.file("work/deploy/compose.yaml", FILE);
        node.file("work/deploy/web.env", "GREETING=one\n");
        node.file("work/deploy/pages/index.html", "hello\n");
        node.file("work/part.yaml", "services: {part: {image: busybox, command: sleep 1000, stop_signal: SIGKILL}}\n");
        std::os::unix::fs::symlink("/etc/hostname", work.join("out.yaml")).unwrap();
        git(&node, &["init", "-q", "-b", "main", "."]);
        commit(&node);
        std::fs::create_dir(node.files().join("served")).unwrap();
        git(&node, &["clone", "-q", "--bare", ".", "../served/shop.git"]);
        use std::os::unix::process::CommandExt;

        let base = format!("--base-path={}", node.files().join("served").display());
        let mut server = node.host_command("git");
        server.args(["daemon", "--reuseaddr", "--export-all", "--listen=127.0.0.1", &base]).process_group(0);
        let server = server.spawn().unwrap();
        let git_server = Self { node, server };
        let url = "git://127.0.0.1/shop.git";
        git_server.node.wait_for("git daemon responds", || {
            git_server.node.host_command("git").args(["ls-remote", "-q", url]).output().unwrap().status.success()
        });
        git_server
    }

    /// Runs `orca` in the node's network namespace, where the repository is reachable.
    pub fn orca(&self, args: &[&str]) -> Output {
        let mut command = self.node.host_command(orca_binary());
        command.env("ORCA_HOST", self.node.address()).env("XDG_CACHE_HOME", self.node.files().join("cache"));
        command.current_dir(self.node.files()).args(args).output().unwrap()
    }

    pub fn ok(&self, args: &[&str]) -> String {
        let output = self.orca(args);
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Commits the contents of `work` and pushes them to the server.
    pub fn commit_and_push(&self) {
        commit(&self.node);
        git(&self.node, &["push", "-q", "../served/shop.git", "main"]);
    }

    fn fails(&self, file: &str) -> String {
        let output = self.orca(&["compose", "-f", file, "config"]);
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{file}: {error}");
        error
    }
}

fn git(node: &Node, args: &[&str]) -> String {
    let output = Command::new("git").args(args).current_dir(node.files().join("work")).output().unwrap();
    assert!(output.status.success(), "git {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Commits all changes and returns the commit ID.
fn commit(node: &Node) -> String {
    git(node, &["add", "-A"]);
    git(node, &["-c", "user.name=t", "-c", "user.email=t@t", "commit", "-q", "-m", "change"]);
    git(node, &["rev-parse", "HEAD"])
}

#[test]
fn compose_file_loads_from_git_repository() {
    let mut git_server = GitServer::start();
    let url = "git://127.0.0.1/shop.git#main:deploy";
    let config = git_server.ok(&["compose", "-f", url, "config"]);
    assert!(config.contains("name: deploy"), "{config}");
    assert!(config.contains("GREETING: one"), "{config}");

    git_server.ok(&["compose", "-p", "shop", "-f", url, "up", "-d", "--yes"]);
    assert_eq!(git_server.node.ok(&["exec", "shop-web-1", "cat", "/pages/index.html"]), "hello\n");
    git_server.ok(&["compose", "-p", "shop", "-f", url, "down"]);

    // A branch is fetched every time. A commit is cached and works even without the server.
    let before = git(&git_server.node, &["rev-parse", "HEAD"]);
    git_server.node.file("work/deploy/web.env", "GREETING=two\n");
    git_server.commit_and_push();
    assert!(git_server.ok(&["compose", "-f", url, "config"]).contains("GREETING: two"));

    // Git URLs also work in `include` and `extends`, alongside local services.
    git_server.node.file(
        "compose.yaml",
        "name: mine\ninclude: ['git://127.0.0.1/shop.git#main:part.yaml']\nservices: {own: {image: x}}\n",
    );
    assert_eq!(git_server.ok(&["compose", "config", "--services"]), "own\npart\n");

    let extended = "services: {own: {extends: {file: 'git://127.0.0.1/shop.git#main:part.yaml', service: part}}}\n";
    git_server.node.file("extending.yaml", extended);
    assert!(git_server.ok(&["compose", "-f", "extending.yaml", "config"]).contains("image: busybox"));
    for (file, expected) in [
        ("git://127.0.0.1/shop.git#nosuch", "no such ref \"nosuch\""),
        ("git://127.0.0.1/nosuch.git", "cannot fetch git://127.0.0.1/nosuch.git"),
        ("git://127.0.0.1/shop.git", "no Compose file found"),
        ("git://127.0.0.1/shop.git#main:../deploy", "the directory \"../deploy\""),
        ("git://127.0.0.1/shop.git#main:out.yaml", "is outside the repository"),
        ("git://127.0.0.1/shop.git#--upload-pack=id", "the ref \"--upload-pack=id\""),
        ("https://127.0.0.1/compose.yaml", "only oci:// references and git repositories"),
        ("file:///etc/x.git", "only oci:// references and git repositories"),
    ] {
        let error = git_server.fails(file);
        assert!(error.contains(expected), "{file}: {error}");
    }

    let group = rustix::process::Pid::from_child(&git_server.server);
    rustix::process::kill_process_group(group, rustix::process::Signal::KILL).unwrap();
    git_server.server.wait().unwrap();
    let pinned = format!("git://127.0.0.1/shop.git#{before}:deploy");
    assert!(git_server.ok(&["compose", "-f", &pinned, "config"]).contains("GREETING: one"));
    assert!(git_server.fails(url).contains("cannot fetch"));

    let left = std::fs::read_dir(git_server.node.files().join("cache/orca/compose-git")).unwrap();
    assert_eq!(left.count(), 2, "one cache directory per commit, and no partial checkouts");
}

#[test]
fn missing_git_error_does_not_leak_credentials() {
    let node = Node::prepare(&[]);
    let output = node
        .orca_command(&["compose", "-f", "https://user:secret@host.invalid/shop.git", "config"])
        .env("PATH", node.files())
        .env("XDG_CACHE_HOME", node.files())
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("git is not installed"), "{error}");
    assert!(!error.contains("secret"), "{error}");
}

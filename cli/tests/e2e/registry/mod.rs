//! Tests for pulling and pushing images, against Debian's docker-registry and a misbehaving registry in the test host's
//! network namespace.

mod auth;
mod auto_prune;
mod compose;
mod digests;
mod faults;
pub mod images;
mod manifests;
mod proxy;
mod publish;
mod resume;
mod serve;
pub mod server;
mod transfer;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::support::Node;

/// A `docker-registry` process on the node's host. It is killed on drop.
pub struct Registry {
    process: Child,
    /// The listen address, as `host:port`.
    pub address: String,
    dir: PathBuf,
}

impl Registry {
    /// Starts a registry on `address`. `extra_config` is added to its configuration file: the text before an optional
    /// `---` goes into the `http` section, and the rest goes to the top level.
    pub fn start(node: &Node, address: &str, extra_config: &str) -> Self {
        let dir = node.files().join(format!("registry-{}", address.replace([':', '.'], "-")));
        std::fs::create_dir_all(&dir).unwrap();
        let (tls, suffix) = extra_config.split_once("---").unwrap_or(("", extra_config));
        let config = format!(
            "version: 0.1\nlog:\n  level: error\nstorage:\n  filesystem:\n    rootdirectory: {}\n  delete:\n    enabled: true\nhttp:\n  addr: {address}\n{tls}\n{suffix}",
            dir.join("data").display()
        );
        let file = dir.join("config.yml");
        std::fs::write(&file, config).unwrap();

        let log = std::fs::File::create(dir.join("log")).unwrap();
        let process = node
            .host_command("docker-registry")
            .arg("serve")
            .arg(&file)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();

        let registry = Self { process, address: address.to_owned(), dir };
        // Any response counts, including the rejection of a request without TLS.
        let curl = ["-s", "--max-time", "5", "-o", "/dev/null", &format!("http://{address}/")];
        let ready = || node.host_command("curl").args(curl).status().unwrap().success();
        node.wait_for("the registry responds", ready);
        registry
    }

    /// Returns the full reference for `suffix` in this registry.
    pub fn name(&self, suffix: &str) -> String {
        format!("{}/{suffix}", self.address)
    }

    /// Returns the registry's log, for assertion messages.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns an `orca` command that uses `config` as its Docker configuration directory.
pub fn orca_with_config(node: &Node, config: &Path, args: &[&str]) -> Command {
    let mut command = node.orca_command(args);
    // The test's credential helpers take precedence in `PATH`.
    let path = format!("{}:{}", node.files().join("bin").display(), std::env::var("PATH").unwrap_or_default());
    command.env("DOCKER_CONFIG", config).env("PATH", path);
    command
}

//! A single-node test fixture with its own directory, network namespace and daemon. Dropping the fixture removes all
//! three.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use tempfile::TempDir;
use testkit::{HostDir, TIMEOUT, Wait, busybox, netns_command, stdout_of};

use crate::rootless::{self, Account};

/// Returns the absolute path of the binary under test: `ORCA_TEST_BINARY`, or the one that Cargo built for the tests.
pub fn orca_binary() -> &'static str {
    static CONFIGURED: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("ORCA_TEST_BINARY").ok());
    CONFIGURED.as_deref().unwrap_or(env!("CARGO_BIN_EXE_orca"))
}

/// A test node. Dropping it resets the node and removes its files.
pub struct Node {
    /// The user who runs the daemon and the CLI, unless that is root.
    account: Option<Account>,
    dir: TempDir,
    host_dir: HostDir,
    daemon: Option<Child>,
    args: Vec<String>,
    env_vars: Vec<(String, String)>,
    has_disk: bool,
}

static NEXT_ID: AtomicU32 = AtomicU32::new(0);

impl Node {
    /// Creates a network namespace that simulates a host, and starts a daemon in it.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Like [`start`](Self::start), with extra daemon arguments.
    pub fn start_with(args: &[&str]) -> Self {
        let mut node = Self::prepare(args);
        node.start_daemon();
        node
    }

    /// Like [`start`](Self::start), with the `orca/demo` image available. The import needs much CPU time, so list the
    /// test with the other users of that image in `.config/nextest.toml`.
    pub fn start_with_demo() -> Self {
        let mut node = Self::prepare(&[]);
        node.add_env("ORCA_NO_DEMO_IMAGE", "false");
        node.start_daemon();
        node
    }

    /// Creates the node's directory and network namespace without starting a daemon.
    pub fn prepare(args: &[&str]) -> Self {
        let prefix = format!("orca-t{}-{}-", std::process::id(), NEXT_ID.fetch_add(1, Ordering::Relaxed));
        let dir = tempfile::Builder::new().prefix(&prefix).tempdir().unwrap();
        let node = Self {
            account: None,
            host_dir: HostDir(dir.path().into()),
            dir,
            daemon: None,
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
            env_vars: Vec::new(),
            has_disk: false,
        };

        net::netlink::netns::create(&node.netns_path()).unwrap();
        node.in_host(&["ip", "link", "set", "lo", "up"]);
        node
    }

    /// Makes the node rootless. Call this before the daemon starts.
    pub fn set_account(&mut self, account: Account) {
        self.account = Some(account);
    }

    /// Returns the user of a rootless node.
    pub fn account(&self) -> &Account {
        self.account.as_ref().unwrap()
    }

    /// Returns a command that runs `program` on the host, as the user who runs the daemon.
    pub fn user_command(&self, program: &str) -> Command {
        self.account.as_ref().map_or_else(|| self.host_command(program), |account| account.command(program))
    }

    fn binary(&self) -> String {
        self.account.as_ref().map_or_else(|| orca_binary().to_owned(), Account::binary)
    }

    /// Adds daemon arguments. Call this before the daemon starts.
    pub fn add_args(&mut self, args: &[&str]) {
        self.args.extend(args.iter().map(|arg| (*arg).to_owned()));
    }

    /// Adds a variable to the daemon's environment. Call this before the daemon starts.
    pub fn add_env(&mut self, name: &str, value: &str) {
        self.env_vars.push((name.to_owned(), value.to_owned()));
    }

    /// Returns the path of the host's network namespace file.
    pub fn netns_path(&self) -> PathBuf {
        self.dir.path().join("host")
    }

    /// Returns the directory for the test's files, creating it if needed.
    pub fn files(&self) -> PathBuf {
        self.host_dir.files()
    }

    /// Writes a file under [`files`](Self::files) and returns its path.
    pub fn file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.files().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        if self.account.is_some() {
            for created in path.ancestors().take_while(|it| it.starts_with(self.dir())) {
                std::os::unix::fs::chown(created, Some(rootless::UID), Some(rootless::GID)).unwrap();
            }
        }
        path
    }

    /// Returns the daemon's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.host_dir.data_dir()
    }

    /// Mounts a tmpfs of `size` as the data directory. Call this before the daemon starts.
    pub fn mount_disk(&mut self, size: &str) {
        self.mount_disk_with("tmpfs", &format!("size={size}"));
    }

    /// Like [`mount_disk`](Self::mount_disk), with any in-memory file system type and mount options.
    pub fn mount_disk_with(&mut self, kind: &str, options: &str) {
        std::fs::create_dir_all(self.data_dir()).unwrap();
        let disk = self.data_dir().display().to_string();
        let status = Command::new("mount").args(["-t", kind, "-o", options, "orca-test", &disk]).status().unwrap();
        assert!(status.success());
        self.has_disk = true;
    }

    /// Like [`mount_disk`](Self::mount_disk), with ext4. It keeps a fifth of its blocks for root.
    pub fn mount_ext4_disk(&mut self, size: &str) {
        std::fs::create_dir_all(self.data_dir()).unwrap();
        let script = r#"mkfs.ext4 -q -m 20 "$0" "$1" >/dev/null && mount -o loop "$0" "$2""#;

        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(self.dir().join("disk")).arg(size).arg(self.data_dir());
        assert!(command.status().unwrap().success());
        self.has_disk = true;
    }

    /// Returns the directory that contains all of the node's files.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the short identifier, derived from the node ID, that appears in the names of the node's cgroups and
    /// network interfaces.
    pub fn key(&self) -> String {
        let text = std::fs::read_to_string(self.data_dir().join("node.json")).unwrap();
        let document: serde_json::Value = serde_json::from_str(&text).unwrap();
        let id = document["id"].as_str().unwrap().parse().unwrap();
        net::plan::NodeKey::from_node_id(id).as_str().to_owned()
    }

    pub fn daemon_pid(&self) -> i32 {
        self.daemon.as_ref().unwrap().id().try_into().unwrap()
    }

    /// Runs `orca system reset` and waits for the daemon to exit.
    pub fn reset(&mut self) {
        self.ok(&["system", "reset", "--force"]);
        self.wait_for_exit();
    }

    /// Waits for the daemon to exit, and asserts that it succeeds.
    pub fn wait_for_exit(&mut self) {
        let status = self.daemon.take().unwrap().wait().unwrap();
        assert!(status.success(), "{}", self.daemon_log());
    }

    /// Returns the directory of the daemon's sockets and namespace files.
    pub fn run_dir(&self) -> PathBuf {
        self.host_dir.run_dir()
    }

    /// Starts the daemon and waits until it responds.
    pub fn start_daemon(&mut self) {
        self.start_daemon_from(&self.binary());
    }

    /// Like [`start_daemon`](Self::start_daemon), with another binary.
    pub fn start_daemon_from(&mut self, program: &str) {
        let mut daemon = self.host_dir.daemon_command(self.user_command(program), &self.args);
        // Skip the demo image, which takes seconds to create from a test build of the binary.
        daemon.env("ORCA_NO_DEMO_IMAGE", "true").envs(self.env_vars.iter().map(|(name, value)| (name, value)));

        self.daemon = Some(daemon.spawn().unwrap());
        self.wait_for("the daemon responds", || self.orca(&["ps"]).status.success());
    }

    /// Kills the daemon with SIGKILL to simulate a crash.
    pub fn kill_daemon(&mut self) {
        let mut daemon = self.daemon.take().unwrap();
        daemon.kill().unwrap();
        daemon.wait().unwrap();
    }

    /// Returns the PIDs of the node's HTTP proxies, including those that are draining.
    pub fn proxy_pids(&self) -> Vec<i32> {
        let command = format!("orca proxy {}/", self.run_dir().display());
        crate::leak_check::processes(&command).into_iter().map(|(pid, _)| pid).collect()
    }

    /// Returns the last 60 lines of the daemon's log, for assertion messages.
    pub fn daemon_log(&self) -> String {
        self.host_dir.log_tail(60)
    }

    /// Returns a command that runs `program` in the host's network namespace.
    pub fn host_command(&self, program: &str) -> Command {
        netns_command(&self.netns_path(), program)
    }

    /// Runs a program in the host's network namespace, asserts that it succeeds, and returns its stdout.
    pub fn in_host(&self, args: &[&str]) -> String {
        stdout_of(self.host_command(args[0]).args(&args[1..]))
    }

    /// Returns the address of the daemon's socket.
    pub fn address(&self) -> String {
        self.host_dir.socket()
    }

    /// Returns an `orca` command for this node's daemon, for the caller to spawn.
    pub fn orca_command(&self, args: &[&str]) -> Command {
        let mut command = self.host_dir.cli_command(Path::new(&self.binary()), args);
        if let Some(account) = &self.account {
            account.apply(&mut command);
        }
        command
    }

    /// Runs `orca` and returns its output, whatever the exit code.
    pub fn orca(&self, args: &[&str]) -> Output {
        self.orca_command(args).output().unwrap()
    }

    /// Runs `orca`, asserts that it succeeds, and returns its stdout.
    pub fn ok(&self, args: &[&str]) -> String {
        let output = self.orca(args);
        assert!(
            output.status.success(),
            "orca {args:?} failed with {}\n{}{}\n--- daemon\n{}",
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr),
            self.daemon_log()
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs `orca`, asserts that it exits with `code`, and returns its stderr.
    pub fn fails(&self, code: i32, args: &[&str]) -> String {
        let output = self.orca(args);
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "orca {args:?}\n{error}\n--- daemon\n{}", self.daemon_log());
        error
    }

    /// Fetches `url` from the host's network namespace. Returns `None` if the request fails.
    pub fn get(&self, url: &str) -> Option<String> {
        let output =
            self.host_command("curl").args(["-fsS", "--max-time", "5", url]).stdin(Stdio::null()).output().unwrap();
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Polls until `done` returns `true`. Panics with the description `what` after [`TIMEOUT`].
    pub fn wait_for(&self, what: &str, done: impl FnMut() -> bool) {
        let is_done = Wait::BACKING_OFF.poll(done);
        assert!(is_done, "timed out after {TIMEOUT:?} waiting until: {what}\n--- daemon\n{}", self.daemon_log());
    }

    /// Waits until `container` has a TCP or UDP socket on `port`. Sends nothing, so that a test can still require the
    /// first request to succeed.
    pub fn wait_for_listener(&self, container: &str, port: u16) {
        let pid = self.ok(&["inspect", "-f", "{{.State.Pid}}", container]);
        let suffix = format!(":{port:04X}");
        let has_port = |table: &str| {
            let sockets = std::fs::read_to_string(format!("/proc/{}/net/{table}", pid.trim())).unwrap_or_default();
            sockets.lines().filter_map(|line| line.split_whitespace().nth(1)).any(|local| local.ends_with(&suffix))
        };

        self.wait_for(&format!("{container} listens on port {port}"), || {
            ["tcp", "tcp6", "udp", "udp6"].into_iter().any(has_port)
        });
    }

    /// Imports the busybox image.
    pub fn with_busybox(self) -> Self {
        let tar = busybox(&self.files());
        self.ok(&["import", tar.to_str().unwrap(), "busybox", "-c", "CMD [\"sh\"]"]);
        self
    }

    /// Kills the shims and containers that remain if the daemon was dead or its reset failed.
    fn kill_containers(&self) {
        let bundles = std::fs::read_dir(self.data_dir().join("containers")).into_iter().flatten().flatten();
        for bundle in bundles.map(|entry| entry.path()) {
            let shims = crate::leak_check::processes(&format!("--bundle {}", bundle.display()));
            if shims.is_empty() {
                continue;
            }

            for pid in shims.into_iter().filter_map(|(pid, _)| rustix::process::Pid::from_raw(pid)) {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }

            // The cleanup fails until the dying shim has released its lock.
            let mut cleanup = Command::new(orca_binary());
            cleanup.args(["shim", "--cleanup", "--bundle"]).arg(&bundle);
            Wait::every_millis(50).for_secs(10).poll(|| cleanup.output().is_ok_and(|output| output.status.success()));
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- daemon\n{}", self.daemon_log());
        }

        if self.daemon.is_some() {
            let reset = self.orca(&["system", "reset", "--force"]);
            if !reset.status.success() {
                eprintln!("{}", String::from_utf8_lossy(&reset.stderr));
            }
        }

        if let Some(mut daemon) = self.daemon.take() {
            Wait::every_millis(20).for_secs(10).poll(|| !matches!(daemon.try_wait(), Ok(None)));
            let _ = daemon.kill();
            let _ = daemon.wait();
        }

        self.kill_containers();
        for pid in self.proxy_pids().into_iter().filter_map(rustix::process::Pid::from_raw) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }

        // netd outlives a daemon that was not reset. A new thread is needed because the test may have its own runtime.
        let run_dir = self.run_dir();
        let stop_netd = async move { net::netd::Client::connect(&run_dir).await?.shutdown().await };
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _ = std::thread::spawn(move || runtime().block_on(stop_netd).is_ok()).join();
        if self.has_disk {
            let _ = Command::new("umount").arg("-l").arg(self.data_dir()).status();
        }

        let _ = net::netlink::netns::remove(&self.netns_path());
        // If the test left the daemon dead, its mounts are still there.
        let table = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let below = format!("{}/", self.dir.path().display());
        for point in table.lines().filter_map(|line| line.split(' ').nth(4)).filter(|point| point.starts_with(&below)) {
            let _ = Command::new("umount").args(["-l", point]).output();
        }
    }
}

/// Returns the archive of the root file system `name` of `tools/scripts/rootfs`, which is cached across runs.
pub fn cached_rootfs(name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let archive = dir.join(format!("{name}.tar"));

    // Concurrent tests wait for one build.
    let lock = std::fs::File::create(archive.with_extension("lock")).unwrap();
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockExclusive).unwrap();

    if !archive.exists() {
        let work = tempfile::tempdir_in(dir).unwrap();
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/scripts/rootfs");
        assert!(Command::new(script).arg(work.path()).arg(name).status().unwrap().success());
        sys::fs::rename(work.path().join(format!("{name}.tar")), &archive).unwrap();
    }
    archive
}

//! A simulated host: a set of namespaces, a daemon running in them, and a veth link to the switch.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};

use super::Switch;
use super::namespaces::Namespaces;
use crate::host_dir::HostDir;
use crate::wait::Wait;

/// A simulated host that runs an Orca daemon.
pub struct Host {
    dir: HostDir,
    /// The `orca` binary for CLI commands, and for the daemon from its next start.
    pub program: PathBuf,
    number: usize,
    has_demo_image: bool,
    /// Extra daemon arguments, used from the next start.
    pub args: Vec<String>,
    namespaces: Option<Namespaces>,
    daemon: Option<Child>,
}

/// The name of the file in the data directory that is used to fill the disk.
const BALLAST: &str = "ballast";

impl Host {
    pub(super) fn new(dir: &Path, program: &Path, number: usize, has_demo_image: bool) -> Self {
        std::fs::create_dir_all(dir).unwrap();
        Self {
            dir: HostDir(dir.into()),
            program: program.into(),
            number,
            has_demo_image,
            args: Vec::new(),
            namespaces: None,
            daemon: None,
        }
    }

    /// Returns the host's IP address on the switch.
    pub fn address(&self) -> String {
        Switch::host_address(self.number)
    }

    /// Returns the hostname.
    pub fn name(&self) -> String {
        format!("host{}", self.number)
    }

    /// Returns the path of the host's network namespace.
    pub fn network(&self) -> PathBuf {
        format!("/proc/{}/ns/net", self.namespaces.as_ref().map_or(0, |namespaces| namespaces.init)).into()
    }

    /// Returns whether the host is powered on.
    pub fn has_power(&self) -> bool {
        self.namespaces.is_some()
    }

    pub(super) fn power_on(&mut self, switch: &Switch) {
        let namespaces = Namespaces::new(&self.name(), Some(&switch.namespaces));
        switch.connect(self.number, namespaces.init);

        // The run directory does not survive a reboot.
        let _ = std::fs::remove_dir_all(self.dir.run_dir());
        self.namespaces = Some(namespaces);
    }

    pub(super) fn power_off(&mut self) {
        self.namespaces = None;
        if let Some(mut daemon) = self.daemon.take() {
            let _ = daemon.wait();
        }
    }

    /// Returns the daemon's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.data_dir()
    }

    /// Returns the daemon's log, across all restarts.
    pub fn daemon_log(&self) -> String {
        self.dir.log()
    }

    /// Prints the last 40 lines of the daemon's log.
    pub fn print_log_tail(&self) {
        eprintln!("--- {}\n{}", self.name(), self.dir.log_tail(40));
    }

    pub(super) fn start_daemon(&mut self) {
        let mut daemon = self.dir.daemon_command(self.command(&self.program.display().to_string()), &self.args);
        daemon.env("ORCA_NO_DEMO_IMAGE", (!self.has_demo_image).to_string()).process_group(0);
        self.daemon = Some(daemon.spawn().unwrap());

        if !Wait::BACKING_OFF.poll(|| self.orca(&["ps"]).status.success()) {
            self.print_log_tail();
            panic!("timed out waiting for the daemon on {} to respond", self.name());
        }
    }

    pub(super) fn kill_daemon(&mut self) {
        self.signal_daemon("-KILL");
    }

    pub(super) fn stop_daemon(&mut self) {
        self.signal_daemon("-TERM");
    }

    fn signal_daemon(&mut self, signal: &str) {
        self.send_signal(signal);
        let _ = self.daemon.take().unwrap().wait();
    }

    /// Sends `signal` to the host's daemon.
    pub(super) fn send_signal(&self, signal: &str) {
        // The spawned process is nsenter, and the daemon is its child.
        let parent = self.daemon.as_ref().unwrap().id();
        let children = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap();
        for pid in children.split_whitespace() {
            let _ = Command::new("kill").args([signal, pid]).status();
        }
    }

    /// Mounts a tmpfs of `size` (in mount(8) syntax) on the data directory. Its contents survive a power loss.
    pub(super) fn mount_disk(&self, switch: &Switch, size: &str) {
        let dir = self.data_dir();
        std::fs::create_dir_all(&dir).unwrap();
        let mount = ["mount", "-t", "tmpfs", "-o", &format!("size={size}"), "disk", dir.to_str().unwrap()];
        let done = switch.command("env").args(mount).status().unwrap();
        assert!(done.success(), "{mount:?}");
    }

    /// Fills the host's data disk completely.
    pub fn fill_disk(&self) {
        let ballast = self.data_dir().join(BALLAST);
        let script =
            "for size in 1M 4k 1; do cat /dev/zero | dd bs=$size oflag=append conv=notrunc of=\"$0\"; done; true";
        let output = self.namespaces.as_ref().unwrap().command("sh").args(["-c", script]).arg(&ballast).output();
        output.unwrap();
    }

    /// Frees the space taken by [`fill_disk`](Self::fill_disk).
    pub fn free_disk(&self) {
        self.run(&["rm", "-f", self.data_dir().join(BALLAST).to_str().unwrap()]);
    }

    /// Runs a command on the host and returns its standard output. Panics if it fails.
    pub fn run(&self, args: &[&str]) -> String {
        self.namespaces.as_ref().unwrap().run(args)
    }

    /// Runs `work` on a thread of this process that has joined the host's network namespace.
    pub fn in_netns<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let path = format!("/proc/{}/ns/net", self.namespaces.as_ref().unwrap().init);
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                let network = File::open(path).unwrap();
                // SAFETY: setns(2) changes only this thread's network namespace, and the descriptor is open.
                let entered = unsafe { libc::setns(std::os::fd::AsRawFd::as_raw_fd(&network), libc::CLONE_NEWNET) };
                assert_eq!(entered, 0, "{}", std::io::Error::last_os_error());
                work()
            });
            thread.join().unwrap()
        })
    }

    /// Returns whether the host's daemon has been started. It may be suspended.
    pub fn has_daemon(&self) -> bool {
        self.daemon.is_some()
    }

    /// Returns the path of the host's `orca` binary.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Returns a command that runs on the host, which must be powered on.
    pub fn command(&self, program: &str) -> Command {
        self.namespaces.as_ref().unwrap().command(program)
    }

    /// Returns the URL of the daemon's API socket.
    pub fn socket(&self) -> String {
        self.dir.socket()
    }

    /// Runs `orca` against the host's daemon.
    pub fn orca(&self, args: &[&str]) -> Output {
        self.orca_command(args).output().unwrap()
    }

    /// Returns an `orca` command for the host's daemon, without starting it.
    pub fn orca_command(&self, args: &[&str]) -> Command {
        self.dir.cli_command(&self.program, args)
    }

    /// Runs `orca` with `input` on its standard input.
    pub fn orca_with(&self, args: &[&str], input: &str) -> Output {
        let file = self.dir.0.join("input");
        std::fs::write(&file, input).unwrap();
        self.orca_command(args).stdin(File::open(file).unwrap()).output().unwrap()
    }

    /// Runs `orca` and returns its standard output. Panics if it fails.
    pub fn ok(&self, args: &[&str]) -> String {
        let output = self.orca(args);
        if !output.status.success() {
            self.print_log_tail();
            panic!("orca {args:?} on {}: {}", self.name(), String::from_utf8_lossy(&output.stderr));
        }
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs `orca` and returns its standard error. Panics if it succeeds.
    pub fn fails(&self, args: &[&str]) -> String {
        let output = self.orca(args);
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success(), "orca {args:?} on {} did not fail", self.name());
        error
    }

    pub(super) fn reset(&mut self) {
        if self.daemon.is_none() && self.namespaces.is_some() {
            self.start_daemon();
        }

        let output = self.orca(&["system", "reset", "--force"]);
        if !output.status.success() {
            eprintln!("{}: {}", self.name(), String::from_utf8_lossy(&output.stderr));
        }

        if let Some(mut daemon) = self.daemon.take() {
            Wait::every_millis(20).for_secs(15).poll(|| !matches!(daemon.try_wait(), Ok(None)));
        }
        self.namespaces = None;
    }
}

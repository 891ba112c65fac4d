//! A harness for real clusters on one machine. Each daemon runs on a simulated host with separate network, mount, PID
//! and UTS namespaces, and all hosts share one bridge. A host can lose power, its daemon or its network link, and then
//! recover.

mod host;
mod links;
mod namespaces;
mod switch;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub use host::Host;
pub use switch::Switch;

use crate::wait::{TIMEOUT, Wait};

/// A set of simulated hosts connected to one virtual switch. Dropping it removes them all.
pub struct Cluster {
    dir: tempfile::TempDir,
    program: PathBuf,
    switch: Switch,
    disk: Option<String>,
    /// Whether the hosts that are added from now on create the demo image, which takes seconds per host.
    pub has_demo_image: bool,
    /// The hosts. Host number N is at index N - 1.
    pub hosts: Vec<Host>,
}

impl Cluster {
    /// Starts `hosts` hosts, each running a standalone daemon from the binary `program`.
    pub fn start(program: &Path, hosts: usize) -> Self {
        Self::with_disks(program, hosts, None)
    }

    /// Starts hosts like [`start`](Self::start). If `disk` is given, each host's data directory is a tmpfs of that
    /// size, in mount(8) syntax.
    pub fn with_disks(program: &Path, hosts: usize, disk: Option<&str>) -> Self {
        let mut cluster = Self::empty(program, disk);
        (0..hosts).for_each(|_| cluster.add(&[]));
        cluster
    }

    /// Creates a switch with no hosts.
    pub fn empty(program: &Path, disk: Option<&str>) -> Self {
        let dir = tempfile::Builder::new().prefix(&format!("orca-c{}-", std::process::id())).tempdir().unwrap();
        let switch = Switch::start();
        let disk = disk.map(str::to_owned);
        Self { dir, program: program.into(), switch, disk, has_demo_image: false, hosts: Vec::new() }
    }

    /// Returns whether each host has a size-limited data disk.
    pub fn has_disks(&self) -> bool {
        self.disk.is_some()
    }

    /// Adds a host and starts its daemon with the extra arguments `args`.
    pub fn add(&mut self, args: &[&str]) {
        let number = self.hosts.len() + 1;
        let mut host = Host::new(&self.dir.path().join(number.to_string()), &self.program, number, self.has_demo_image);
        if let Some(size) = &self.disk {
            host.mount_disk(&self.switch, size);
        }
        host.args = args.iter().map(|arg| (*arg).to_owned()).collect();
        host.power_on(&self.switch);
        host.start_daemon();
        self.hosts.push(host);
    }

    /// Returns the host with the 1-based `number`.
    pub fn host(&self, number: usize) -> &Host {
        &self.hosts[number - 1]
    }

    /// Simulates a power loss by killing all processes of a host.
    pub fn cut_power(&mut self, number: usize) {
        self.hosts[number - 1].power_off();
    }

    /// Powers a host on again and starts its daemon.
    pub fn boot(&mut self, number: usize) {
        self.hosts[number - 1].power_on(&self.switch);
        self.hosts[number - 1].start_daemon();
    }

    /// Kills a host's daemon with SIGKILL. Its containers keep running.
    pub fn kill_daemon(&mut self, number: usize) {
        self.hosts[number - 1].kill_daemon();
    }

    /// Stops a host's daemon gracefully with SIGTERM, as a service manager would.
    pub fn stop_daemon(&mut self, number: usize) {
        self.hosts[number - 1].stop_daemon();
    }

    /// Starts a host's daemon again.
    pub fn start_daemon(&mut self, number: usize) {
        self.hosts[number - 1].start_daemon();
    }

    /// Suspends a host's daemon with SIGSTOP. Its containers keep running.
    pub fn suspend_daemon(&self, number: usize) {
        self.hosts[number - 1].send_signal("-STOP");
    }

    /// Resumes a suspended daemon with SIGCONT.
    pub fn resume_daemon(&self, number: usize) {
        self.hosts[number - 1].send_signal("-CONT");
    }

    /// Initializes a swarm on host 1 and joins the following hosts, first as managers and then as workers. `managers`
    /// includes host 1.
    pub fn form(&mut self, managers: usize, workers: usize) {
        let first = self.host(1).address();
        self.host(1).ok(&["swarm", "init", "--advertise-addr", &first]);
        for (number, role) in
            (2..=managers).map(|n| (n, "manager")).chain((1..=workers).map(|n| (managers + n, "worker")))
        {
            let token = self.host(1).ok(&["swarm", "join-token", "-q", role]);
            self.host(number).ok(&["swarm", "join", "--token", token.trim(), &first]);
        }
    }

    /// Polls until `done` returns true and returns the elapsed time. Panics on timeout.
    pub fn wait_for(&self, what: &str, done: impl FnMut() -> bool) -> Duration {
        let start = Instant::now();
        if !Wait::BACKING_OFF.poll(done) {
            self.hosts.iter().for_each(Host::print_log_tail);
            panic!("timed out after {TIMEOUT:?} waiting until {what}");
        }
        start.elapsed()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.hosts.iter().for_each(Host::print_log_tail);
        }

        // Boot powered-off hosts first, because they leave state in this machine's kernel that only their daemon can
        // remove.
        self.heal();
        for host in &mut self.hosts {
            if host.has_power() {
                host.free_disk();
            } else {
                host.power_on(&self.switch);
            }
            host.reset();
        }
    }
}

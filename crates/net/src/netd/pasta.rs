//! Runs pasta, which connects a private node namespace to the host's network.
//!
//! pasta holds the state of every outgoing connection, so it outlives netd. The next netd finds it through a file.

use std::collections::VecDeque;
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use rustix::fs::{CWD, Mode, OFlags, mkdir, open};
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, mount, mount_change, move_mount, open_tree,
};
use serde::{Deserialize, Serialize};
use sys::fs::{Durability, write_atomic};

use crate::Error;
use crate::netlink::{self, netns};
use crate::plan::Family;
use crate::plan::uplink::{DEVICE, ROUTER_MAC, address, router};

/// The name of the file with the [`Process`], in the run directory.
const FILE: &str = "pasta.json";
/// Where pasta sees the namespace. Both old and new AppArmor profiles let it read `/run/user/*/netns`.
const VISIBLE_NETNS: &str = "/run/user/0/netns/orca";
/// How long pasta may take to create its device. This is shorter than the agent's timeout for a request.
const START_TIMEOUT: Duration = Duration::from_secs(12);
const START_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How many of pasta's last messages an error includes.
const LAST_LINES: usize = 3;

/// Identifies a pasta process, even after its PID has been reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Process {
    pid: u32,
    start_ticks: u64,
    has_ipv6: bool,
}

impl Process {
    fn is_running(self) -> bool {
        start_ticks(self.pid) == Some(self.start_ticks)
    }

    fn kill(self) {
        if let Some(process) = sys::process::Process::find((self.pid.cast_signed(), self.start_ticks)) {
            process.kill();
        }
    }
}

/// Returns when a process started, or `None` if it has exited.
fn start_ticks(pid: u32) -> Option<u64> {
    sys::process::Process::read(pid.cast_signed()).map(|process| process.started)
}

/// The supervisor of a node's pasta. Its methods block, and must be called in the host's namespace.
#[derive(Debug)]
pub(super) struct Pasta {
    netns: PathBuf,
    file: PathBuf,
    /// The process whose device this netd has configured.
    configured: Option<Process>,
}

impl Pasta {
    pub(super) fn new(run_dir: &Path, netns: &Path) -> Self {
        Self { netns: netns.into(), file: run_dir.join(FILE), configured: None }
    }

    /// Adopts or starts pasta if necessary, and returns its PID.
    pub(super) fn ensure_running(&mut self) -> Result<u32, Error> {
        // pasta cannot turn IPv6 on later, as a laptop that started offline needs.
        let lacks_ipv6 = |it: &Process| !it.has_ipv6 && matches!(netlink::uplink::ipv6_interface(), Ok(Some(_)));
        let is_usable = |it: &Process| it.is_running() && !lacks_ipv6(it);
        if let Some(process) = self.configured.filter(is_usable) {
            return Ok(process.pid);
        }

        let process = match self.recorded().filter(is_usable) {
            Some(process) if self.has_device()? => process,
            _ => self.start()?,
        };
        netns::within(&self.netns, || netlink::uplink::configure(process.has_ipv6))?;
        self.configured = Some(process);
        Ok(process.pid)
    }

    /// Kills pasta if it is running.
    pub(super) fn stop(&self) {
        if let Some(process) = self.recorded().or(self.configured) {
            process.kill();
        }
        let _ = fs::remove_file(&self.file);
    }

    fn recorded(&self) -> Option<Process> {
        serde_json::from_slice(&fs::read(&self.file).ok()?).ok()
    }

    fn record(&self, process: Process) -> io::Result<()> {
        write_atomic(&self.file, &serde_json::to_vec(&process)?, 0o600, Durability::Unsynced)
    }

    fn has_device(&self) -> Result<bool, Error> {
        netns::within(&self.netns, || netlink::has_device(DEVICE))
    }

    fn start(&self) -> Result<Process, Error> {
        self.stop();
        // The device may belong to a pasta that is still exiting, or that was never recorded.
        netns::within(&self.netns, || netlink::remove_device(DEVICE))?;
        if let Some(missing) = missing_for_pasta().into_iter().next() {
            return Err(Error::PastaRequirement { reason: missing.reason, remedy: missing.remedy });
        }

        let interface = netlink::uplink::ipv6_interface()?;
        let mut command = command(interface.as_deref());
        let spawned = expose_netns(&mut command, &self.netns).and_then(|()| command.spawn());
        let child = spawned.map_err(|error| failed(error.to_string()))?;

        let pid = child.id();
        let process = Process { pid, start_ticks: start_ticks(pid).unwrap_or_default(), has_ipv6: interface.is_some() };
        if let Err(error) = self.record(process) {
            tracing::warn!(%error, "failed to record the PID of pasta; the next netd will replace it");
        }

        let exit = std::thread::Builder::new().name("pasta".into()).spawn(move || wait_for_exit(child));
        let started = exit.map_err(|error| failed(error.to_string())).and_then(|exit| self.wait_for_device(exit));
        started.inspect_err(|_| process.kill())?;
        Ok(process)
    }

    fn wait_for_device(&self, exit: JoinHandle<String>) -> Result<(), Error> {
        let started = Instant::now();
        while !self.has_device()? {
            if exit.is_finished() {
                return Err(failed(exit.join().unwrap_or_default()));
            }
            if started.elapsed() > START_TIMEOUT {
                return Err(failed(format!("it did not start within {START_TIMEOUT:?}")));
            }
            std::thread::sleep(START_POLL_INTERVAL);
        }
        Ok(())
    }
}

fn failed(reason: String) -> Error {
    Error::Pasta { reason, netns: VISIBLE_NETNS.into() }
}

/// Something that pasta needs and the host lacks.
#[derive(Debug)]
pub struct MissingRequirement {
    pub reason: String,
    pub remedy: &'static str,
}

/// Returns what prevents this process from running pasta.
pub fn missing_for_pasta() -> Vec<MissingRequirement> {
    let mut missing = Vec::new();
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    if which::which_in("pasta", Some(path), ".").is_err() {
        let remedy = "run `sudo apt-get install passt` or `sudo dnf install passt`";
        missing.push(MissingRequirement { reason: "pasta is not in the PATH".into(), remedy });
    }

    if let Err(error) = File::options().read(true).write(true).open("/dev/net/tun") {
        let remedy = "run `sudo modprobe tun; sudo chmod 666 /dev/net/tun`, or pass the device to Orca's container";
        missing.push(MissingRequirement { reason: format!("cannot open /dev/net/tun: {error}"), remedy });
    }
    missing
}

/// Returns whether pasta is as old as Debian 12's, whose resets lack the ACK flag that a connecting client requires.
pub fn is_pasta_outdated() -> bool {
    // Debian 12's build reports "unknown version", but later releases have another license.
    let output = Command::new("pasta").arg("--version").output();
    output.is_ok_and(|it| String::from_utf8_lossy(&it.stdout).contains("Affero"))
}

/// Gives `command` its own mount namespace, with `netns` at [`VISIBLE_NETNS`]. The host's `/run/user/UID` may be
/// missing, and is deleted at logout.
fn expose_netns(command: &mut Command, netns: &Path) -> io::Result<()> {
    let source = CString::new(netns.as_os_str().as_encoded_bytes())?;
    let target = CString::new(VISIBLE_NETNS)?;
    let dirs = [c"/run", c"/run/user", c"/run/user/0", c"/run/user/0/netns"];
    let covered = usize::from(Path::new("/run/user").is_dir());

    let expose = move || -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount_change(c"/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
        // The tmpfs may hide the source.
        let tree =
            open_tree(CWD, source.as_c_str(), OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)?;

        mount(c"tmpfs", dirs[covered], c"tmpfs", MountFlags::empty(), c"mode=755")?;
        dirs[covered + 1..].iter().try_for_each(|dir| mkdir(*dir, Mode::from_raw_mode(0o755)))?;
        open(target.as_c_str(), OFlags::CREATE | OFlags::CLOEXEC, Mode::RUSR)?;
        Ok(move_mount(&tree, c"", CWD, target.as_c_str(), MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?)
    };
    // SAFETY: the closure only makes system calls, and neither allocates nor locks.
    unsafe { command.pre_exec(expose) };
    Ok(())
}

/// Builds the command line, with only options that version 2023-03 knows.
///
/// With all addresses given, pasta needs no default route, and its sockets follow the host's routes as they change. It
/// only reads the interface, where old versions want to find a link-local address before they enable IPv6.
fn command(ipv6_interface: Option<&str>) -> Command {
    let mut command = Command::new("pasta");
    command.args(["--foreground", "--quiet", "--no-netns-quit", "--no-dhcp", "--no-dhcpv6", "--no-ra"]);
    command.args(["--netns", VISIBLE_NETNS, "--ns-ifname", DEVICE]);
    command.arg("--mac-addr").arg(ROUTER_MAC.map(|byte| format!("{byte:02x}")).join(":"));
    command.args(["--interface", ipv6_interface.unwrap_or("lo")]);

    // By default, pasta forwards all ports in both directions, and maps the gateway to the host's loopback.
    command.args(["--tcp-ports=none", "--udp-ports=none", "--tcp-ns=none", "--udp-ns=none", "--no-map-gw"]);

    let addresses = |family| [format!("--address={}", address(family)), format!("--gateway={}", router(family))];
    command.args(addresses(Family::V4));
    if ipv6_interface.is_some() {
        command.args(addresses(Family::V6));
    } else {
        command.arg("--ipv4-only");
    }

    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Reaps pasta, and returns its last messages and its exit status.
fn wait_for_exit(mut child: Child) -> String {
    let lines = child.stderr.take().into_iter().flat_map(|output| BufReader::new(output).lines().map_while(Result::ok));
    let mut last = VecDeque::new();
    for line in lines.filter(|line| !line.ends_with("to syslog")) {
        if last.len() == LAST_LINES {
            last.pop_front();
        }
        last.push_back(line);
    }

    last.extend(child.wait().ok().map(|status| status.to_string()));
    let reason = Vec::from(last).join("; ");
    tracing::warn!(reason, "pasta exited");
    reason
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_that_reuses_the_pid_is_not_taken_for_pasta() {
        let pid = std::process::id();
        let own = Process { pid, start_ticks: start_ticks(pid).unwrap(), has_ipv6: false };
        assert!(own.is_running());
        assert!(!Process { start_ticks: own.start_ticks - 1, ..own }.is_running());
    }
}

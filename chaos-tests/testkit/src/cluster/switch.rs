//! The private network of simulated hosts and guests.

use std::path::PathBuf;
use std::process::Command;

use super::namespaces::Namespaces;
use crate::command::{netns_command, stdout_of};
use crate::wait::Wait;

/// A bridge in its own namespaces. Dropping it removes them.
///
/// The bridge and its hosts have fixed MAC addresses, so that a reboot leaves no stale ARP entries.
pub struct Switch {
    pub(super) namespaces: Namespaces,
}

impl Switch {
    /// Creates a switch with no hosts.
    pub fn start() -> Self {
        let namespaces = Namespaces::new("switch", None);
        namespaces.run(&["ip", "link", "add", "switch", "address", "02:77:00:00:00:00", "type", "bridge"]);
        namespaces.run(&["ip", "link", "set", "switch", "up"]);
        Self { namespaces }
    }

    /// Assigns an IPv4 address with a prefix length to the switch, so that it can act as another machine.
    pub fn add_address(&self, address: &str) {
        self.namespaces.run(&["ip", "addr", "add", address, "dev", "switch"]);
    }

    /// Returns a command that runs in the switch's namespaces.
    pub fn command(&self, program: &str) -> Command {
        self.namespaces.command(program)
    }

    /// Returns the path of the switch's network namespace.
    pub fn network(&self) -> PathBuf {
        self.namespaces.network()
    }

    /// Returns the IP address of host `number`.
    pub(crate) fn host_address(number: usize) -> String {
        format!("10.77.0.{number}")
    }

    /// Connects the network namespace of process `pid` as host `number`, through its new interface `eth0`.
    pub(crate) fn connect(&self, number: usize, pid: u32) {
        let port = switch_port(number);
        let mac = format!("02:77:00:00:00:{number:02x}");

        // Closing TCP connections can keep the namespace of a powered-off host, and thus its veth, for minutes.
        netns_command(&self.network(), "ip").args(["link", "delete", &port]).output().unwrap();

        // The kernel may be in the middle of removing it, so retry.
        Wait::every_millis(20).until("the host's veth pair is created", || {
            // Enter only the network namespace, because `pid` is a PID of this machine.
            let mut ip = netns_command(&self.network(), "ip");
            ip.args(["link", "add", &port, "type", "veth", "peer", "name", "eth0", "address", &mac]);
            ip.args(["netns", &pid.to_string()]).output().unwrap().status.success()
        });
        self.namespaces.run(&["ip", "link", "set", &port, "master", "switch", "up"]);

        let host = PathBuf::from(format!("/proc/{pid}/ns/net"));
        let address = format!("{}/24", Self::host_address(number));
        stdout_of(netns_command(&host, "ip").args(["addr", "add", &address, "dev", "eth0"]));
        stdout_of(netns_command(&host, "ip").args(["link", "set", "eth0", "up"]));
    }
}

/// Returns the name of the switch's end of a host's veth pair.
pub fn switch_port(number: usize) -> String {
    format!("port{number}")
}

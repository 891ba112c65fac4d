//! Network faults between hosts: link failures, partitions and bandwidth limits.

use super::Cluster;
use super::switch::switch_port;

impl Cluster {
    /// Assigns IPv4 and IPv6 addresses to the switch, so that it can act as a machine outside the cluster.
    pub fn outside(&self, ipv4: &str, ipv6: &str) {
        self.switch.add_address(ipv4);
        self.switch.namespaces.run(&["ip", "addr", "add", ipv6, "dev", "switch", "nodad"]);
    }

    /// Returns a command that runs on the machine outside the cluster.
    pub fn outside_command(&self, program: &str) -> std::process::Command {
        self.switch.command(program)
    }

    /// Returns the network namespace path of the machine outside the cluster.
    pub fn outside_network(&self) -> std::path::PathBuf {
        self.switch.network()
    }

    /// Takes a host's network link down.
    pub fn unplug(&self, number: usize) {
        self.switch.namespaces.run(&["ip", "link", "set", &switch_port(number), "down"]);
    }

    /// Brings a host's network link back up.
    pub fn plug(&self, number: usize) {
        self.switch.namespaces.run(&["ip", "link", "set", &switch_port(number), "up"]);
    }

    /// Drops all packets from host `from` to host `to`. The opposite direction is not affected.
    pub fn mute(&self, from: usize, to: usize) {
        // `add` keeps an existing table and chain.
        self.nft("add table bridge faults");
        self.nft("add chain bridge faults lost { type filter hook forward priority 0; }");
        let from = switch_port(from);
        let to = switch_port(to);
        self.nft(&format!("add rule bridge faults lost iifname {from} oifname {to} drop"));
    }

    /// Drops all packets between two groups of hosts.
    pub fn partition(&self, one: &[usize], other: &[usize]) {
        for (&a, &b) in one.iter().flat_map(|a| other.iter().map(move |b| (a, b))) {
            self.mute(a, b);
            self.mute(b, a);
        }
    }

    /// Removes all faults added by [`mute`](Self::mute) and [`partition`](Self::partition).
    pub fn heal(&self) {
        self.nft("add table bridge faults");
        self.nft("delete table bridge faults");
    }

    /// Limits a host's inbound bandwidth to `kilobits` per second. `None` removes the limit.
    pub fn slow(&self, number: usize, kilobits: Option<u32>) {
        let port = switch_port(number);
        // This fails if no limit is set, which is fine.
        let _ = self.switch.command("tc").args(["qdisc", "del", "dev", &port, "root"]).output();
        if let Some(kilobits) = kilobits {
            let rate = format!("{kilobits}kbit");
            let shape = ["tbf", "rate", &rate, "burst", "16kb", "latency", "2s"];
            self.switch.namespaces.run(&[&["tc", "qdisc", "add", "dev", &port, "root"][..], &shape].concat());
        }
    }

    fn nft(&self, command: &str) {
        self.switch.namespaces.run(&["nft", command]);
    }
}

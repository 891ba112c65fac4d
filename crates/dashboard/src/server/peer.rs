//! Identifies the local user at the other end of a TCP connection.

use std::net::{IpAddr, SocketAddr};

use api::listener::Slot;

/// The state of an open connection in `/proc/net/tcp`. The kernel reports user 0 for some closed ones.
const ESTABLISHED: &str = "01";

/// A client's connection.
#[derive(Clone)]
pub struct Peer {
    pub slot: Slot,
    /// The address that the client connected to.
    pub server: SocketAddr,
}

impl Peer {
    /// Returns the owner of the client's socket, or `None` if the socket is not in this network namespace.
    pub fn uid(&self) -> Option<u32> {
        let client = self.slot.peer();
        if cfg!(target_os = "macos") {
            let mut lsof = std::process::Command::new("/usr/sbin/lsof");
            lsof.args(["-nP", "-Fun", "-sTCP:ESTABLISHED", &format!("-iTCP:{}", client.port())]);
            return owner_in_lsof(&String::from_utf8_lossy(&lsof.output().ok()?.stdout), client, self.server);
        }

        let path = if client.ip().to_canonical().is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" };
        // A read can skip a line if other sockets close at the same time.
        (0..3).find_map(|_| owner(&std::fs::read_to_string(path).ok()?, client, self.server))
    }
}

/// Finds a socket's owner in a table with the format of `/proc/net/tcp` (proc_net(5)).
fn owner(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    let local = encode(local);
    let remote = encode(remote);
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, from, to, ESTABLISHED, _, _, _, uid, ..] if from == local && to == remote => uid.parse().ok(),
        _ => None,
    })
}

/// Finds a socket's owner in the output of `lsof -Fun`, where the user of a process precedes the names of its files.
fn owner_in_lsof(output: &str, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    let (before, _) = output.split_once(&format!("\nn{}->{}\n", canonical(local), canonical(remote)))?;
    before.lines().rev().find_map(|line| line.strip_prefix('u'))?.parse().ok()
}

fn encode(address: SocketAddr) -> String {
    let octets = match address.ip().to_canonical() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let words = octets.as_chunks::<4>().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    format!("{}:{:04X}", words.collect::<String>(), address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_in_lsof_is_that_of_the_client_socket() {
        let output = "p1\nu501\nf9\nn127.0.0.1:80->127.0.0.1:7\np2\nu502\nf3\nn127.0.0.1:7->127.0.0.1:80\n";
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        assert_eq!(owner_in_lsof(output, address(7), address(80)), Some(502));
        assert_eq!(owner_in_lsof(output, address(7), address(8)), None);
    }

    #[test]
    fn owner_is_that_of_the_established_client_socket() {
        let table = "0: 0100007F:0050 0100007F:1000 01 0:0 00:0 0 0 0 11
                     1: 0100007F:1000 0100007F:0050 01 0:0 00:0 0 1000 0 12
                     2: 0100007F:1001 0100007F:0050 05 0:0 03:0 0 0 0 0";
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        assert_eq!(owner(table, address(0x1000), address(80)), Some(1000));
        assert_eq!(owner(table, address(0x1001), address(80)), None);
    }
}

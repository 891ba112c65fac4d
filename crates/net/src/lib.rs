//! Networking for one node: interfaces, routes, nftables rules, DNS and published ports.
//!
//! A local network is a Linux bridge. On an overlay network, each attachment is a veth pair with one host route per
//! container address. One nftables table per address family isolates networks, load-balances VIPs and published ports,
//! and masquerades outgoing traffic. Packets pass through userspace only for ports that nftables cannot forward.
//!
//! Pure modules, which make the decisions:
//! - [`plan`]: the desired state of the node's network ([`plan::NodePlan`]), its difference from the kernel state
//!   ([`plan::diff`]), and the assignment of backends to load-balancer slots ([`plan::slots`]).
//! - [`ruleset`]: the nftables table for a plan, as a value with a text form, and the detection of stale conntrack
//!   entries.
//! - [`resolve`]: DNS name resolution from the point of view of one container.
//! - [`peers`]: the other nodes and the addresses that each one owns.
//!
//! Modules that perform I/O:
//! - [`netlink`]: manages network namespaces, interfaces, addresses and routes over rtnetlink.
//! - [`nft`]: encodes a ruleset for nf_tables, replaces it in one transaction, and deletes conntrack entries.
//! - [`dns`]: the DNS server at 127.0.0.11 in each container's namespace, and its forwarder.
//! - [`netd`]: the long-lived process that holds DNS sockets and reserved ports across daemon restarts, with its
//!   protocol and client.
//! - [`mesh`]: the encrypted WireGuard mesh between nodes, which netd runs.
//! - [`probe`]: probe packets that test reachability. [`OutsideClient`] sends them to the host's own ports.
//! - [`NodeNetns`]: the namespace that holds the node's bridges, which is not the host's for a rootless daemon.
//! - [`Network`]: the agent's entry point for applying a plan and for teardown.
//!
//! Netlink messages are encoded here instead of by an external crate. One attribute writer serves rtnetlink, nf_tables
//! and conntrack, messages are sent in batches, and each error names the message that caused it.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod dns;
mod error;
mod hash;
pub mod mesh;
pub mod netd;
pub mod netlink;
mod network;
pub mod nft;
mod outside_client;
pub mod peers;
pub mod plan;
pub mod probe;
pub mod resolve;
pub mod ruleset;
mod tun;

pub use error::Error;
pub use netlink::NodeNetns;
pub use netlink::outside_link::Uplink;
pub use network::{ItemError, Network, Overlap, Report};
pub use outside_client::{HostPort, OutsideClient};

/// The name and current version of each protocol that the daemon uses with processes that outlive it. Earlier versions
/// are also supported.
pub const FORMATS: &[(&str, u32)] = &[("netd-protocol", netd::protocol::VERSION)];

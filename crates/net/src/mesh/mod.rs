//! The encrypted WireGuard mesh between nodes.
//!
//! A node uses kernel WireGuard if available ([`KernelTunnel`]), and otherwise boringtun in userspace over a TUN device
//! ([`UserspaceTunnel`]). The two interoperate. The type of the mesh interface determines which one is used.
//!
//! - [`packet`] (pure): segments and coalesces the large offloaded packets exchanged with the kernel.
//! - [`udp`]: batched I/O on the UDP socket.
//! - [`rx_batch`]: decrypts received datagrams and sorts them by interface.
//! - [`queue_threads`]: the threads that move packets between the TUN device and the socket.
//! - [`UserspaceTunnel`]: peers and sessions.
//! - [`MeshBackend`]: a node's WireGuard endpoint, of either kind.
//!
//! A received packet is dropped unless the sending peer owns its source address. All further filtering is left to
//! nftables. Clients of published ports have addresses that no node owns, so their packets are encapsulated
//! ([`packet::vxlan`]) and use a separate ingress interface.

mod backend;
mod handshakes;
mod kernel;
pub mod packet;
mod queue_threads;
mod rx_batch;
mod sessions;
mod tunnel_state;
pub(crate) mod udp;
mod userspace;
mod workers;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use model::MeshKey;

pub use backend::MeshBackend;
pub use kernel::KernelTunnel;
pub(crate) use userspace::generate_key;
pub use userspace::{MeshHandover, UserspaceTunnel};

/// The address from which each peer's packets actually arrive, by public key. Lists only peers for which this differs
/// from the advertised address, because they are behind NAT.
pub type RoamedEndpoints = BTreeMap<MeshKey, SocketAddr>;

//! The encrypted WireGuard mesh between nodes.
//!
//! A node uses kernel WireGuard if available ([`KernelTunnel`]), and otherwise boringtun in userspace over a TUN device
//! ([`UserspaceTunnel`]). The two interoperate. The type of the mesh interface determines which one is used.
//!
//! - [`packet`] (pure): segments and coalesces the large offloaded packets exchanged with the kernel.
//! - [`tun`], [`udp`]: batched I/O on the TUN device and the UDP socket.
//! - [`inbox`]: decrypts received datagrams and sorts them by interface.
//! - [`carrier`]: the threads that move packets between the TUN device and the socket.
//! - [`UserspaceTunnel`]: peers and sessions.
//! - [`MeshBackend`]: a node's WireGuard endpoint, of either kind.
//!
//! A received packet is dropped unless the sending peer owns its source address. All further filtering is left to
//! nftables. Clients of published ports have addresses that no node owns, so their packets are encapsulated
//! ([`packet::vxlan`]) and use a separate ingress interface.

mod carrier;
mod end;
mod handshakes;
mod inbox;
mod kernel;
pub mod packet;
mod remotes;
pub mod tun;
mod tunnel;
pub(crate) mod udp;
mod workers;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use model::MeshKey;

pub use end::End;
pub use kernel::KernelTunnel;
pub(crate) use tunnel::draw;
pub use tunnel::{Held, Tunnel};

/// The observed endpoints of peers whose packets arrive from an address other than the advertised one, because they are
/// behind NAT.
pub type Elsewhere = BTreeMap<MeshKey, SocketAddr>;

//! Accepts TCP connections and bounds the resources that each peer can hold. Every TCP listener of the daemon and of
//! `orca registry serve` is built on [`Admission`].
//!
//! A connection moves through [`Stage`]s as it authenticates. Each stage has a separate pool, deadline and byte limit.
//! A full pool evicts an existing connection instead of refusing the new one, so an attacker cannot block other peers
//! by holding connections open.

mod admission;
mod fair_queue;
mod pool;
mod serve;
mod socket;
mod stage;
#[cfg(test)]
mod tests;
mod throttle;
mod tls;

pub use admission::{Admission, Slot};
pub use fair_queue::{FairQueue, Permit};
pub use socket::Socket;
pub use stage::Stage;
pub use tls::{Caller, Client, Handshakes, accept};

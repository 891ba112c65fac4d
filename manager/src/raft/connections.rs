//! The connections that votes, heartbeats and small entries share, one for each other manager.
//!
//! Connecting takes three round trips, which on a slow link is longer than a round of an election. A pre-vote therefore
//! leaves its connection to the vote, and the vote to the new leader's first heartbeat.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::MESSAGE_MAX;
use api::remote::ClientConfig;
use api::swarm::raft_client::RaftClient;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::Channel;

/// How long an unused connection is trusted. It sends no keepalives, so a firewall may have forgotten it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens connections to other managers, and keeps the shared ones.
pub struct Connections {
    tls: watch::Receiver<Option<Arc<ClientConfig>>>,
    shared: Mutex<BTreeMap<SocketAddr, Connection>>,
}

struct Connection {
    client: RaftClient<Channel>,
    used_at: Instant,
}

impl Connections {
    /// Creates an empty set. Each connection uses the value that `tls` has when it is opened.
    pub fn new(tls: watch::Receiver<Option<Arc<ClientConfig>>>) -> Self {
        Self { tls, shared: Mutex::default() }
    }

    /// Returns a client on the shared connection to `address`. Cancelling a request does not end an attempt to connect.
    pub fn shared(&self, address: SocketAddr) -> RaftClient<Channel> {
        let now = Instant::now();
        let mut shared = self.shared.lock();
        shared.retain(|_, connection| now.duration_since(connection.used_at) < IDLE_TIMEOUT);

        let connect = || Connection { client: self.dedicated(address), used_at: now };
        let connection = shared.entry(address).or_insert_with(connect);
        connection.used_at = now;
        connection.client.clone()
    }

    /// Returns a client with its own connection, for messages that would delay heartbeats.
    pub fn dedicated(&self, address: SocketAddr) -> RaftClient<Channel> {
        let client = RaftClient::new(api::remote::raft_channel(address, self.tls.clone()));
        client.max_decoding_message_size(MESSAGE_MAX).max_encoding_message_size(MESSAGE_MAX)
    }
}

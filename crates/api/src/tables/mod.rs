//! The parts of the assignments that are the same for many nodes: peers, address prefixes and endpoints.
//!
//! The leader builds and encodes each [`Table`] once, and all sessions share it. An agent receives only the rows that
//! changed, which are also compressed only once. When it reconnects, it lists the digests of its tables and does not
//! receive those tables again.

mod delta;
mod receiver;
mod sender;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use model::{Assignments, IpSubnet, NetworkId, NodeId, ServiceEndpoint, ServiceId, WireGuardEndpoint};
use parking_lot::Mutex;
use prost::Message;

use crate::dispatcher::TableRows;
pub use receiver::AssignmentReceiver;
pub use sender::TableSender;

/// The number of tables over which the peers are spread, so that a join changes one small table. Part of the protocol.
pub const PEER_SHARDS: u32 = 32;
/// The maximum number of digests in a hello message. Further tables are sent again.
const DIGESTS_MAX: usize = 4096;
/// The maximum number of deltas that one table caches.
const CACHED_DELTAS_MAX: usize = 32;

/// The first half of the SHA-256 of a table's ID and encoded rows.
type Digest = [u8; 16];

/// Identifies a table within one node's assignments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableId {
    /// One of the [`PEER_SHARDS`].
    Peers(u32),
    Prefixes(NetworkId),
    Endpoint(ServiceId),
}

impl TableId {
    /// Returns the table that holds the WireGuard endpoint of `node`.
    pub fn of_peer(node: NodeId) -> Self {
        Self::Peers(node.bits() as u32 % PEER_SHARDS)
    }

    fn digest(self, rows: &[u8]) -> Digest {
        let (kind, number) = match self {
            Self::Peers(shard) => (0, shard.into()),
            Self::Prefixes(network) => (1, network.bits()),
            Self::Endpoint(service) => (2, service.bits()),
        };
        let mut context = ring::digest::Context::new(&ring::digest::SHA256);
        context.update(&[kind]);
        context.update(&u128::to_le_bytes(number));
        context.update(rows);
        context.finish().as_ref().first_chunk().copied().unwrap_or_default()
    }
}

/// The content of a table. Peers and prefixes include those of the receiving node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    Peers(u32, BTreeMap<NodeId, WireGuardEndpoint>),
    Prefixes(NetworkId, BTreeMap<NodeId, Vec<IpSubnet>>),
    Endpoint(Box<ServiceEndpoint>),
}

impl Content {
    /// Adds the content to the assignments of `node`.
    pub fn add_to(self, assigned: &mut Assignments, node: NodeId) {
        match self {
            Self::Peers(_, peers) => assigned.peers.extend(peers.into_iter().filter(|(peer, _)| *peer != node)),
            Self::Prefixes(network, mut prefixes) => {
                prefixes.remove(&node);
                assigned.networks.entry(network).and_modify(|network| network.remote_prefixes = prefixes);
            }
            Self::Endpoint(endpoint) => {
                assigned.endpoints.insert(endpoint.service, *endpoint);
            }
        }
    }
}

/// One immutable version of a table, with its cached encodings.
#[derive(Debug)]
pub struct Table {
    content: Content,
    encoded: OnceLock<Encoded>,
    /// The deltas that lead to this version, by the digest of the version that they start from, if any.
    deltas: Mutex<BTreeMap<(Option<Digest>, Compression), Delta>>,
}

/// Whether an agent accepts compressed deltas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Compression {
    #[default]
    None,
    Zstd,
}

/// A [`TableDelta`](crate::dispatcher::TableDelta) as it is sent.
#[derive(Debug, Clone, Default)]
struct Delta {
    bytes: Vec<u8>,
    is_compressed: bool,
}

#[derive(Debug, Default)]
struct Encoded {
    /// A [`TableRows`] message.
    rows: Vec<u8>,
    digest: Digest,
    /// See [`ServiceEndpoint::version`].
    version: u64,
}

impl Table {
    /// Creates a table. It is encoded when it is first sent.
    pub fn new(content: Content) -> Self {
        Self { content, encoded: OnceLock::new(), deltas: Mutex::default() }
    }

    /// Returns the decoded content.
    pub fn content(&self) -> &Content {
        &self.content
    }

    fn id(&self) -> TableId {
        match &self.content {
            Content::Peers(shard, _) => TableId::Peers(*shard),
            Content::Prefixes(network, _) => TableId::Prefixes(*network),
            Content::Endpoint(endpoint) => TableId::Endpoint(endpoint.service),
        }
    }

    fn encoded(&self) -> &Encoded {
        self.encoded.get_or_init(|| {
            let rows = TableRows::from(&self.content).encode_to_vec();
            let version = if let Content::Endpoint(endpoint) = &self.content { endpoint.version } else { 0 };
            Encoded { digest: self.id().digest(&rows), rows, version }
        })
    }

    /// Returns the delta from `old` to this version, or from nothing.
    fn delta_from(&self, old: Option<&Encoded>, compression: Compression) -> Delta {
        let key = (old.map(|old| old.digest), compression);
        let mut deltas = self.deltas.lock();
        if deltas.len() >= CACHED_DELTAS_MAX && !deltas.contains_key(&key) {
            deltas.pop_last();
        }
        deltas.entry(key).or_insert_with(|| self.encode_delta(old, compression)).clone()
    }

    fn encode_delta(&self, old: Option<&Encoded>, compression: Compression) -> Delta {
        let rows = &self.encoded().rows;
        let plain = old.map_or_else(|| delta::whole(rows), |old| delta::between(&old.rows, rows));

        let compressed = match compression {
            Compression::None => None,
            Compression::Zstd => delta::compress(&plain),
        };
        Delta { is_compressed: compressed.is_some(), bytes: compressed.unwrap_or(plain) }
    }
}

//! Bounds the memory that clients can make the proxy hold by sending little: compressed headers and unread responses.
//!
//! Each request adds an estimate to its connection. Only whole blocks count towards the shared totals, so that small
//! requests need no atomic operation.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::request;

use crate::source::{Source, exceeds_share};
use crate::state::{Client, Shared};

const BLOCK_BYTES: usize = 64 << 10;
/// The futures of a request, and the smallest buffers of its connection to a task.
const REQUEST_BYTES: usize = 16 << 10;
/// The entries of one field in the client's header map and in the task's.
const FIELD_BYTES: usize = 128;

/// Estimates the bytes that a request occupies, apart from its bodies.
pub fn request_bytes(head: &request::Parts) -> usize {
    let fields: usize = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    let target = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    let line = head.method.as_str().len() + head.uri.authority().map_or(0, |host| host.as_str().len()) + target;
    REQUEST_BYTES + FIELD_BYTES * head.headers.len() + 2 * (fields + line)
}

/// One connection's part of the totals of its source and of the proxy.
pub struct Reservation<'a> {
    client: &'a Client,
    bytes: usize,
}

impl<'a> Reservation<'a> {
    pub const fn new(client: &'a Client) -> Self {
        Self { client, bytes: 0 }
    }

    /// Reserves what the connection's requests now occupy. Returns `false` if they have grown beyond a limit.
    pub fn update(&mut self) -> bool {
        let before = self.bytes;
        self.resize(self.client.activity.buffered_bytes.get() / BLOCK_BYTES * BLOCK_BYTES);
        if self.bytes <= before {
            return true;
        }
        let shared = &self.client.local.shared;
        let own = self.client.source.buffered_bytes.load(Relaxed);
        let total = shared.buffered_bytes.load(Relaxed);
        let limit = shared.limits.max_buffered_bytes;
        total <= limit && !exceeds_share(own as u64, total as u64, limit)
    }

    fn resize(&mut self, bytes: usize) {
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        if change != 0 {
            self.client.source.buffered_bytes.fetch_add(change, Relaxed);
            self.client.local.shared.buffered_bytes.fetch_add(change, Relaxed);
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// The memory of an optional feature. It is refused well before the totals make the proxy close connections.
pub struct Allowance {
    shared: Arc<Shared>,
    source: Arc<Source>,
    limit: usize,
    bytes: usize,
}

impl Allowance {
    /// Returns an empty allowance for a request body, or for the list of a relaying node.
    pub fn for_input(client: &Client) -> Self {
        Self::new(client, client.local.shared.limits.max_buffered_bytes / 2)
    }

    /// Returns an empty allowance for an encoder. Its limit is lower, because a response also works without one.
    pub fn for_encoder(client: &Client) -> Self {
        Self::new(client, client.local.shared.limits.max_buffered_bytes / 4)
    }

    fn new(client: &Client, limit: usize) -> Self {
        Self { shared: Arc::clone(&client.local.shared), source: Arc::clone(&client.source), limit, bytes: 0 }
    }

    /// Adds `bytes`. Returns `false` if that exceeds a limit, and the caller must then drop the allowance.
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        let own = self.source.buffered_bytes.fetch_add(bytes, Relaxed) + bytes;
        let total = self.shared.buffered_bytes.fetch_add(bytes, Relaxed) + bytes;

        total <= self.limit && own <= self.limit / 2 && !exceeds_share(own as u64, total as u64, self.limit)
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        if self.bytes != 0 {
            self.source.buffered_bytes.fetch_sub(self.bytes, Relaxed);
            self.shared.buffered_bytes.fetch_sub(self.bytes, Relaxed);
        }
    }
}

//! Passes a TLS connection to a node that has the host's key.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rustix::net::sockopt;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::counts::GaugeGuard;
use crate::source::exceeds_share;
use crate::state::Client;
use crate::table::Terminator;
use crate::{transport, tunnel};

/// The most nodes that are tried for one connection.
const ATTEMPTS_MAX: usize = 5;
/// How long a node may be silent before the next one is tried as well.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);
/// The first byte from a node that serves the connection: the type of a TLS handshake record (RFC 8446, section 5.1).
pub const ACCEPTED: u8 = 22;

/// A connection to a node that has accepted the client's handshake, or the check of its password.
pub struct Relay {
    pub stream: TcpStream,
    _counted: [GaugeGuard; 2],
}

impl Relay {
    /// Sends `opening` to one node after another, until one continues the handshake. Repeating it is safe, because the
    /// client sees only one response, and no node accepts early data.
    pub async fn open(client: &Client, opening: &[u8]) -> Option<Self> {
        let terminators = client.local.shared.table.read().terminators_for(client.address);
        let mut attempts = FuturesUnordered::new();

        for terminator in terminators.into_iter().take(ATTEMPTS_MAX) {
            attempts.push(Self::attempt(client, Arc::clone(&terminator), opening));
            tokio::select! {
                biased;
                ended = attempts.next() => {
                    if let Some(Ok(relay)) = ended {
                        return Some(relay);
                    }
                }
                () = sleep(ATTEMPT_DELAY) => terminator.avoid_for(client.local.shared.limits.ejection_time),
            }
        }

        while let Some(ended) = attempts.next().await {
            if let Ok(relay) = ended {
                return Some(relay);
            }
        }
        None
    }

    async fn attempt(client: &Client, terminator: Arc<Terminator>, opening: &[u8]) -> io::Result<Self> {
        let limits = &client.local.shared.limits;
        let counted = admit(client).ok_or(io::ErrorKind::QuotaExceeded)?;

        let connected = transport::connect_from(terminator.spec.source, &terminator.device, terminator.spec.address);
        let mut stream = connected.await.inspect_err(|_| terminator.avoid_for(limits.ejection_time))?;
        transport::set_task_options(&stream)?;
        // Keepalive does not detect a lost node while data is unacknowledged.
        sockopt::set_tcp_user_timeout(&stream, u32::try_from(limits.stall_timeout.as_millis()).unwrap_or(0))?;

        // A refusal does not count against the node, because any client can provoke one.
        let mut record = [0];
        stream.write_all(opening).await?;
        stream.peek(&mut record).await?;
        if record != [ACCEPTED] {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(Self { stream, _counted: counted })
    }

    /// Copies in both directions until the connection ends, or this node has gained a route for it that is not in the
    /// list `sent`. The other node enforces the header and idle timeouts.
    pub async fn serve(mut self, stream: TcpStream, client: Client, sent: Arc<str>) {
        tokio::select! {
            () = tunnel::copy_both(stream, &mut self.stream, client.local.shared.limits.stall_timeout, |_| {}) => {}
            () = until_outdated(&client, &sent) => {}
        }
    }
}

/// Waits until the connection may not stay relayed, and its requests have had time to finish.
async fn until_outdated(client: &Client, sent: &str) {
    let shared = &client.local.shared;
    let mut changes = shared.table_changes.subscribe();
    let is_relayed = || shared.table.read().may_stay_relayed(client.server_name.as_deref(), sent);

    loop {
        if is_relayed() {
            _ = changes.changed().await;
            continue;
        }
        sleep(shared.limits.shutdown_grace).await;
        if !is_relayed() {
            return;
        }
    }
}

/// Counts a connection to another node, unless the proxy or the client's source has too many.
fn admit(client: &Client) -> Option<[GaugeGuard; 2]> {
    let shared = &client.local.shared;
    // Each needs a second file descriptor and a source port.
    let limit = shared.limits.max_connections / 2;
    let total = shared.relays.get();

    let has_room = total < limit as u64 && !exceeds_share(client.source.relays.get(), total, limit);
    has_room.then(|| [shared.relays.enter(), client.source.relays.enter()])
}

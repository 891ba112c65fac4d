//! Connections that the source of a move opens to its target, because a source behind NAT accepts none.
//!
//! A node cannot know whether others reach it, so the source always keeps one such connection waiting. It sends the
//! same request as a target does. The target uses the connection only if its own attempt does not succeed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::listener::Client;
use model::{MoveId, VolumeMove};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

use super::stream::encode_request;
use super::{RETRY_INTERVAL, VolumeMover};

/// How long the target's own attempt has before a waiting connection is used.
const HEAD_START: Duration = Duration::from_millis(500);

/// A connection in either direction.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The waiting connection of each move to this node, with the step that it is for.
#[derive(Default)]
pub(super) struct Offers {
    waiting: Mutex<BTreeMap<MoveId, (u32, Client)>>,
    arrived: Notify,
}

impl Offers {
    pub(super) fn add(&self, step: &VolumeMove, client: Client) {
        self.waiting.lock().insert(step.id, (step.step, client));
        self.arrived.notify_waiters();
    }

    pub(super) fn forget(&self, id: MoveId) {
        self.waiting.lock().remove(&id);
    }

    async fn take(&self, step: &VolumeMove) -> Client {
        loop {
            let arrived = self.arrived.notified();
            let offered = self.waiting.lock().remove(&step.id);
            if let Some((_, client)) = offered.filter(|(number, _)| *number == step.step) {
                return client;
            }
            arrived.await;
        }
    }
}

impl VolumeMover {
    /// Returns a connection to the source of `step`, whichever node has opened it.
    pub(super) async fn connect_either_way(&self, step: &VolumeMove) -> Result<Box<dyn Stream>, String> {
        let own = async {
            let connected = self.connect(step.source).await;
            if connected.is_err() {
                tokio::time::sleep(HEAD_START).await;
            }
            connected
        };
        let offered = async {
            tokio::time::sleep(HEAD_START).await;
            self.offers.take(step).await
        };

        tokio::select! {
            biased;
            client = offered => Ok(Box::new(client)),
            connected = own => Ok(Box::new(connected?)),
        }
    }

    /// Keeps a connection to the target of `step` waiting, and serves it once the target uses it. Never returns.
    pub(super) async fn offer_connections(self: &Arc<Self>, step: &VolumeMove) {
        let request = encode_request(step.id.bits(), step.step);
        let offer = async || {
            let mut stream = self.connect(step.target).await.ok()?;
            stream.write_all(&request).await.ok()?;
            stream.flush().await.ok()?;

            let mut answer = vec![0; request.len()];
            stream.read_exact(&mut answer).await.ok()?;
            (answer == request).then_some(stream)
        };

        loop {
            if let Some(stream) = offer().await {
                self.serve_step(stream, step.clone());
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

//! Access to a node's registry API through the daemon connection.

use std::io;
use std::sync::Arc;

use api::client::Connection;
use api::tunnel::{self, QUEUED_CHUNKS};
use futures::FutureExt;
use http_client::connector::TunnelDialer;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Returns a dialer that opens tunnels to the node's registry API, for both pulling and pushing.
pub fn registry_dialer(client: &Connection) -> TunnelDialer {
    let images = client.images.clone();
    Arc::new(move || {
        let mut images = images.clone();
        async move {
            let (outgoing, chunks) = mpsc::channel(QUEUED_CHUNKS);
            let incoming = images.registry_tunnel(ReceiverStream::new(chunks)).await;
            let incoming = incoming.map_err(|status| io::Error::other(status.message().to_owned()))?.into_inner();
            let (stream, pump) = tunnel::tunnel(incoming, outgoing, |chunk| chunk);
            tokio::spawn(pump);
            Ok(stream)
        }
        .boxed()
    })
}

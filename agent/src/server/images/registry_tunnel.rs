//! Serves the registry HTTP API, for reading and uploading images, over a connection tunneled through a gRPC stream.

use std::sync::Arc;

use api::dispatcher::TunnelData;
use api::tunnel::{self, QUEUED_CHUNKS};
use model::event::EventType;
use oci::{Digest, Reference};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::now_seconds;
use super::service::{ImagesService, ResponseStream};

pub async fn registry_tunnel(
    service: &ImagesService,
    incoming: Streaming<TunnelData>,
) -> Result<ResponseStream<TunnelData>, Status> {
    let (outgoing, chunks) = mpsc::channel(QUEUED_CHUNKS);
    let (stream, pump) = tunnel::tunnel(incoming, outgoing, Ok);
    let copies = Arc::clone(service.copies());
    let node = service.node().clone();

    // Spawn a separate task, so that blob data already received is still written if the client disconnects.
    tokio::spawn(pump);
    tokio::spawn(async move {
        let on_tagged = |name: &Reference, id: &Digest| {
            node.events.record(EventType::Image, "load", id.to_string(), &[("name", name.familiar())]);
        };
        copies.serve(stream, now_seconds, on_tagged).await;
    });
    Ok(ReceiverStream::new(chunks))
}

//! Serves the registry HTTP API, for reading and uploading images, over a connection tunneled through a gRPC stream.

use std::sync::Arc;

use api::carried::{self, PIECES};
use api::dispatcher::Piece;
use image::{Digest, Reference};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::now_seconds;
use super::server::{ImagesService, Outgoing};
use crate::events::Kind;

pub async fn distribute(service: &ImagesService, incoming: Streaming<Piece>) -> Result<Outgoing<Piece>, Status> {
    let (outgoing, pieces) = mpsc::channel(PIECES);
    let (stream, moved) = carried::carry(incoming, outgoing, Ok);
    let (copies, containers) = (Arc::clone(service.copies()), service.containers().clone());
    // Spawn a separate task, so that blob data already received is still written if the client disconnects.
    tokio::spawn(moved);
    tokio::spawn(async move {
        let named = |name: &Reference, id: &Digest| {
            containers.events().record(Kind::Image, "load", id.to_string(), &[("name", name.familiar())]);
        };
        copies.serve(stream, now_seconds, named).await;
    });
    Ok(ReceiverStream::new(pieces))
}

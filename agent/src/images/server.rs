//! Serves this node's images, and the requests of the cluster registry, to other nodes.

use std::sync::Arc;

use api::listener::Caller;
use http::{Request, StatusCode};
use registry::server::{HttpResponse, PeerServer, response};

use super::cluster_registry::TagReplicator;

/// Serves this node's images to other nodes.
pub struct PeerImageServer {
    replicator: TagReplicator,
    images: PeerServer,
}

impl PeerImageServer {
    /// Creates a server for this node's images.
    pub(crate) fn new(replicator: TagReplicator) -> Self {
        let images = PeerServer::new(Arc::clone(&replicator.store));
        Self { replicator, images }
    }

    /// Handles a registry API request from `caller`.
    pub async fn handle<B>(&self, caller: &Caller, request: Request<B>) -> HttpResponse {
        let (parts, _) = request.into_parts();
        match self.replicator.sources.peers().authorize(caller) {
            Ok(role) => {
                if let Some(response) = self.replicator.handle_replication(role, &parts.method, &parts.uri).await {
                    return response;
                }
                let path = parts.uri.path();
                let query = parts.uri.query();
                self.images.handle(role, parts.method, path, query, parts.headers).await
            }
            Err(reason) => response::error(StatusCode::FORBIDDEN, "DENIED", reason),
        }
    }
}

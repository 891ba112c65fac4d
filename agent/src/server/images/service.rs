//! The state that the handlers of the image RPCs share, and the rights of their client.

use std::sync::Arc;

use ::registry::server::LocalServer;
use ::registry::{Registries, Requester};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use super::access::ImageAccess;
use super::visible::VisibleImages;
use crate::node::Node;
use crate::space::{self, Reader};

/// A server-streaming response. The channel is bounded, so a slow client applies backpressure.
pub type ResponseStream<T> = ReceiverStream<Result<T, Status>>;

/// The implementation of the `orca.image.v1.Images` gRPC service.
#[derive(Clone)]
pub struct ImagesService {
    node: Arc<Node>,
    copies: Arc<LocalServer>,
    /// The client of the call in progress. Each call has its own copy of the service.
    access: ImageAccess,
}

impl ImagesService {
    /// Creates the service for the image store of `node`.
    pub fn new(node: Arc<Node>) -> Self {
        let copies = Arc::new(LocalServer::new(Arc::clone(&node.images)));
        Self { access: ImageAccess::new(&node, &Request::new(())), node, copies }
    }

    /// Returns the components of the node that this service runs on.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns a copy of the service that acts for the client of `request`.
    pub fn for_request<T>(&self, request: &Request<T>) -> Self {
        Self { access: ImageAccess::new(&self.node, request), ..self.clone() }
    }

    /// Returns the rights of the client.
    pub fn access(&self) -> &ImageAccess {
        &self.access
    }

    pub(super) fn visible(&self) -> VisibleImages {
        self.access.visible()
    }

    pub(super) fn copies(&self) -> &Arc<LocalServer> {
        &self.copies
    }

    pub(super) fn requester(&self) -> Requester {
        self.access.requester().clone()
    }

    /// Adds what takes the disk space to an error about space.
    pub async fn explain_space(&self, status: Status) -> Status {
        let reader = if self.requester() == Requester::Operator { Reader::Node } else { Reader::Stack };
        space::explain_status(self.node.containers.paths().data(), reader, status).await
    }

    /// Returns a registry client that acts on behalf of the client.
    pub fn registries(&self) -> Registries {
        self.node.image_sources.registries().on_behalf_of(self.requester())
    }
}

//! The `orca.image.v1.Builder` service.

use agent::server::ImagesService;
use api::image as wire;
use api::image::builder_server::{Builder, BuilderServer};
use tonic::{Request, Response, Status, Streaming};

use crate::{cache, solve};

/// The implementation of the `orca.image.v1.Builder` gRPC service.
pub struct BuilderService {
    images: ImagesService,
    queues: solve::BuildQueues,
}

impl BuilderService {
    /// Creates a service that pulls and pushes through `images`, and runs build steps on the same node.
    pub fn new(images: ImagesService) -> Self {
        Self { images, queues: solve::BuildQueues::default() }
    }

    /// Wraps the service in a tonic server with the same message size limit as clients use.
    pub fn into_server(self) -> BuilderServer<Self> {
        BuilderServer::new(self).max_decoding_message_size(api::client::MESSAGE_MAX)
    }
}

#[tonic::async_trait]
impl Builder for BuilderService {
    type BuildStream = solve::OutputStream;

    async fn build(
        &self,
        request: Request<Streaming<wire::BuildInput>>,
    ) -> Result<Response<Self::BuildStream>, Status> {
        let images = self.images.for_request(&request);
        solve::build(&images, &self.queues, request.into_inner()).await.map(Response::new)
    }

    async fn list_build_cache(
        &self,
        request: Request<wire::ListBuildCacheRequest>,
    ) -> Result<Response<wire::ListBuildCacheResponse>, Status> {
        cache::list_build_cache(self.images.node(), request.into_inner()).await.map(Response::new)
    }

    async fn prune_build_cache(
        &self,
        request: Request<wire::PruneBuildCacheRequest>,
    ) -> Result<Response<wire::ListBuildCacheResponse>, Status> {
        cache::prune_build_cache(self.images.node(), request.into_inner()).await.map(Response::new)
    }
}

//! The `orca.image.v1.Images` service: registry operations, tags, archives, image copies and builds.

use std::sync::Arc;

use api::dispatcher::Piece;
use api::image as wire;
use api::image::images_server::{Images, ImagesServer};
use image::registry::Registries;
use image::registry::serve::Copies;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::super::build;
use super::{distribute, names, registry, save};
use crate::containers::Containers;

/// A server-streaming response. The channel is bounded, so a slow client applies backpressure.
pub type Outgoing<T> = ReceiverStream<Result<T, Status>>;

/// The implementation of the `orca.image.v1.Images` gRPC service.
#[derive(Clone)]
pub struct ImagesService {
    containers: Containers,
    copies: Arc<Copies>,
}

impl ImagesService {
    /// Creates the service for the image store that `containers` uses.
    pub fn new(containers: Containers) -> Self {
        let copies = Arc::new(Copies::new(Arc::clone(containers.images())));
        Self { containers, copies }
    }

    /// Wraps the service in a tonic server with the same message size limit as clients use.
    pub fn into_server(self) -> ImagesServer<Self> {
        ImagesServer::new(self).max_decoding_message_size(api::client::MESSAGE_MAX)
    }

    /// Returns the node's container manager.
    pub fn containers(&self) -> &Containers {
        &self.containers
    }

    pub(super) fn copies(&self) -> &Arc<Copies> {
        &self.copies
    }

    pub(super) fn registries(&self) -> &Registries {
        self.containers.sources().registries()
    }
}

/// Implements each RPC by calling the function of the same name in the given module.
macro_rules! delegate {
    ($($module:ident :: $name:ident ($request:ty) -> $reply:ty;)+) => {
        #[tonic::async_trait]
        impl Images for ImagesService {
            type SaveStream = Outgoing<wire::SaveChunk>;
            type DistributeStream = Outgoing<Piece>;
            type PullStream = Outgoing<wire::Progress>;
            type PushStream = Outgoing<wire::Progress>;
            type BuildStream = Outgoing<wire::BuildOutput>;

            $(async fn $name(&self, request: Request<$request>) -> Result<Response<$reply>, Status> {
                $module::$name(self, request.into_inner()).await.map(Response::new)
            })+
        }
    };
}

delegate! {
    names::tag(wire::TagRequest) -> wire::TagReply;
    names::history(wire::HistoryRequest) -> wire::HistoryReply;
    names::prune(wire::PruneRequest) -> wire::PruneReply;
    save::save(wire::SaveRequest) -> Outgoing<wire::SaveChunk>;
    distribute::distribute(Streaming<Piece>) -> Outgoing<Piece>;
    registry::pull(wire::PullRequest) -> Outgoing<wire::Progress>;
    registry::push(wire::PushRequest) -> Outgoing<wire::Progress>;
    registry::login(wire::LoginRequest) -> wire::LoginReply;
    registry::get_registries(wire::GetRegistriesRequest) -> wire::GetRegistriesReply;
    registry::resolve(wire::ResolveRequest) -> wire::ResolveReply;
    registry::list_pulls(wire::ListPullsRequest) -> wire::ListPullsReply;
    build::build(Streaming<wire::BuildInput>) -> Outgoing<wire::BuildOutput>;
    build::list_build_cache(wire::ListBuildCacheRequest) -> wire::ListBuildCacheReply;
    build::prune_build_cache(wire::PruneBuildCacheRequest) -> wire::ListBuildCacheReply;
}

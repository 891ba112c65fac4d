//! The `orca.image.v1.Images` service: registry operations, tags, archives and image copies.

use api::dispatcher::TunnelData;
use api::image as wire;
use api::image::images_server::{Images, ImagesServer};
use tonic::{Request, Response, Status, Streaming};

use super::service::{ImagesService, ResponseStream};
use super::{cluster_backup, declared_volumes, names, registry, registry_tunnel, remote, save};

impl ImagesService {
    /// Wraps the service in a tonic server with the same message size limit as clients use.
    pub fn into_server(self) -> ImagesServer<Self> {
        ImagesServer::new(self).max_decoding_message_size(api::client::MESSAGE_MAX)
    }

    /// Starts to pull a base image for the client's build, which has checked the name.
    pub async fn pull_base(&self, request: wire::PullRequest) -> Result<ResponseStream<wire::Progress>, Status> {
        registry::pull(self, request).await
    }

    /// Like [`ImagesService::pull_base`], but records the image in the build cache as `key` instead of tagging it.
    pub fn pull_to_cache(&self, request: ::registry::PullRequest, key: oci::Digest) -> ResponseStream<wire::Progress> {
        registry::pull_to_cache(self, request, key)
    }

    /// Starts to push the result of the client's build, which has checked the name. The images must be IDs.
    pub fn push_built(
        &self,
        request: wire::PushRequest,
        options: ::registry::PushOptions,
    ) -> Result<ResponseStream<wire::Progress>, Status> {
        registry::start_push(self, request, options)
    }
}

/// Implements each RPC by calling the function of the same name in the given module.
macro_rules! delegate {
    ($($module:ident :: $name:ident ($request:ty) -> $reply:ty;)+) => {
        #[tonic::async_trait]
        impl Images for ImagesService {
            type SaveStream = ResponseStream<wire::SaveChunk>;
            type ReadBlobStream = ResponseStream<wire::SaveChunk>;
            type RegistryTunnelStream = ResponseStream<TunnelData>;
            type PullStream = ResponseStream<wire::Progress>;
            type PushStream = ResponseStream<wire::Progress>;

            $(async fn $name(&self, request: Request<$request>) -> Result<Response<$reply>, Status> {
                let service = self.for_request(&request);
                match $module::$name(&service, request.into_inner()).await {
                    Ok(reply) => Ok(Response::new(reply)),
                    Err(status) => Err(service.explain_space(status).await),
                }
            })+
        }
    };
}

delegate! {
    names::tag(wire::TagRequest) -> wire::TagResponse;
    names::history(wire::HistoryRequest) -> wire::HistoryResponse;
    names::prune(wire::PruneRequest) -> wire::PruneResponse;
    save::save(wire::SaveRequest) -> ResponseStream<wire::SaveChunk>;
    cluster_backup::describe_image(wire::DescribeImageRequest) -> api::backup::SavedImage;
    cluster_backup::read_blob(wire::ReadBlobRequest) -> ResponseStream<wire::SaveChunk>;
    registry_tunnel::registry_tunnel(Streaming<TunnelData>) -> ResponseStream<TunnelData>;
    registry::pull(wire::PullRequest) -> ResponseStream<wire::Progress>;
    registry::push(wire::PushRequest) -> ResponseStream<wire::Progress>;
    registry::login(wire::LoginRequest) -> wire::LoginResponse;
    registry::get_registries(wire::GetRegistriesRequest) -> wire::GetRegistriesResponse;
    registry::resolve(wire::ResolveRequest) -> wire::ResolveResponse;
    registry::pin(wire::PinRequest) -> wire::PinResponse;
    declared_volumes::get_declared_volumes(wire::GetDeclaredVolumesRequest) -> wire::GetDeclaredVolumesResponse;
    registry::distribute(wire::DistributeRequest) -> wire::DistributeResponse;
    remote::inspect_distribution(wire::InspectDistributionRequest) -> wire::InspectDistributionResponse;
    remote::search(wire::SearchRequest) -> wire::SearchResponse;
    registry::list_pulls(wire::ListPullsRequest) -> wire::ListPullsResponse;
}

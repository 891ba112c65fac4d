//! The node's gRPC services, including `orca.node.v1.Node` and `orca.network.v1.Networks`.
//!
//! - [`containers`]: container lifecycle and listing.
//! - [`logs`], [`attach`], [`exec`]: streams, built on [`session`].
//! - [`files`]: `orca.files.v1.Files`, built on [`crate::files`].
//! - [`build`]: the Dockerfile builder.
//! - [`images`], [`upload`], [`volumes`], [`networks`], [`usage`]: images, volumes, networks and disk usage.
//! - [`node`], [`preflight`], [`reset`]: operations on the entire node.
//! - [`status`], [`view`]: pure conversions of errors to gRPC statuses and of agent state to messages.

mod attach;
mod build;
mod containers;
mod events;
mod exec;
mod files;
mod images;
mod logs;
mod networks;
mod node;
mod preflight;
mod reset;
mod session;
mod stats;
pub mod status;
mod upload;
mod usage;
mod view;
mod volumes;

pub use build::clean_up as clean_up_builds;
pub use containers::is_up;
pub use images::ImagesService;
pub use networks::{create_request, prunes};

use std::path::PathBuf;
use std::sync::Arc;

use api::files::files_server::FilesServer;
use api::node as wire;
use api::node::node_server::{Node, NodeServer};
use model::{ContainerId, NodeDescription};
use tokio::sync::Notify;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::Error;
use crate::bypass::Desk;
use crate::containers::Containers;
use crate::network::Networks;

/// A server-streaming response. The channel is bounded, so a slow client applies backpressure.
type Outgoing<T> = ReceiverStream<Result<T, Status>>;
/// The result of an RPC handler.
type Reply<T> = Result<Response<T>, Status>;

/// The dependencies of [`NodeService`].
#[derive(Clone)]
pub struct NodeParts {
    /// The container manager, which also gives access to images and volumes.
    pub containers: Containers,
    /// The network controller. It has the ports that services publish and is torn down on reset.
    pub networks: Arc<Networks>,
    /// The node's current ID.
    pub id: crate::session::CurrentId,
    /// The description that the node reports about itself.
    pub description: NodeDescription,
    /// The daemon's data directory.
    pub data_dir: PathBuf,
    /// Notified when a reset completes, which makes the daemon exit.
    pub shutdown: Arc<Notify>,
}

/// The implementation of the `orca.node.v1.Node` gRPC service.
#[derive(Clone)]
pub struct NodeService {
    parts: Arc<NodeParts>,
    execs: Arc<exec::Execs>,
    desk: Arc<Desk>,
}

impl NodeService {
    pub fn new(parts: NodeParts) -> Self {
        Self { parts: Arc::new(parts), execs: Arc::default(), desk: Arc::default() }
    }

    /// Returns the broker from which local clients get pipes for their execs.
    pub fn desk(&self) -> Arc<Desk> {
        self.desk.clone()
    }

    /// Wraps the service in a tonic server with the same message size limit as clients use.
    pub fn into_server(self) -> NodeServer<Self> {
        NodeServer::new(self).max_decoding_message_size(api::client::MESSAGE_MAX)
    }

    /// Returns a tonic server for `orca.files.v1.Files`.
    pub fn files_server(&self) -> FilesServer<Self> {
        FilesServer::new(self.clone()).max_decoding_message_size(api::client::MESSAGE_MAX)
    }

    fn containers(&self) -> &Containers {
        &self.parts.containers
    }

    /// Resolves a container name, ID or ID prefix.
    fn resolve(&self, text: &str) -> Result<ContainerId, Status> {
        Ok(self.containers().resolve(text)?)
    }
}

/// Runs blocking disk I/O on the blocking thread pool. `what` describes the work in the error if the thread fails.
async fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> crate::Result<T> + Send + 'static,
) -> crate::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Error::Thread(what))?
}

/// Converts a terminal size to the shim's type.
fn terminal_size(size: wire::TerminalSize) -> Result<model::shim::TerminalSize, Status> {
    let fit = |value: u32| {
        u16::try_from(value)
            .map_err(|_| Status::invalid_argument(format!("a terminal cannot have {value} rows or columns")))
    };
    Ok(model::shim::TerminalSize { rows: fit(size.rows)?, cols: fit(size.columns)? })
}

/// Implements each RPC by calling the function of the same name in the given submodule.
macro_rules! delegate {
    ($($module:ident :: $name:ident ($request:ty) -> $reply:ty;)+) => {
        #[tonic::async_trait]
        impl Node for NodeService {
            type LogsStream = Outgoing<wire::LogRecord>;
            type ReadLogsStream = Outgoing<wire::LogBatch>;
            type AttachStream = Outgoing<wire::StreamOutput>;
            type ExecStream = Outgoing<wire::StreamOutput>;
            type StatsStream = Outgoing<wire::StatsReply>;
            type EventsStream = Outgoing<wire::Event>;

            $(async fn $name(&self, request: Request<$request>) -> Reply<$reply> {
                $module::$name(self, request.into_inner()).await.map(Response::new)
            })+
        }
    };
}

delegate! {
    node::get_node(wire::GetNodeRequest) -> wire::GetNodeReply;
    preflight::preflight(wire::PreflightRequest) -> wire::PreflightReply;
    reset::reset(wire::ResetRequest) -> wire::ResetReply;
    containers::create_container(wire::CreateContainerRequest) -> wire::CreateContainerReply;
    containers::start_container(wire::StartContainerRequest) -> wire::StartContainerReply;
    containers::stop_container(wire::StopContainerRequest) -> wire::StopContainerReply;
    containers::restart_container(wire::RestartContainerRequest) -> wire::RestartContainerReply;
    containers::kill_container(wire::KillContainerRequest) -> wire::KillContainerReply;
    containers::remove_container(wire::RemoveContainerRequest) -> wire::RemoveContainerReply;
    containers::pause_container(wire::PauseContainerRequest) -> wire::PauseContainerReply;
    containers::unpause_container(wire::UnpauseContainerRequest) -> wire::UnpauseContainerReply;
    containers::rename_container(wire::RenameContainerRequest) -> wire::RenameContainerReply;
    containers::update_container(wire::UpdateContainerRequest) -> wire::UpdateContainerReply;
    containers::top_container(wire::TopContainerRequest) -> wire::TopContainerReply;
    stats::stats(wire::StatsRequest) -> Outgoing<wire::StatsReply>;
    events::events(wire::EventsRequest) -> Outgoing<wire::Event>;
    containers::list_containers(wire::ListContainersRequest) -> wire::ListContainersReply;
    containers::inspect_container(wire::InspectContainerRequest) -> wire::Container;
    containers::wait_container(wire::WaitContainerRequest) -> wire::WaitContainerReply;
    containers::resize_container(wire::ResizeContainerRequest) -> wire::ResizeContainerReply;
    logs::logs(wire::LogsRequest) -> Outgoing<wire::LogRecord>;
    logs::read_logs(wire::LogsRequest) -> Outgoing<wire::LogBatch>;
    attach::attach(Streaming<wire::AttachInput>) -> Outgoing<wire::StreamOutput>;
    exec::exec(Streaming<wire::ExecInput>) -> Outgoing<wire::StreamOutput>;
    images::import_image(Streaming<wire::ImportImageRequest>) -> wire::ImportImageReply;
    images::load_image(Streaming<wire::LoadImageRequest>) -> wire::LoadImageReply;
    images::list_images(wire::ListImagesRequest) -> wire::ListImagesReply;
    images::inspect_image(wire::InspectImageRequest) -> wire::Image;
    images::missing_images(wire::MissingImagesRequest) -> wire::MissingImagesReply;
    images::remove_image(wire::RemoveImageRequest) -> wire::RemoveImageReply;
    volumes::list_volumes(wire::ListVolumesRequest) -> wire::ListVolumesReply;
    volumes::create_volume(wire::CreateVolumeRequest) -> wire::Volume;
    volumes::inspect_volume(wire::InspectVolumeRequest) -> wire::Volume;
    volumes::remove_volume(wire::RemoveVolumeRequest) -> wire::RemoveVolumeReply;
    volumes::prune_volumes(wire::PruneVolumesRequest) -> wire::PruneVolumesReply;
}

//! The node's gRPC services, including `orca.node.v1.Node` and `orca.network.v1.Networks`.
//!
//! - [`containers`]: container lifecycle and listing.
//! - [`logs`], [`live_output`], [`attach`], [`exec`]: streams, built on [`session`].
//! - [`removed_logs`]: the logs of removed tasks.
//! - [`files`]: `orca.files.v1.Files`, built on [`crate::files`].
//! - [`images`], [`upload`], [`volumes`], [`networks`], [`disk_usage`]: images, volumes, networks and disk usage.
//! - [`volume_backup`]: snapshots, exports and imports of volumes.
//! - [`backups`]: the backups and restores that the leader orders.
//! - [`node`], [`preflight`], [`reset`]: operations on the entire node.
//! - [`visible`]: the objects that a client may read.
//! - [`status`], [`convert`]: pure conversions of errors to gRPC statuses and of agent state to messages.

mod access_logs;
mod attach;
mod backups;
mod containers;
mod convert;
mod disk_usage;
mod events;
mod exec;
mod files;
mod findings;
mod history;
mod images;
mod live_output;
mod logs;
mod networks;
mod node;
mod orders;
mod port_forward;
mod preflight;
mod removed_logs;
mod reset;
mod shared_hosts;
mod stats;
pub mod status;
mod stdio;
pub mod upload;
mod visible;
mod volume_backup;
mod volumes;
mod wait;

pub use images::{ImageAccess, ImagesService, StoredCredentials, TenantSource, credentials};

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use api::exec_fastpath::PipeBroker;
use api::files::files_server::FilesServer;
use api::node as wire;
use api::node::node_server::{self, NodeServer};
use model::ContainerId;
use model::access::{ReadScope, Scope};
use tokio::sync::Notify;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::visible::Visible;
use crate::containers::ContainerManager;
use crate::node::Node;
use crate::offload::blocking;

/// A server-streaming response. The channel is bounded, so a slow client applies backpressure.
type ResponseStream<T> = ReceiverStream<Result<T, Status>>;
/// The result of an RPC handler.
type RpcResult<T> = Result<Response<T>, Status>;

/// The dependencies of [`NodeService`].
#[derive(Clone)]
pub struct NodeParts {
    pub node: Arc<Node>,
    /// The node's current ID.
    pub id: crate::managers::CurrentId,
    /// The daemon's data directory.
    pub data_dir: PathBuf,
    /// Notified when a reset completes, which makes the daemon exit.
    pub shutdown: Arc<Notify>,
    /// Applies the `--change` instructions of a commit or import. This is a callback because the Dockerfile parser is
    /// in the `builder` crate, which depends on this crate.
    pub apply_changes: fn(&mut oci::manifest::RunConfig, &[String]) -> image::Result<()>,
}

/// The implementation of the `orca.node.v1.Node` gRPC service.
#[derive(Clone)]
pub struct NodeService {
    parts: Arc<NodeParts>,
    execs: Arc<exec::ActiveExecs>,
    forwards: Arc<port_forward::Slots>,
    pipe_broker: Arc<PipeBroker>,
    scope: Arc<ReadScope>,
    /// The stacks that the client may change, unless it is an admin.
    deployer: Option<Scope>,
    image_access: ImageAccess,
}

impl NodeService {
    pub fn new(parts: NodeParts) -> Self {
        Self {
            image_access: ImageAccess::new(&parts.node, &Request::new(())),
            parts: Arc::new(parts),
            execs: Arc::default(),
            forwards: Arc::default(),
            pipe_broker: Arc::default(),
            scope: Arc::new(ReadScope::All),
            deployer: None,
        }
    }

    /// Returns the broker that hands out pipes, through which local clients exchange data directly with an exec
    /// process.
    pub fn pipe_broker(&self) -> Arc<PipeBroker> {
        self.pipe_broker.clone()
    }

    /// Wraps the service in a tonic server with the same message size limit as clients use.
    pub fn into_server(self) -> NodeServer<Self> {
        NodeServer::new(self).max_decoding_message_size(api::client::MESSAGE_MAX)
    }

    /// Returns a tonic server for `orca.files.v1.Files`.
    pub fn files_server(&self) -> FilesServer<Self> {
        FilesServer::new(self.clone()).max_decoding_message_size(api::client::MESSAGE_MAX)
    }

    fn node(&self) -> &Arc<Node> {
        &self.parts.node
    }

    fn containers(&self) -> &ContainerManager {
        &self.parts.node.containers
    }

    /// Returns a copy of the service that shows only what the client of `request` may read.
    fn for_request<T>(&self, request: &Request<T>) -> Self {
        Self {
            scope: Arc::new(api::read_scope::of(request)),
            deployer: request.extensions().get::<Scope>().cloned(),
            image_access: ImageAccess::new(self.node(), request),
            ..self.clone()
        }
    }

    /// Checks that the client is an admin, or that the container is a task that is confined to one of its stacks.
    fn check_confined(&self, view: &crate::record::ContainerView) -> Result<(), Status> {
        let Some(scope) = &self.deployer else { return Ok(()) };
        let stack = view.spec.labels.get(model::confinement::CONFINED_LABEL);
        if view.task.is_some() && stack.is_some_and(|stack| scope.includes(stack)) {
            return Ok(());
        }

        Err(Status::permission_denied(format!(
            "permission denied: {} is not a task that a deployer of your stacks has deployed; ask an admin",
            view.name
        )))
    }

    /// Adds what takes the disk space to an error about space.
    async fn explain_space(&self, status: Status) -> Status {
        crate::space::explain_status(&self.parts.data_dir, crate::space::Reader::of(&self.scope), status).await
    }

    fn visible(&self) -> Visible {
        Visible::new(self.node(), &self.scope)
    }

    /// Resolves a name, ID or ID prefix among the containers that the client may read.
    fn resolve(&self, text: &str) -> Result<ContainerId, Status> {
        Ok(self.visible().resolve(text)?)
    }
}

/// Converts a terminal size to the shim's type.
fn terminal_size(size: wire::TerminalSize) -> Result<model::shim::TerminalSize, Status> {
    let to_u16 = |value: u32| {
        u16::try_from(value)
            .map_err(|_| Status::invalid_argument(format!("a terminal cannot have {value} rows or columns")))
    };
    Ok(model::shim::TerminalSize { rows: to_u16(size.rows)?, cols: to_u16(size.columns)? })
}

/// Implements each RPC by calling the function of the same name in the given submodule.
macro_rules! delegate {
    ($($module:ident :: $name:ident ($request:ty) -> $reply:ty;)+) => {
        #[tonic::async_trait]
        impl node_server::Node for NodeService {
            type LogsBatchedStream = ResponseStream<wire::LogBatch>;
            type AccessLogsStream = ResponseStream<wire::AccessLogBatch>;
            type FollowOutputStream = ResponseStream<wire::LiveOutput>;
            type AttachStream = ResponseStream<wire::StreamOutput>;
            type AttachOneOffStream = ResponseStream<wire::StreamOutput>;
            type ExecStream = ResponseStream<wire::StreamOutput>;
            type PortForwardStream = ResponseStream<wire::ForwardMessage>;
            type SubscribeWaitStream = ResponseStream<wire::WaitContainerResponse>;
            type StatsStream = ResponseStream<wire::StatsResponse>;
            type ExportVolumeStream = ResponseStream<wire::VolumeChunk>;
            type EventsStream = ResponseStream<wire::Event>;

            $(async fn $name(&self, request: Request<$request>) -> RpcResult<$reply> {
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
    node::get_node(wire::GetNodeRequest) -> wire::GetNodeResponse;
    disk_usage::get_disk_usage(wire::GetDiskUsageRequest) -> wire::GetDiskUsageResponse;
    preflight::preflight(wire::PreflightRequest) -> wire::PreflightResponse;
    reset::reset(wire::ResetRequest) -> wire::ResetResponse;
    containers::create_container(wire::CreateContainerRequest) -> wire::CreateContainerResponse;
    containers::start_container(wire::StartContainerRequest) -> wire::StartContainerResponse;
    containers::stop_container(wire::StopContainerRequest) -> wire::StopContainerResponse;
    containers::hold_container(wire::HoldContainerRequest) -> wire::HoldContainerResponse;
    containers::renew_holds(wire::RenewHoldsRequest) -> wire::RenewHoldsResponse;
    containers::restart_container(wire::RestartContainerRequest) -> wire::RestartContainerResponse;
    containers::kill_container(wire::KillContainerRequest) -> wire::KillContainerResponse;
    containers::remove_container(wire::RemoveContainerRequest) -> wire::RemoveContainerResponse;
    containers::remove_link(wire::RemoveLinkRequest) -> wire::RemoveLinkResponse;
    containers::record_container_prune(wire::RecordContainerPruneRequest) -> wire::RecordContainerPruneResponse;
    containers::pause_container(wire::PauseContainerRequest) -> wire::PauseContainerResponse;
    containers::unpause_container(wire::UnpauseContainerRequest) -> wire::UnpauseContainerResponse;
    containers::rename_container(wire::RenameContainerRequest) -> wire::RenameContainerResponse;
    containers::update_container(wire::UpdateContainerRequest) -> wire::UpdateContainerResponse;
    containers::top_container(wire::TopContainerRequest) -> wire::TopContainerResponse;
    stats::stats(wire::StatsRequest) -> ResponseStream<wire::StatsResponse>;
    history::read_metrics(wire::ReadMetricsRequest) -> wire::ReadMetricsResponse;
    events::events(wire::EventsRequest) -> ResponseStream<wire::Event>;
    containers::list_containers(wire::ListContainersRequest) -> wire::ListContainersResponse;
    containers::inspect_container(wire::InspectContainerRequest) -> wire::Container;
    wait::subscribe_wait(wire::WaitContainerRequest) -> ResponseStream<wire::WaitContainerResponse>;
    wait::wait_container(wire::WaitContainerRequest) -> wire::WaitContainerResponse;
    containers::resize_container(wire::ResizeContainerRequest) -> wire::ResizeContainerResponse;
    logs::logs_batched(wire::LogsRequest) -> ResponseStream<wire::LogBatch>;
    access_logs::access_logs(wire::AccessLogsRequest) -> ResponseStream<wire::AccessLogBatch>;
    live_output::follow_output(wire::FollowOutputRequest) -> ResponseStream<wire::LiveOutput>;
    attach::attach(Streaming<wire::AttachInput>) -> ResponseStream<wire::StreamOutput>;
    attach::attach_one_off(Streaming<wire::AttachInput>) -> ResponseStream<wire::StreamOutput>;
    exec::create_exec(wire::ExecStart) -> wire::CreateExecResponse;
    exec::exec(Streaming<wire::ExecInput>) -> ResponseStream<wire::StreamOutput>;
    port_forward::port_forward(Streaming<wire::ForwardMessage>) -> ResponseStream<wire::ForwardMessage>;
    images::import_image(Streaming<wire::ImportImageRequest>) -> wire::ImportImageResponse;
    images::load_image(Streaming<wire::LoadImageRequest>) -> wire::LoadImageResponse;
    images::list_images(wire::ListImagesRequest) -> wire::ListImagesResponse;
    images::inspect_image(wire::InspectImageRequest) -> wire::Image;
    images::missing_images(wire::MissingImagesRequest) -> wire::MissingImagesResponse;
    images::remove_image(wire::RemoveImageRequest) -> wire::RemoveImageResponse;
    volumes::list_volumes(wire::ListVolumesRequest) -> wire::ListVolumesResponse;
    volumes::create_volume(wire::CreateVolumeRequest) -> wire::Volume;
    volumes::recreate_volume(wire::RecreateVolumeRequest) -> wire::RecreateVolumeResponse;
    volumes::inspect_volume(wire::InspectVolumeRequest) -> wire::Volume;
    volumes::check_volume_move(wire::CheckVolumeMoveRequest) -> wire::CheckVolumeMoveResponse;
    volumes::remove_volume(wire::RemoveVolumeRequest) -> wire::RemoveVolumeResponse;
    volumes::prune_volumes(wire::PruneVolumesRequest) -> wire::PruneVolumesResponse;
    volume_backup::create_volume_snapshot(wire::VolumeSnapshotRequest) -> wire::VolumeSnapshot;
    volume_backup::list_volume_snapshots(wire::ListVolumeSnapshotsRequest) -> wire::ListVolumeSnapshotsResponse;
    volume_backup::restore_volume_snapshot(wire::VolumeSnapshotRequest) -> wire::ReplaceVolumeResponse;
    volume_backup::remove_volume_snapshot(wire::VolumeSnapshotRequest) -> wire::RemoveVolumeResponse;
    volume_backup::export_volume(wire::ExportVolumeRequest) -> ResponseStream<wire::VolumeChunk>;
    volume_backup::import_volume(Streaming<wire::ImportVolumeRequest>) -> wire::ReplaceVolumeResponse;
}

/// Returns whether `labels` contains all `wanted` labels. An empty wanted value matches any value.
fn has_labels(labels: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) -> bool {
    wanted.iter().all(|(key, value)| labels.get(key).is_some_and(|found| value.is_empty() || found == value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_label_filters_must_match() {
        let map = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect::<BTreeMap<_, _>>()
        };
        let labels = map(&[("a", "1"), ("b", "")]);
        assert!(has_labels(&labels, &map(&[])));
        assert!(has_labels(&labels, &map(&[("a", ""), ("b", "")])));
        assert!(!has_labels(&labels, &map(&[("a", "2")])));
        assert!(!has_labels(&labels, &map(&[("a", "1"), ("c", "")])));
    }
}

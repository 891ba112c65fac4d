//! CRI's runtime service.

use std::sync::Arc;
use std::time::Duration;

use agent::bundle::{BUILT_IN_RUNTIME, RECURSIVE_READ_ONLY};
use agent::containers::MemberView;
use agent::offload::blocking;
use agent::pods::{CniDirs, Sandbox};
use agent::{Node, shim_client};
use k8s_cri::v1 as wire;
use k8s_cri::v1::runtime_service_server::RuntimeService;
use tonic::{Request, Response};

use crate::convert::{self, container, has_labels, metrics, sandbox, stats};
use crate::exec;
use crate::status::{Result, complete, from_pods, if_found, required, unsupported};
use crate::streaming::{self, Operation};

/// The version of the kubelet's interface that every runtime reports.
const KUBELET_API_VERSION: &str = "0.1.0";

/// Selects the sandboxes that are ready.
const READY: Option<wire::PodSandboxStateValue> =
    Some(wire::PodSandboxStateValue { state: wire::PodSandboxState::SandboxReady as i32 });

/// The handlers of the runtime service.
pub struct Runtime {
    pub node: Arc<Node>,
    pub cni: CniDirs,
    pub streams: Arc<streaming::Server>,
}

impl Runtime {
    fn sandboxes(&self, filter: wire::PodSandboxFilter) -> Vec<Arc<Sandbox>> {
        let mut sandboxes = self.node.pods.sandboxes();
        sandboxes.retain(|it| {
            it.record.id.to_string().starts_with(&filter.id)
                && filter.state.is_none_or(|wanted| wanted.state() == sandbox::state(it))
                && has_labels(&filter.label_selector, |key| it.record.spec.labels.get(key))
        });
        sandboxes
    }

    fn containers(&self, filter: wire::ContainerFilter) -> Vec<MemberView> {
        let is_selected = |view: &MemberView| {
            let labels = container::description(view).labels;
            has_labels(&filter.label_selector, |key| labels.get(key))
        };

        let mut members = self.node.pods.members(filter.pod_sandbox_id.parse().ok());
        members.retain(|view| {
            view.id.to_string().starts_with(&filter.id)
                && view.member.sandbox.to_string().starts_with(&filter.pod_sandbox_id)
                && filter.state.is_none_or(|wanted| wanted.state() == container::state(view))
                && (filter.label_selector.is_empty() || is_selected(view))
        });
        members
    }

    /// Runs blocking `work` on the node.
    async fn read<T: Send + 'static>(&self, work: impl FnOnce(&Node) -> T + Send + 'static) -> Result<T> {
        let node = self.node.clone();
        Ok(blocking("serving the kubelet", move || Ok(work(&node))).await?)
    }

    /// Returns the names by which a `RuntimeClass` can select a runtime. The empty one stands for the default.
    fn handlers(&self) -> Vec<wire::RuntimeHandler> {
        let host = &self.node.host;
        let handler = |name: String, recursive_read_only_mounts| wire::RuntimeHandler {
            name,
            features: Some(wire::RuntimeHandlerFeatures { recursive_read_only_mounts, user_namespaces: false }),
        };

        let built_in = ["", BUILT_IN_RUNTIME].map(|name| handler(name.into(), host.kernel >= RECURSIVE_READ_ONLY));
        built_in.into_iter().chain(host.runtimes.read().keys().map(|name| handler(name.clone(), false))).collect()
    }
}

#[tonic::async_trait]
impl RuntimeService for Runtime {
    type GetContainerEventsStream = futures::stream::Empty<Result<wire::ContainerEventResponse>>;

    async fn version(&self, _: Request<wire::VersionRequest>) -> Result<Response<wire::VersionResponse>> {
        Ok(Response::new(wire::VersionResponse {
            version: KUBELET_API_VERSION.into(),
            runtime_name: "orca".into(),
            runtime_version: env!("CARGO_PKG_VERSION").into(),
            runtime_api_version: "v1".into(),
        }))
    }

    async fn status(&self, _: Request<wire::StatusRequest>) -> Result<Response<wire::StatusResponse>> {
        let cni = self.cni.clone();
        let problem = self.read(move |_| cni.check().err()).await?;
        let runtime = wire::RuntimeCondition { r#type: "RuntimeReady".into(), status: true, ..Default::default() };
        let network = wire::RuntimeCondition {
            r#type: "NetworkReady".into(),
            status: problem.is_none(),
            reason: problem.as_ref().map_or("", |_| "NetworkPluginNotReady").into(),
            message: problem.map(|error| error.to_string()).unwrap_or_default(),
        };

        Ok(Response::new(wire::StatusResponse {
            status: Some(wire::RuntimeStatus { conditions: vec![runtime, network] }),
            runtime_handlers: self.handlers(),
            features: Some(wire::RuntimeFeatures { supplemental_groups_policy: true }),
            ..Default::default()
        }))
    }

    async fn runtime_config(
        &self,
        _: Request<wire::RuntimeConfigRequest>,
    ) -> Result<Response<wire::RuntimeConfigResponse>> {
        let driver =
            if self.node.pods.uses_slices() { wire::CgroupDriver::Systemd } else { wire::CgroupDriver::Cgroupfs };
        let linux = wire::LinuxRuntimeConfiguration { cgroup_driver: driver.into() };
        Ok(Response::new(wire::RuntimeConfigResponse { linux: Some(linux) }))
    }

    /// Ignores the pod CIDR, because the CNI configuration decides the addresses.
    async fn update_runtime_config(
        &self,
        _: Request<wire::UpdateRuntimeConfigRequest>,
    ) -> Result<Response<wire::UpdateRuntimeConfigResponse>> {
        Ok(Response::new(wire::UpdateRuntimeConfigResponse {}))
    }

    async fn run_pod_sandbox(
        &self,
        request: Request<wire::RunPodSandboxRequest>,
    ) -> Result<Response<wire::RunPodSandboxResponse>> {
        let (spec, dns) = sandbox::spec(request.into_inner())?;
        let pods = self.node.pods.clone();
        let cni = self.cni.clone();

        let id = complete(async move { pods.run(spec, dns, &cni).await }).await?;
        Ok(Response::new(wire::RunPodSandboxResponse { pod_sandbox_id: id.to_string() }))
    }

    async fn stop_pod_sandbox(
        &self,
        request: Request<wire::StopPodSandboxRequest>,
    ) -> Result<Response<wire::StopPodSandboxResponse>> {
        let pods = self.node.pods.clone();
        if let Some(sandbox) = if_found(pods.sandbox(&request.get_ref().pod_sandbox_id))? {
            complete(async move { pods.stop(&sandbox).await }).await?;
        }
        Ok(Response::new(wire::StopPodSandboxResponse {}))
    }

    async fn remove_pod_sandbox(
        &self,
        request: Request<wire::RemovePodSandboxRequest>,
    ) -> Result<Response<wire::RemovePodSandboxResponse>> {
        let pods = self.node.pods.clone();
        if let Some(sandbox) = if_found(pods.sandbox(&request.get_ref().pod_sandbox_id))? {
            complete(async move { pods.remove(&sandbox).await }).await?;
        }
        Ok(Response::new(wire::RemovePodSandboxResponse {}))
    }

    async fn pod_sandbox_status(
        &self,
        request: Request<wire::PodSandboxStatusRequest>,
    ) -> Result<Response<wire::PodSandboxStatusResponse>> {
        let found = self.node.pods.sandbox(&request.get_ref().pod_sandbox_id).map_err(from_pods)?;
        Ok(Response::new(wire::PodSandboxStatusResponse {
            status: Some(sandbox::status(&found)),
            ..Default::default()
        }))
    }

    async fn list_pod_sandbox(
        &self,
        request: Request<wire::ListPodSandboxRequest>,
    ) -> Result<Response<wire::ListPodSandboxResponse>> {
        let sandboxes = self.sandboxes(request.into_inner().filter.unwrap_or_default());
        let items = sandboxes.iter().map(|it| sandbox::summary(it)).collect();
        Ok(Response::new(wire::ListPodSandboxResponse { items }))
    }

    async fn create_container(
        &self,
        request: Request<wire::CreateContainerRequest>,
    ) -> Result<Response<wire::CreateContainerResponse>> {
        let wire::CreateContainerRequest { pod_sandbox_id, config, .. } = request.into_inner();
        let config = required("container config", config)?;
        let pods = self.node.pods.clone();
        let sandbox = pods.sandbox(&pod_sandbox_id).map_err(from_pods)?;

        let sandbox_id = sandbox.record.id;
        let new = self.read(move |_| container::new_member(sandbox_id, config)).await??;
        let id = complete(async move { pods.create_member(&sandbox, new).await }).await?;
        Ok(Response::new(wire::CreateContainerResponse { container_id: id.to_string() }))
    }

    async fn start_container(
        &self,
        request: Request<wire::StartContainerRequest>,
    ) -> Result<Response<wire::StartContainerResponse>> {
        let pods = self.node.pods.clone();
        let view = pods.member(&request.get_ref().container_id).map_err(from_pods)?;

        complete(async move { pods.start_member(&view).await }).await?;
        Ok(Response::new(wire::StartContainerResponse {}))
    }

    async fn stop_container(
        &self,
        request: Request<wire::StopContainerRequest>,
    ) -> Result<Response<wire::StopContainerResponse>> {
        let wire::StopContainerRequest { container_id, timeout } = request.into_inner();
        let grace = Duration::from_secs(timeout.clamp(0, u32::MAX.into()).unsigned_abs());

        let pods = self.node.pods.clone();
        if let Some(view) = if_found(pods.member(&container_id))? {
            complete(async move { pods.stop_member(&view, grace).await }).await?;
        }
        Ok(Response::new(wire::StopContainerResponse {}))
    }

    async fn remove_container(
        &self,
        request: Request<wire::RemoveContainerRequest>,
    ) -> Result<Response<wire::RemoveContainerResponse>> {
        let pods = self.node.pods.clone();
        if let Some(view) = if_found(pods.member(&request.get_ref().container_id))? {
            complete(async move { pods.remove_member(view.id).await }).await?;
        }
        Ok(Response::new(wire::RemoveContainerResponse {}))
    }

    async fn list_containers(
        &self,
        request: Request<wire::ListContainersRequest>,
    ) -> Result<Response<wire::ListContainersResponse>> {
        let members = self.containers(request.into_inner().filter.unwrap_or_default());
        Ok(Response::new(wire::ListContainersResponse { containers: members.iter().map(container::summary).collect() }))
    }

    async fn container_status(
        &self,
        request: Request<wire::ContainerStatusRequest>,
    ) -> Result<Response<wire::ContainerStatusResponse>> {
        let view = self.node.pods.member(&request.get_ref().container_id).map_err(from_pods)?;
        let image_id = view.image_id.clone();
        let image = self.read(move |node| convert::image::find(&node.images, &image_id)).await??;
        let user = self.node.pods.user_of(view.id).await.map(|user| wire::LinuxContainerUser {
            uid: user.uid().into(),
            gid: user.gid().into(),
            supplemental_groups: user.additional_gids().iter().flatten().map(|gid| i64::from(*gid)).collect(),
        });

        let status = Some(container::status(&view, image, user));
        Ok(Response::new(wire::ContainerStatusResponse { status, ..Default::default() }))
    }

    async fn update_container_resources(
        &self,
        request: Request<wire::UpdateContainerResourcesRequest>,
    ) -> Result<Response<wire::UpdateContainerResourcesResponse>> {
        let wire::UpdateContainerResourcesRequest { container_id, linux, .. } = request.into_inner();
        let id = self.node.pods.member(&container_id).map_err(from_pods)?.id;
        let change = container::limit_change(required("resources", linux)?);

        let containers = self.node.containers.clone();
        complete(async move { Ok(containers.update(id, change).await?) }).await?;
        Ok(Response::new(wire::UpdateContainerResourcesResponse {}))
    }

    async fn reopen_container_log(
        &self,
        request: Request<wire::ReopenContainerLogRequest>,
    ) -> Result<Response<wire::ReopenContainerLogResponse>> {
        let id = exec::running(&self.node, &request.get_ref().container_id)?.id;
        shim_client::reopen_log(&self.node.containers.bundle(id)).await.map_err(agent::Error::from)?;
        Ok(Response::new(wire::ReopenContainerLogResponse {}))
    }

    async fn exec_sync(&self, request: Request<wire::ExecSyncRequest>) -> Result<Response<wire::ExecSyncResponse>> {
        exec::run(&self.node, request.into_inner()).await.map(Response::new)
    }

    async fn exec(&self, request: Request<wire::ExecRequest>) -> Result<Response<wire::ExecResponse>> {
        let url = self.streams.offer(Operation::exec(&self.node, request.into_inner())?)?;
        Ok(Response::new(wire::ExecResponse { url }))
    }

    async fn attach(&self, request: Request<wire::AttachRequest>) -> Result<Response<wire::AttachResponse>> {
        let url = self.streams.offer(Operation::attach(&self.node, request.into_inner())?)?;
        Ok(Response::new(wire::AttachResponse { url }))
    }

    async fn port_forward(
        &self,
        request: Request<wire::PortForwardRequest>,
    ) -> Result<Response<wire::PortForwardResponse>> {
        let url = self.streams.offer(Operation::port_forward(&self.node, request.into_inner())?)?;
        Ok(Response::new(wire::PortForwardResponse { url }))
    }

    async fn container_stats(
        &self,
        request: Request<wire::ContainerStatsRequest>,
    ) -> Result<Response<wire::ContainerStatsResponse>> {
        let view = self.node.pods.member(&request.get_ref().container_id).map_err(from_pods)?;
        let stats = self.read(move |node| stats::of_container(node, &view)).await?;
        Ok(Response::new(wire::ContainerStatsResponse { stats: Some(stats) }))
    }

    async fn list_container_stats(
        &self,
        request: Request<wire::ListContainerStatsRequest>,
    ) -> Result<Response<wire::ListContainerStatsResponse>> {
        let wire::ContainerStatsFilter { id, pod_sandbox_id, label_selector } =
            request.into_inner().filter.unwrap_or_default();
        let members = self.containers(wire::ContainerFilter { id, pod_sandbox_id, label_selector, state: None });

        let stats = self.read(move |node| members.iter().map(|view| stats::of_container(node, view)).collect()).await?;
        Ok(Response::new(wire::ListContainerStatsResponse { stats }))
    }

    async fn pod_sandbox_stats(
        &self,
        request: Request<wire::PodSandboxStatsRequest>,
    ) -> Result<Response<wire::PodSandboxStatsResponse>> {
        let sandbox = self.node.pods.sandbox(&request.get_ref().pod_sandbox_id).map_err(from_pods)?;
        sandbox.check_ready().map_err(from_pods)?;

        let stats = self.read(move |node| stats::of_sandbox(node, &sandbox)).await?;
        Ok(Response::new(wire::PodSandboxStatsResponse { stats: Some(stats) }))
    }

    async fn list_pod_sandbox_stats(
        &self,
        request: Request<wire::ListPodSandboxStatsRequest>,
    ) -> Result<Response<wire::ListPodSandboxStatsResponse>> {
        let wire::PodSandboxStatsFilter { id, label_selector } = request.into_inner().filter.unwrap_or_default();
        let sandboxes = self.sandboxes(wire::PodSandboxFilter { id, state: READY, label_selector });

        let stats = self.read(move |node| sandboxes.iter().map(|it| stats::of_sandbox(node, it)).collect()).await?;
        Ok(Response::new(wire::ListPodSandboxStatsResponse { stats }))
    }

    async fn checkpoint_container(
        &self,
        _: Request<wire::CheckpointContainerRequest>,
    ) -> Result<Response<wire::CheckpointContainerResponse>> {
        Err(unsupported("checkpoints"))
    }

    async fn get_container_events(
        &self,
        _: Request<wire::GetEventsRequest>,
    ) -> Result<Response<Self::GetContainerEventsStream>> {
        Err(unsupported("the kubelet's feature EventedPLEG"))
    }

    async fn list_metric_descriptors(
        &self,
        _: Request<wire::ListMetricDescriptorsRequest>,
    ) -> Result<Response<wire::ListMetricDescriptorsResponse>> {
        Ok(Response::new(wire::ListMetricDescriptorsResponse { descriptors: metrics::descriptors() }))
    }

    async fn list_pod_sandbox_metrics(
        &self,
        _: Request<wire::ListPodSandboxMetricsRequest>,
    ) -> Result<Response<wire::ListPodSandboxMetricsResponse>> {
        let sandboxes = self.sandboxes(wire::PodSandboxFilter { state: READY, ..Default::default() });

        let pod_metrics =
            self.read(move |node| sandboxes.iter().map(|it| metrics::of_sandbox(node, it)).collect()).await?;
        Ok(Response::new(wire::ListPodSandboxMetricsResponse { pod_metrics }))
    }
}

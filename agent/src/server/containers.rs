//! RPC handlers for the container lifecycle and for listing containers.

use std::time::Duration;

use api::node as wire;
use api::pages::{Page, position};
use model::event::EventType;
use model::{AttachConfig, ContainerId, ContainerSpec, NetworkMode, SecretData, Timestamp};
use tonic::Status;

use super::{NodeService, convert, disk_usage, has_labels, terminal_size};
use crate::containers::{ContainerManager, CreateContainer, LimitChange, check_labels};
use crate::mounts::SecretPayloads;
use crate::network::mode_network;
use crate::shim_client;

pub async fn create_container(
    service: &NodeService,
    request: wire::CreateContainerRequest,
) -> Result<wire::CreateContainerResponse, Status> {
    let wire::CreateContainerRequest {
        name,
        spec,
        network,
        ports,
        auto_remove,
        publish_all,
        secrets,
        configs,
        attach_config,
    } = request;
    let spec = spec.ok_or_else(|| Status::invalid_argument("the request has no container spec"))?;
    let spec: ContainerSpec = spec.try_into()?;
    check_labels(&spec.labels)?;
    let label_warning = model::setting_label::container_warning(&spec.labels);
    let request = CreateContainer {
        // Accept a leading slash, as in the names that `inspect` shows.
        name: name.map(|name| name.strip_prefix('/').unwrap_or(&name).to_owned()).filter(|name| !name.is_empty()),
        spec,
        network: network.map(TryInto::try_into).transpose()?.unwrap_or_default(),
        ports: ports.into_iter().map(TryInto::try_into).collect::<Result<_, api::Error>>()?,
        auto_remove,
        publish_all,
        // Assume that a client that sends no options attaches to the container.
        attach: attach_config.map_or(AttachConfig { stdin: true, ..AttachConfig::default() }, Into::into),
        task: None,
        pod: None,
        contents: SecretPayloads { secrets: secrets.into_iter().map(SecretData::new).collect(), configs },
    };

    let volumes = service.node().volumes.node_local_names();
    let mut created = service.containers().create(request).await?;
    created.warnings.extend(label_warning);
    created.warnings.extend(super::volumes::announce_changes(service.node(), &volumes).await);
    Ok(wire::CreateContainerResponse { id: created.id.to_string(), name: created.name, warnings: created.warnings })
}

pub async fn start_container(
    service: &NodeService,
    request: wire::StartContainerRequest,
) -> Result<wire::StartContainerResponse, Status> {
    service.containers().start(service.resolve(&request.container)?).await?;
    Ok(wire::StartContainerResponse {})
}

pub async fn stop_container(
    service: &NodeService,
    request: wire::StopContainerRequest,
) -> Result<wire::StopContainerResponse, Status> {
    let id = service.resolve(&request.container)?;
    let timeout = request.timeout.map(Duration::from_nanos);
    service.containers().stop(id, timeout, request.signal.as_deref()).await?;
    Ok(wire::StopContainerResponse {})
}

pub async fn hold_container(
    service: &NodeService,
    request: wire::HoldContainerRequest,
) -> Result<wire::HoldContainerResponse, Status> {
    let id = service.resolve(&request.container)?;
    service.containers().hold(id, request.timeout.map(Duration::from_nanos)).await?;
    Ok(wire::HoldContainerResponse {})
}

pub async fn renew_holds(
    service: &NodeService,
    request: wire::RenewHoldsRequest,
) -> Result<wire::RenewHoldsResponse, Status> {
    let ids = request.containers.iter().filter_map(|container| service.resolve(container).ok());
    ids.for_each(|id| service.containers().renew_hold(id));
    Ok(wire::RenewHoldsResponse {})
}

pub async fn restart_container(
    service: &NodeService,
    request: wire::RestartContainerRequest,
) -> Result<wire::RestartContainerResponse, Status> {
    let id = service.resolve(&request.container)?;
    let timeout = request.timeout.map(Duration::from_nanos);
    service.containers().restart(id, timeout, request.signal.as_deref()).await?;
    Ok(wire::RestartContainerResponse {})
}

pub async fn kill_container(
    service: &NodeService,
    request: wire::KillContainerRequest,
) -> Result<wire::KillContainerResponse, Status> {
    let id = service.resolve(&request.container)?;
    let signal = if request.signal.is_empty() { "SIGKILL" } else { &request.signal };
    service.containers().kill(id, signal).await?;
    Ok(wire::KillContainerResponse {})
}

pub async fn remove_container(
    service: &NodeService,
    request: wire::RemoveContainerRequest,
) -> Result<wire::RemoveContainerResponse, Status> {
    let id = service.resolve(&request.container)?;
    service.containers().remove(id, request.force, request.volumes).await?;
    Ok(wire::RemoveContainerResponse {})
}

pub async fn remove_link(
    service: &NodeService,
    request: wire::RemoveLinkRequest,
) -> Result<wire::RemoveLinkResponse, Status> {
    service.containers().remove_link(&request.link).await?;
    Ok(wire::RemoveLinkResponse {})
}

pub async fn record_container_prune(
    service: &NodeService,
    request: wire::RecordContainerPruneRequest,
) -> Result<wire::RecordContainerPruneResponse, Status> {
    service.node().events.record(EventType::Container, "prune", "", &[("reclaimed", request.reclaimed.to_string())]);
    Ok(wire::RecordContainerPruneResponse {})
}

pub async fn pause_container(
    service: &NodeService,
    request: wire::PauseContainerRequest,
) -> Result<wire::PauseContainerResponse, Status> {
    service.containers().pause(service.resolve(&request.container)?).await?;
    Ok(wire::PauseContainerResponse {})
}

pub async fn unpause_container(
    service: &NodeService,
    request: wire::UnpauseContainerRequest,
) -> Result<wire::UnpauseContainerResponse, Status> {
    service.containers().unpause(service.resolve(&request.container)?).await?;
    Ok(wire::UnpauseContainerResponse {})
}

pub async fn rename_container(
    service: &NodeService,
    request: wire::RenameContainerRequest,
) -> Result<wire::RenameContainerResponse, Status> {
    service.containers().rename(service.resolve(&request.container)?, &request.name).await?;
    Ok(wire::RenameContainerResponse {})
}

pub async fn update_container(
    service: &NodeService,
    request: wire::UpdateContainerRequest,
) -> Result<wire::UpdateContainerResponse, Status> {
    let id = service.resolve(&request.container)?;
    let wire::UpdateContainerRequest { container: _, limits, memory_reservation, restart } = request;
    let change = LimitChange {
        limits: limits.unwrap_or_default().try_into()?,
        memory_reservation,
        restart: restart.map(TryInto::try_into).transpose()?,
        cgroup_files: Default::default(),
    };
    let warnings = service.containers().update(id, change).await?;
    Ok(wire::UpdateContainerResponse { warnings })
}

pub async fn top_container(
    service: &NodeService,
    request: wire::TopContainerRequest,
) -> Result<wire::TopContainerResponse, Status> {
    let id = service.resolve(&request.container)?;
    let containers = service.containers().clone();
    let listing = super::blocking("reading /proc", move || containers.top(id, &request.ps_args)).await?;
    service.containers().emit_event(id, "top", &[]);
    let processes = listing.rows.into_iter().map(|cells| wire::TopProcess { cells }).collect();
    Ok(wire::TopContainerResponse { titles: listing.titles, processes })
}

/// Lists containers, newest first, as Docker does.
pub async fn list_containers(
    service: &NodeService,
    request: wire::ListContainersRequest,
) -> Result<wire::ListContainersResponse, Status> {
    let Page { encoded: containers, next_token, .. } = container_page(service, &request)?;
    let containers = if request.size { disk_usage::measure(service, containers).await? } else { containers };
    Ok(wire::ListContainersResponse { containers, next_page_token: next_token })
}

/// A container's place in a list: its creation time and ID.
type ListKey = (Timestamp, ContainerId);

fn container_page(
    service: &NodeService,
    request: &wire::ListContainersRequest,
) -> Result<Page<ListKey, wire::Container>, Status> {
    let token = |(created_at, id): ListKey| format!("{}.{id}", created_at.0);
    let after: Option<ListKey> = position(request.page_token.as_deref(), |text| {
        let (created_at, id) = text.split_once('.')?;
        Some((Timestamp(created_at.parse().ok()?), id.parse().ok()?))
    })?;

    let containers = service.containers();
    let visible = service.visible();
    let encode = |(_, id): ListKey| {
        let mut view = containers.get(id).ok().filter(|view| !view.is_hidden)?;
        view.attach.verbatim.clear();
        let is_selected = (request.all || view.is_up()) && has_labels(&view.labels, &request.labels);
        (is_selected && visible.has_container(&view)).then(|| convert::container(view))
    };

    let keys = containers.newest_first().into_iter().filter(|key| after.is_none_or(|after| *key < after));
    Ok(Page::fill(keys, request.page_token.is_some(), token, encode))
}

pub async fn inspect_container(
    service: &NodeService,
    request: wire::InspectContainerRequest,
) -> Result<wire::Container, Status> {
    let id = service.resolve(&request.container)?;
    let mut view = service.containers().get(id)?;
    resolve_link_names(service.containers(), &mut view.network);
    let host = &service.node().host;
    let profile = crate::bundle::apparmor_profile(&view.spec, host).map(str::to_owned);
    let labels = crate::bundle::labels(&view.spec, id, host);
    if !crate::bundle::has_private_cgroupns(&view.spec, host) {
        view.spec.cgroupns = model::CgroupnsMode::Host;
    }

    let predefined = mode_network(&view.network).and_then(|name| service.node().networks.find(name).ok());
    let mut container = convert::container(view);
    container.mode_network_id = predefined.map(|view| view.network.id.to_string()).unwrap_or_default();
    container.apparmor_profile = profile.unwrap_or_else(|| match host.apparmor {
        true => crate::bundle::UNCONFINED.into(),
        false => String::new(),
    });
    if let Some(labels) = labels {
        (container.process_label, container.mount_label) = (labels.process, labels.mount);
    }

    container.execs = service.execs.in_container(id, service.containers().pid(id));
    let mut found = vec![container];
    if request.size {
        found = disk_usage::measure(service, found).await?;
    }
    found.pop().ok_or_else(|| Status::internal("the container disappeared while its size was being measured"))
}

/// Replaces the container IDs in `--link` targets with container names for display.
fn resolve_link_names(containers: &ContainerManager, network: &mut NetworkMode) {
    let NetworkMode::Networks(specs) = network else { return };
    for linked in specs.iter_mut().flat_map(|spec| spec.links.values_mut()) {
        // Links in a Compose project refer to service names and are left unchanged.
        if let Ok(found) = containers.resolve(linked).and_then(|id| containers.get(id))
            && found.id.short() == *linked
        {
            *linked = found.name;
        }
    }
}

pub async fn resize_container(
    service: &NodeService,
    request: wire::ResizeContainerRequest,
) -> Result<wire::ResizeContainerResponse, Status> {
    let id = service.resolve(&request.container)?;
    let size = request.size.ok_or_else(|| Status::invalid_argument("the request has no terminal size"))?;
    let bundle = service.containers().bundle(id);
    shim_client::resize(&bundle, terminal_size(size)?).await.map_err(crate::Error::from)?;
    emit_resize_event(service.containers(), id, size);
    Ok(wire::ResizeContainerResponse {})
}

/// Emits a `resize` event for a container's terminal.
pub fn emit_resize_event(containers: &ContainerManager, id: ContainerId, size: wire::TerminalSize) {
    containers.emit_event(id, "resize", &[("height", size.rows.to_string()), ("width", size.columns.to_string())]);
}

//! RPC handlers for volumes.

use std::collections::{BTreeMap, BTreeSet};

use api::node as wire;
use model::event::EventType;
use tonic::Status;
use volume::plugins::PluginVolume;
use volume::{VolumeOwner, VolumeRecord, Volumes};

use super::{NodeService, blocking, has_labels};
use crate::Error;
use crate::node::Node;

pub async fn list_volumes(
    service: &NodeService,
    request: wire::ListVolumesRequest,
) -> Result<wire::ListVolumesResponse, Status> {
    let node = service.node();
    node.volumes.plugins.refresh().await;
    let mut records = node.volumes.list();
    records.extend(node.volumes.unrecorded().into_values());

    let visible = service.visible();
    records.retain(|record| visible.has_volume(record) && has_labels(&record.spec.labels, &request.labels));
    records.sort_by(|a, b| a.name.cmp(&b.name));
    let mut volumes: Vec<wire::Volume> = records.into_iter().map(|record| volume(service, record)).collect();
    if request.size {
        let counted = node.volumes.clone();
        volumes = blocking("measuring volumes", move || {
            for volume in &mut volumes {
                volume.size = size(&counted, &volume.name);
            }
            Ok(volumes)
        })
        .await?;
    }
    Ok(wire::ListVolumesResponse { volumes })
}

pub async fn create_volume(service: &NodeService, request: wire::CreateVolumeRequest) -> Result<wire::Volume, Status> {
    let spec = request.spec.map(TryInto::try_into).transpose()?.unwrap_or_default();
    let name = request.name.filter(|name| !name.is_empty());
    let before = service.node().volumes.node_local_names();
    let record = service.containers().create_volume(name, spec).await?;

    let warnings = announce_changes(service.node(), &before).await;
    Ok(wire::Volume { warnings, ..volume(service, record) })
}

pub async fn recreate_volume(
    service: &NodeService,
    request: wire::RecreateVolumeRequest,
) -> Result<wire::RecreateVolumeResponse, Status> {
    let spec = request.spec.map(TryInto::try_into).transpose()?.unwrap_or_default();
    service.containers().recreate_volume(&request.volume, spec).await?;
    Ok(wire::RecreateVolumeResponse {})
}

pub async fn inspect_volume(
    service: &NodeService,
    request: wire::InspectVolumeRequest,
) -> Result<wire::Volume, Status> {
    let volumes = &service.node().volumes;
    let found = volumes.look_up(&request.volume).await.filter(|record| service.visible().has_volume(record));
    let record = found.ok_or(Error::NoSuchVolume(request.volume))?;
    let in_plugin = PluginVolume::of(&record.name, &record.spec);

    let mut shown = volume(service, record);
    if let Some(in_plugin) = in_plugin
        && let Some((mountpoint, status)) = volumes.plugins.inspect(&in_plugin).await
    {
        shown.mountpoint = mountpoint;
        shown.status_json = status.to_string();
    }
    Ok(shown)
}

pub async fn check_volume_move(
    service: &NodeService,
    request: wire::CheckVolumeMoveRequest,
) -> Result<wire::CheckVolumeMoveResponse, Status> {
    let refusal = request.volumes.iter().find_map(|name| service.node().containers.check_movable(name).err());
    Ok(wire::CheckVolumeMoveResponse { obstacle: refusal.map(|error| error.to_string()) })
}

pub async fn remove_volume(
    service: &NodeService,
    request: wire::RemoveVolumeRequest,
) -> Result<wire::RemoveVolumeResponse, Status> {
    let before = service.node().volumes.node_local_names();
    let warning = service.containers().remove_volume_with_data(&request.volume, request.force).await?;

    let mut warnings = announce_changes(service.node(), &before).await;
    warnings.extend(warning);
    Ok(wire::RemoveVolumeResponse { warnings })
}

/// Waits until the managers know the node's local volumes, if their names differ from `before`. Returns warnings.
pub(super) async fn announce_changes(node: &Node, before: &BTreeSet<String>) -> Vec<String> {
    if node.volumes.node_local_names() == *before {
        return Vec::new();
    }

    Vec::from_iter(node.barrier.announce_volumes().await)
}

/// Returns the size of a volume in bytes, or `None` if Orca does not store its data.
fn size(volumes: &Volumes, name: &str) -> Option<u64> {
    volumes.directory(name).map(|directory| image_io::tree::size::dir_size(&directory))
}

/// Returns whether an unused anonymous volume must be kept for the next container in its service slot.
///
/// `slots` lists the current service slots, but only accounts for volumes created up to the time `newest`. A newer
/// volume, or any volume if `newest` is `None`, is assumed to be needed.
fn is_reserved_for_slot(
    owner: &VolumeOwner,
    created_at: i64,
    slots: &[wire::VolumeSlots],
    newest: Option<i64>,
) -> bool {
    let matches_owner = |it: &wire::VolumeSlots| {
        it.service == owner.service.to_string() && owner.slot <= it.replicas && owner.spec_version >= it.volumes_since
    };
    newest.is_none_or(|newest| created_at > newest) || slots.iter().any(matches_owner)
}

/// Returns whether a container, a task or a service needs a volume, or may have left its newest data in it.
fn is_needed(node: &Node, name: &str) -> bool {
    node.volumes.check_not_bound(name).is_err()
        || node.volumes.awaits_task(name)
        || node.volumes.may_be_newer(name)
        || node.containers.is_volume_assigned(name)
        || !node.containers.users_of_volume(name).is_empty()
}

/// Removes unused anonymous volumes, or all unused volumes if `all` is set.
pub async fn prune_volumes(
    service: &NodeService,
    request: wire::PruneVolumesRequest,
) -> Result<wire::PruneVolumesResponse, Status> {
    let wire::PruneVolumesRequest { all, labels, without_labels, slots, newest } = request;
    let node = service.node();
    let before = node.volumes.node_local_names();

    let is_selected = |record: &VolumeRecord| {
        let has = |wanted: &String| model::filter::has_label(&record.spec.labels, wanted);
        let is_reserved = |owner| is_reserved_for_slot(owner, record.created_at.0, &slots, newest);

        // As in Docker, skip volumes with a plugin or driver options. Most store their data externally, so no space
        // would be reclaimed.
        (all || record.anonymous)
            && labels.iter().all(has)
            && !without_labels.iter().any(has)
            && record.spec.is_plain()
            && !record.owner.as_ref().is_some_and(is_reserved)
    };
    let selected = node.volumes.list().into_iter().filter(is_selected).map(|record| record.name);
    let unused = Vec::from_iter(selected.filter(|name| !is_needed(node, name)));

    let counted = node.volumes.clone();
    let sizes = blocking("measuring volumes", move || {
        Ok(BTreeMap::from_iter(unused.into_iter().map(|name| (name.clone(), size(&counted, &name).unwrap_or(0)))))
    })
    .await?;

    // Measuring can take long.
    let unused = sizes.keys().filter(|name| !is_needed(node, name)).cloned().collect();
    let mut reply = wire::PruneVolumesResponse::default();
    let mut failure = None;
    for (name, result) in node.containers.remove_volumes(unused).await? {
        match result {
            Ok(()) => {
                reply.reclaimed += sizes.get(&name).copied().unwrap_or(0);
                reply.removed.push(name);
            }
            // The volume came into use or was removed in the meantime.
            Err(
                Error::VolumeInUse { .. }
                | Error::VolumeStore(volume::Error::VolumeBound { .. } | volume::Error::VolumeMoving(_))
                | Error::NoSuchVolume(_),
            ) => {}
            Err(error) => {
                tracing::warn!(volume = name, %error, "failed to remove volume");
                failure = Some(error);
            }
        }
    }

    // If volumes were removed, they are reported, and the next prune returns the error.
    if let Some(error) = failure.filter(|_| reply.removed.is_empty()) {
        return Err(error.into());
    }

    for warning in announce_changes(node, &before).await {
        tracing::warn!(warning, "pruned volumes");
    }
    node.events.record(EventType::Volume, "prune", "", &[("reclaimed", reply.reclaimed.to_string())]);
    Ok(reply)
}

fn volume(service: &NodeService, record: VolumeRecord) -> wire::Volume {
    let node = service.node();
    let users = service.visible().among(node.containers.users_of_volume(&record.name));
    let VolumeRecord { name, spec, created_at, anonymous, owner: _ } = record;
    // `external` only stops a project from creating the volume, so it is irrelevant once the volume exists.
    let model::VolumeSpec { labels, driver, driver_opts, external: _, create_subpath: _ } = spec;
    let driver = driver.unwrap_or_else(|| model::LOCAL_DRIVER.into());
    wire::Volume {
        mountpoint: node.volumes.shown_path(&name, &driver),
        is_global: node.volumes.plugins.is_global(&driver),
        has_service_data: node.volumes.has_service_data(&name),
        driver,
        status_json: String::new(),
        created_at: created_at.0,
        labels,
        options: driver_opts,
        anonymous,
        used_by: users.iter().map(ToString::to_string).collect(),
        name,
        size: None,
        warnings: Vec::new(),
    }
}

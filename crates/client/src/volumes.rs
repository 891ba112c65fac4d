//! Creates, filters and removes the volumes of a node.

use api::client::Connection;
use api::control::ListServicesRequest;
use api::node::{
    CreateVolumeRequest, ListVolumesRequest, PruneVolumesRequest, PruneVolumesResponse, RemoveVolumeRequest, Volume,
    VolumeSlots,
};
use api::types::VolumeSpec;
use docker_types::filters::Filters;
use tonic::Status;

/// The filter keys of a volume list.
pub const FILTERS: &[&str] = &["dangling", "driver", "label", "name"];
/// The filter keys of a volume prune.
pub const PRUNE_FILTERS: &[&str] = &["all", "label", "label!"];

/// Returns whether a volume belongs in a list. `dangling` is the parsed value of that filter.
pub fn matches(volume: &Volume, filters: &Filters, dangling: Option<bool>) -> bool {
    dangling.is_none_or(|wanted| volume.used_by.is_empty() == wanted)
        && filters.any("driver", |wanted| wanted == volume.driver)
        && filters.matches("name", &volume.name)
        && filters.matches_labels(&volume.labels)
}

/// Creates a volume, or returns the existing one. The node generates a missing name.
pub async fn create(client: &Connection, name: Option<String>, spec: VolumeSpec) -> Result<Volume, Status> {
    Ok(client.node.clone().create_volume(CreateVolumeRequest { name, spec: Some(spec) }).await?.into_inner())
}

/// Removes an unused volume, and returns the warnings. With `force`, a missing volume is not an error.
pub async fn remove(client: &Connection, volume: String, force: bool) -> Result<Vec<String>, Status> {
    Ok(client.node.clone().remove_volume(RemoveVolumeRequest { volume, force }).await?.into_inner().warnings)
}

/// Builds a prune request from the label filters. `all` includes named volumes.
pub fn prune_request(all: bool, filters: &Filters) -> PruneVolumesRequest {
    let labels = |key: &str| filters.values(key).map(str::to_owned).collect();
    PruneVolumesRequest {
        all,
        labels: labels("label"),
        without_labels: labels("label!"),
        ..PruneVolumesRequest::default()
    }
}

/// Removes unused volumes, except those that the next container of a service will use.
pub async fn prune(client: &mut Connection, mut request: PruneVolumesRequest) -> Result<PruneVolumesResponse, Status> {
    // List the volumes before the services. This order guarantees that if a volume was created no later than `newest`,
    // its service is either in the service list or already removed.
    let volumes = client.node.list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    let newest = volumes.iter().map(|volume| volume.created_at).max().unwrap_or(0);
    // If no manager responds, the services are unknown, so all volumes left by services are kept.
    if let Ok(services) = client.for_projects().control.services(ListServicesRequest::default()).await {
        request.slots = services.into_iter().filter(|service| !service.removing).map(volume_slots).collect();
        request.newest = Some(newest);
    }
    Ok(client.node.prune_volumes(request).await?.into_inner())
}

/// Returns the replica slots of a service. The volumes of these slots must not be pruned, because the service's next
/// containers will use them.
fn volume_slots(service: model::Service) -> VolumeSlots {
    // A global service has no slots and runs one task per node.
    let replicas = service.slots.highest(service.spec.mode.slots().unwrap_or(1));
    VolumeSlots { service: service.id.to_string(), replicas, volumes_since: service.volumes_since }
}

//! Handles existing volumes whose configuration differs from the Compose file. Like Docker Compose, Orca asks whether
//! to recreate them.

use std::collections::{BTreeMap, BTreeSet};

use api::control::RemoveStackRequest;
use api::node::{ListVolumesRequest, RemoveVolumeRequest, Volume};
use model::{MountSource, ServiceSpec, Stack, VolumeSpec};

use super::down;
use crate::client::Client;
use crate::error::Result;
use crate::output::{options, progress};
use crate::terminal;

/// The prefix of the labels that Compose sets.
const COMPOSE_LABEL_PREFIX: &str = "com.docker.compose.";

/// Removes each diverged volume and the containers that use it so that they are recreated, if the user confirms. The
/// volume's data is lost.
pub async fn recreate(client: &mut Client, stack: &Stack, yes: bool) -> Result<()> {
    for name in find_diverged(client, stack).await? {
        let question = format!(
            "Volume {name:?} exists but doesn't match configuration in compose file. Recreate (data will be lost)?"
        );
        let agreed = yes || (terminal::stdin_is_terminal() && terminal::confirm(&question)?);
        if !agreed {
            options::warn(&format!(
                "volume {name} does not match the Compose file and was left unchanged; use --yes to recreate it (data will be lost)"
            ));
            continue;
        }
        let users = stack.services.iter().filter(|service| uses(service, &name));
        let services: Vec<String> = users.map(|service| service.key().to_owned()).collect();
        let request = RemoveStackRequest { stack: stack.name.clone(), services: services.clone() };
        let version = client.control.remove_stack(request).await?.into_inner().version;
        down::wait(client, &stack.name, &services, version).await?;
        down::wait_for_containers(client, &stack.name, &services).await?;
        client.node.remove_volume(RemoveVolumeRequest { volume: name.clone(), force: false }).await?;
        progress::done("Volume", &name, "Removed");
    }
    Ok(())
}

/// Returns the project's existing volumes whose options or labels differ from the Compose file.
pub async fn find_diverged(client: &mut Client, stack: &Stack) -> Result<BTreeSet<String>> {
    let declared: BTreeMap<&str, &VolumeSpec> = stack.services.iter().flat_map(named_volumes).collect();
    if declared.is_empty() {
        return Ok(BTreeSet::new());
    }
    let existing = client.node.list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    let differs = |volume: &Volume| {
        declared.get(volume.name.as_str()).is_some_and(|spec| {
            !spec.external
                && (spec.driver_opts != volume.options || user_labels(&spec.labels) != user_labels(&volume.labels))
        })
    };
    Ok(existing.into_iter().filter(differs).map(|volume| volume.name).collect())
}

fn named_volumes(service: &ServiceSpec) -> impl Iterator<Item = (&str, &VolumeSpec)> {
    service.container.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::Volume { name: Some(name), spec, .. } => Some((name.as_str(), spec)),
        _ => None,
    })
}

fn uses(service: &ServiceSpec, volume: &str) -> bool {
    named_volumes(service).any(|(name, _)| name == volume)
}

/// Returns the labels that were not set by Compose.
fn user_labels(all: &BTreeMap<String, String>) -> Vec<(&String, &String)> {
    all.iter().filter(|(key, _)| !key.starts_with(COMPOSE_LABEL_PREFIX)).collect()
}

//! Handles existing volumes whose configuration differs from the Compose file. Like Docker Compose, Orca asks whether
//! to recreate them.

use std::collections::{BTreeMap, BTreeSet};

use api::node::{ListVolumesRequest, RemoveVolumeRequest, Volume};
use model::{MountSource, ServiceSpec, Stack, VolumeSpec};

use crate::down;
use crate::error::Result;
use crate::hooks::Hooks;
use crate::session::Session;

/// The prefix of the labels that Compose sets.
const COMPOSE_LABEL_PREFIX: &str = "com.docker.compose.";

/// Removes each volume that differs from the Compose file, together with the services that use the volume, so that both
/// are recreated. Asks for confirmation unless `yes` is set. The volume's data is lost.
pub async fn recreate<H: Hooks>(session: &Session, hooks: &mut H, stack: &Stack, yes: bool) -> Result<(), H::Error> {
    for name in find_diverged(session, stack).await? {
        let question = format!(
            "Volume {name:?} exists but doesn't match configuration in compose file. Recreate (data will be lost)?"
        );
        let agreed = yes || hooks.confirm(&question)?;
        if !agreed {
            session.reporter().warn(&format!(
                "volume {name} does not match the Compose file and was left unchanged; use --yes to recreate it (data will be lost)"
            ));
            continue;
        }
        remove(session, stack, &name).await?;
    }
    Ok(())
}

/// Removes a volume and the services that use it.
async fn remove(session: &Session, stack: &Stack, name: &str) -> Result<()> {
    let users = stack.services.iter().filter(|service| uses(service, name));
    let services: Vec<String> = users.map(|service| service.key().to_owned()).collect();
    down::remove_services(session, &stack.name, &services).await?;
    session.node().remove_volume(RemoveVolumeRequest { volume: name.to_owned(), force: false }).await?;
    session.reporter().done("Volume", name, "Removed");
    Ok(())
}

/// Returns the project's existing volumes whose options or labels differ from the Compose file.
pub async fn find_diverged(session: &Session, stack: &Stack) -> Result<BTreeSet<String>> {
    let declared: BTreeMap<&str, &VolumeSpec> = stack.services.iter().flat_map(named_volumes).collect();
    if declared.is_empty() {
        return Ok(BTreeSet::new());
    }
    let existing = session.node().list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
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

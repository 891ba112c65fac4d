//! Compares the named volumes of a project with the volumes that exist on the node.

use std::collections::BTreeMap;

use api::node::{CreateVolumeRequest, ListVolumesRequest, RemoveVolumeRequest, Volume};
use compose_spec::{Project, ResourceKind};
use model::compose_label::{CONFIG_HASH, PROJECT};
use model::{MountSource, ServiceSpec, Stack, VolumeSpec};

use crate::down;
use crate::error::{Error, Result};
use crate::findings::at_resource;
use crate::foreign::ForeignReplicas;
use crate::hooks::Hooks;
use crate::lifecycle::Lifecycle;
use crate::plan::DryRunStep;
use crate::progress::Progress;
use crate::session::Session;

/// The volumes that must be created, and the existing volumes whose definition has changed.
#[derive(Debug, Default)]
pub struct VolumeChanges {
    missing: Vec<(String, VolumeSpec)>,
    diverged: Vec<(String, VolumeSpec)>,
}

impl VolumeChanges {
    /// Compares the volumes of `stack`, and the `unused` volumes, with the existing ones. Warns about a volume that the
    /// project has not created. Such a volume is used as it is.
    ///
    /// # Errors
    /// Fails if an external volume does not exist.
    pub async fn find(
        session: &Session,
        project: &Project,
        stack: &Stack,
        unused: &[(String, VolumeSpec)],
    ) -> Result<Self> {
        let unused = unused.iter().map(|(name, spec)| (name.as_str(), spec));
        let declared: BTreeMap<&str, &VolumeSpec> =
            stack.services.iter().flat_map(named_volumes).chain(unused).collect();
        let mut changes = Self::default();
        if declared.is_empty() {
            return Ok(changes);
        }

        let existing = session.node().list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
        for (name, spec) in declared {
            match existing.iter().find(|volume| volume.name == name) {
                None if spec.external => {
                    let reason = format!("external volume {name:?} not found; create it with `orca volume create`");
                    return Err(Error::Preflight(vec![at_resource(project, ResourceKind::Volume, name, &reason)]));
                }
                None => changes.missing.push((name.to_owned(), spec.clone())),
                Some(_) if spec.external => {}
                Some(volume) if volume.labels.get(PROJECT) != Some(&stack.name) => {
                    session.reporter().warn(&foreign_warning(volume, &stack.name));
                }
                Some(volume) => {
                    if volume.labels.get(CONFIG_HASH).is_some_and(|hash| spec.labels.get(CONFIG_HASH) != Some(hash)) {
                        changes.diverged.push((name.to_owned(), spec.clone()));
                    }
                }
            }
        }
        Ok(changes)
    }

    /// Returns the steps of recreating the diverged volumes, and the steps of creating the missing ones.
    pub fn dry_run(&self) -> (Vec<DryRunStep>, Vec<DryRunStep>) {
        let steps = |volumes: &[(String, VolumeSpec)], action| {
            volumes.iter().map(|(name, _)| DryRunStep::new("Volume", name, action)).collect()
        };
        (steps(&self.diverged, "Recreated"), steps(&self.missing, "Created"))
    }

    /// Creates the missing volumes. Recreates each diverged volume if the user confirms it or `yes` is set, which
    /// removes the containers that use the volume and loses its data. Returns whether a volume was recreated.
    pub async fn apply<H: Hooks>(
        self,
        lifecycle: Lifecycle<'_>,
        hooks: &mut H,
        stack: &Stack,
        foreign: &mut ForeignReplicas,
        yes: bool,
    ) -> Result<bool, H::Error> {
        let session = lifecycle.session;
        let mut is_recreated = false;
        for (name, spec) in self.diverged {
            let question = format!(
                "Volume {name:?} exists but doesn't match configuration in compose file. Recreate (data will be lost)?"
            );
            if yes || hooks.confirm(&question)? {
                foreign.take_users(&name).discard(session).await?;
                remove(lifecycle, stack, &name).await?;
                create(session, name, spec).await?;
                is_recreated = true;
            } else {
                session.reporter().warn(&format!(
                    "volume {name} does not match the Compose file and was left unchanged; use --yes to recreate it (data will be lost)"
                ));
            }
        }

        for (name, spec) in self.missing {
            create(session, name, spec).await?;
        }
        Ok(is_recreated)
    }
}

fn foreign_warning(volume: &Volume, project: &str) -> String {
    let origin = match volume.labels.get(PROJECT) {
        Some(other) => format!("was created for project {other:?} (expected {project:?})"),
        None => "was not created by Docker Compose".to_owned(),
    };
    format!("volume {:?} already exists but {origin}. Use `external: true` to use an existing volume", volume.name)
}

async fn create(session: &Session, name: String, spec: VolumeSpec) -> Result<()> {
    session.reporter().working("Volume", &name, "Creating");
    session.node().create_volume(CreateVolumeRequest { name: Some(name.clone()), spec: Some(spec.into()) }).await?;
    session.reporter().done("Volume", &name, "Created");
    Ok(())
}

/// Removes a volume and the services that use it, directly or through `volumes_from`.
async fn remove(lifecycle: Lifecycle<'_>, stack: &Stack, name: &str) -> Result<()> {
    let session = lifecycle.session;
    let mut users: Vec<String> = Vec::new();
    for service in &stack.services {
        let inherits = |source: &MountSource| matches!(source, MountSource::VolumesOf { container } if users.iter().any(|key| container.strip_prefix("service:") == Some(key)));
        if named_volumes(service).any(|(other, _)| other == name)
            || service.container.mounts.iter().any(|mount| inherits(&mount.source))
        {
            users.push(service.key().to_owned());
        }
    }

    let view = session.state(&stack.name).await?;
    down::remove_services(lifecycle, &view, &users, &mut Progress::new(session)).await?;
    session.node().remove_volume(RemoveVolumeRequest { volume: name.to_owned(), force: false }).await?;
    session.reporter().done("Volume", name, "Removed");
    Ok(())
}

fn named_volumes(service: &ServiceSpec) -> impl Iterator<Item = (&str, &VolumeSpec)> {
    service.container.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::Volume { name: Some(name), spec, .. } => Some((name.as_str(), spec)),
        _ => None,
    })
}

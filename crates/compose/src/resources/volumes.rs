//! Compares the named volumes of a project with the volumes that exist on the node.

use std::collections::BTreeMap;

use api::node::{Container, InspectVolumeRequest, ListVolumesRequest, Volume};
use compose_spec::{Project, ResourceKind};
use model::compose_label::{CONFIG_HASH, PROJECT};
use model::{MountSource, ServiceSpec, Stack, VolumeSpec};

use super::findings::at_resource;
use crate::error::{Error, Result};
use crate::hooks::Hooks;
use crate::report::plan::DryRunStep;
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
                    let reason =
                        format!("external volume {name:?} not found; create it with `orca volume create {name}`");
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

    /// Asks whether to recreate each diverged volume, unless `yes` is set, and forgets those that are to stay.
    /// Returns the containers that use the others.
    ///
    /// # Errors
    /// Fails if such a container is not among the `replicas` that the command deploys.
    pub async fn confirm<'a, H: Hooks>(
        &mut self,
        session: &Session,
        hooks: &mut H,
        replicas: &[&'a Container],
        yes: bool,
    ) -> Result<Vec<&'a Container>, H::Error> {
        let mut users = Vec::new();
        for (name, spec) in std::mem::take(&mut self.diverged) {
            let question = format!(
                "Volume {name:?} exists but doesn't match configuration in compose file. Recreate (data will be lost)?"
            );
            if yes || hooks.confirm(&question)? {
                users.extend(users_among(session, &name, replicas).await?);
                self.diverged.push((name, spec));
            } else {
                session.reporter().warn(&format!(
                    "volume {name} does not match the Compose file and was left unchanged; use --yes to recreate it (data will be lost)"
                ));
            }
        }
        Ok(users)
    }

    /// Creates the missing volumes, and replaces the diverged ones with empty volumes. Their users must be stopped.
    pub async fn apply(self, session: &Session) -> Result<()> {
        for (name, spec) in self.missing {
            create(session, name, spec).await?;
        }

        for (name, spec) in self.diverged {
            client::volumes::recreate(session.connection(), name.clone(), spec.into()).await?;
            session.reporter().done("Volume", &name, "Removed");
            session.reporter().done("Volume", &name, "Created");
        }
        Ok(())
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
    client::volumes::create(session.connection(), Some(name.clone()), spec.into()).await?;
    session.reporter().done("Volume", &name, "Created");
    Ok(())
}

async fn users_among<'a>(session: &Session, name: &str, replicas: &[&'a Container]) -> Result<Vec<&'a Container>> {
    let volume = session.node().inspect_volume(InspectVolumeRequest { volume: name.to_owned() }).await?.into_inner();
    let find = |id: &String| {
        replicas.iter().copied().find(|replica| replica.id == *id).ok_or_else(|| {
            Error::Preflight(vec![format!(
                "volume {name} has changed and must be recreated, but it is in use by container {id:.12}; remove that container first"
            )])
        })
    };
    volume.used_by.iter().map(find).collect()
}

fn named_volumes(service: &ServiceSpec) -> impl Iterator<Item = (&str, &VolumeSpec)> {
    service.mounts().filter_map(|mount| match &mount.source {
        MountSource::Volume { name: Some(name), spec, .. } => Some((name.as_str(), spec)),
        _ => None,
    })
}

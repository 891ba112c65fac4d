//! Keeps the data of a service whose named volume or bind mount was removed from the Compose file.
//!
//! If the new container would get an anonymous volume at that path, it keeps the previous mount instead. Source:
//! `buildContainerMountOptions` in Docker Compose. The node passes on anonymous volumes.

use client::images::find_image;
use client::projects::ProjectState;
use model::{Mount, MountSource, Stack};

use crate::error::Result;
use crate::foreign::ForeignReplicas;
use crate::session::Session;

/// Copies such mounts from the deployed services and the `foreign` replicas into `stack`, and warns about each.
pub async fn apply(session: &Session, stack: &mut Stack, view: &ProjectState, foreign: &ForeignReplicas) -> Result<()> {
    for spec in &mut stack.services {
        let previous = match view.service(spec.key()).filter(|it| it.has_containers()) {
            Some(deployed) => deployed.spec.container.mounts.clone(),
            None => foreign.volume_mounts(spec.key()),
        };
        for old in &previous {
            let (MountSource::Volume { name: Some(source), .. } | MountSource::Bind { path: source, .. }) = &old.source
            else {
                continue;
            };

            let mounts = &mut spec.container.mounts;
            match mounts.iter().position(|new| new.target == old.target) {
                Some(at) if is_anonymous(&mounts[at]) => mounts[at] = old.clone(),
                None if image_volumes(session, &spec.container.image).await?.contains(&old.target) => {
                    mounts.push(old.clone())
                }
                _ => continue,
            }

            session.reporter().warn(&format!(
                "service {} keeps {source} at {} from its previous container; use `up --renew-anon-volumes` to get a new volume",
                spec.key(),
                old.target
            ));
        }
    }
    Ok(())
}

/// Returns the cleaned paths that a local image declares as volumes, or none if the node does not have it.
async fn image_volumes(session: &Session, image: &str) -> Result<Vec<String>> {
    let found = find_image(session.connection(), image).await?.unwrap_or_default();
    let document: serde_json::Value = serde_json::from_str(&found.config_json).unwrap_or_default();
    let volumes = document["config"]["Volumes"].as_object().into_iter().flatten();
    Ok(volumes.map(|(path, _)| model::clean_container_path(path)).collect())
}

fn is_anonymous(mount: &Mount) -> bool {
    matches!(mount.source, MountSource::Volume { name: None, .. })
}

//! Keeps the data of a service whose named volume or bind mount was removed from the Compose file.
//!
//! If the new container would get an anonymous volume at that path, it keeps the previous mount instead. Source:
//! `buildContainerMountOptions` in Docker Compose.

use model::{Mount, MountSource, Stack};

use crate::hooks::Hooks;
use crate::session::Session;
use crate::state::ProjectState;

/// Copies such mounts from the deployed services into `stack`, with a warning for each.
pub async fn apply<H: Hooks>(
    session: &Session,
    hooks: &mut H,
    stack: &mut Stack,
    view: &ProjectState,
) -> Result<(), H::Error> {
    for spec in &mut stack.services {
        let Some(deployed) = view.service(spec.key()).filter(|it| it.wants_containers()) else { continue };
        for old in &deployed.spec.container.mounts {
            let (MountSource::Volume { name: Some(source), .. } | MountSource::Bind { path: source, .. }) = &old.source
            else {
                continue;
            };
            let mounts = &mut spec.container.mounts;
            match mounts.iter().position(|new| new.target == old.target) {
                Some(at) if is_anonymous(&mounts[at]) => mounts[at] = old.clone(),
                None if hooks.image_volumes(&spec.container.image).await?.contains(&old.target) => {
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

fn is_anonymous(mount: &Mount) -> bool {
    matches!(mount.source, MountSource::Volume { name: None, .. })
}

//! Keeps the containers of a deployer's service from mounting host paths and the data of other stacks through volumes
//! that already exist on this node, and from posing as other containers (ADR 65).

use std::collections::BTreeMap;

use model::STACK_LABEL;
use model::confinement::CONFINED_LABEL;

use crate::mounts::VolumeRecord;
use crate::{Error, Result};

/// Checks that a container that is confined to `stack` may mount `wanted`, and labels a new volume with the stack.
///
/// # Errors
/// Returns [`Error::Volume`] if the `existing` volume with that name has driver options or is not part of the stack.
pub fn confine_volume(stack: &str, wanted: &mut VolumeRecord, existing: Option<VolumeRecord>) -> Result<()> {
    let problem = match existing.map(|volume| volume.spec) {
        Some(spec) if !spec.driver_opts.is_empty() => "has driver options".to_owned(),
        Some(spec) if spec.labels.get(STACK_LABEL).is_none_or(|owner| owner != stack) => {
            format!("does not have the label {STACK_LABEL}={stack}")
        }
        _ => {
            wanted.spec.labels.insert(STACK_LABEL.into(), stack.into());
            return Ok(());
        }
    };
    let reason = format!(
        "a deployer's service cannot mount this volume, because it {problem}; use another name, or ask an admin to \
         remove the service's label {CONFINED_LABEL}"
    );
    Err(Error::Volume { name: wanted.name.clone(), reason })
}

/// Returns the labels that a container with the labels `own` inherits from its image. The managers cannot check those,
/// so a confined container inherits none that would make it part of another stack or project.
pub fn inherited_labels(own: &BTreeMap<String, String>, image: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    const RESERVED: [&str; 4] = ["com.docker.compose.", "com.docker.stack.", "com.docker.swarm.", "io.orca."];
    let mut labels = image.clone();
    if own.contains_key(CONFINED_LABEL) {
        labels.retain(|key, _| !RESERVED.iter().any(|prefix| key.starts_with(prefix)));
    }
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_cannot_put_a_confined_container_into_another_project() {
        let image =
            [STACK_LABEL, model::compose_label::PROJECT, "vendor"].map(|key| (key.into(), "bank".into())).into();
        let confined = [(CONFINED_LABEL.into(), "shop".into())].into();
        assert_eq!(Vec::from_iter(inherited_labels(&confined, &image).into_keys()), ["vendor"]);
        assert_eq!(inherited_labels(&BTreeMap::new(), &image), image);
    }
}

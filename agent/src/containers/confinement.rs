//! Keeps the containers of a deployer's service from mounting host paths and the data of other stacks through volumes
//! that already exist on this node (ADR 65).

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

//! Checks what the leader cannot know for sure: whose volumes an order names, and whether they exist.

use api::backup::OrderedVolume;
use model::VolumeSpec;
use volume::Volumes;

use crate::containers::mount_obstacle;
use crate::{Error, Result};

/// Checks that the user may work on the `ordered` volumes.
///
/// # Errors
/// Returns [`Error::Volume`] if a deployer could not mount one, or if one exists that the user has not named.
pub(super) fn check(volumes: &Volumes, ordered: &[OrderedVolume]) -> Result<()> {
    for volume in ordered {
        if let Some(reason) = deployer_refusal(volumes, volume).or_else(|| unnamed_refusal(volumes, volume)) {
            return Err(Error::Volume { name: volume.name.clone(), reason });
        }
    }
    Ok(())
}

fn deployer_refusal(volumes: &Volumes, volume: &OrderedVolume) -> Option<String> {
    let stack = volume.deployer_stack.as_deref()?;
    volumes.restore_owner(&volume.name, stack);

    // Only a backup has a policy, and it reports a missing volume itself. A restore would create it with these labels.
    let restored = || VolumeSpec { labels: volume.labels.clone(), ..VolumeSpec::default() };
    let spec =
        volumes.get(&volume.name).map(|record| record.spec).or_else(|| volume.policy.is_none().then(restored))?;

    let problem = mount_obstacle(stack, &spec)?;
    Some(format!("permission denied: only an admin can back up or restore it, because it {problem}"))
}

fn unnamed_refusal(volumes: &Volumes, volume: &OrderedVolume) -> Option<String> {
    (volume.must_be_new && volumes.get(&volume.name).is_some())
        .then(|| "it was backed up at the same moment: name it too, or leave it as it is with --alone".to_owned())
}

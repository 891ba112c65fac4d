//! Finds backups and standby copies that no service would carry.

use std::collections::HashSet;

use model::{BACKUP_ATTRIBUTE, STANDBY_ATTRIBUTE};

use crate::error::Warning;
use crate::project::Project;

/// Warns about the policies of volumes that no service mounts, in any profile. Must run before they are pruned.
pub fn warn_about_unmounted_volumes(project: &Project, warnings: &mut Vec<Warning>) {
    let mounts = project.all_services().flat_map(|service| service.volumes());
    let mounted: HashSet<&str> = mounts.map(|(name, _)| name).collect();

    for (name, volume) in project.volumes.iter().filter(|(name, _)| !mounted.contains(name.as_str())) {
        for key in [BACKUP_ATTRIBUTE, STANDBY_ATTRIBUTE] {
            let Some(node) = volume.get(key) else { continue };
            let message = format!("volumes.{name}.{key} has no effect: no service mounts the volume");
            warnings.push(Warning::new(node.key_span, message));
        }
    }
}

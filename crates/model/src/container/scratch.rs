//! The rules for scratch volumes.

use crate::{ContainerSpec, MountSource, Setting, SettingError, check_object_name};

impl ContainerSpec {
    /// Returns whether the container mounts a scratch volume.
    pub fn has_scratch(&self) -> bool {
        self.mounts.iter().any(|mount| matches!(mount.source, MountSource::Scratch { .. }))
    }
}

/// Checks the source of a mount, if it is a scratch volume. Its name becomes a file name on the node.
pub(crate) fn validate(source: &MountSource) -> Result<(), SettingError> {
    let MountSource::Scratch { name, memory, size, subpath } = source else { return Ok(()) };
    let invalid = |reason: &str| SettingError::new(Setting::Volume, format!("{name:.255}"), reason);
    check_object_name("scratch volume", name).map_err(|error| invalid(&error.to_string()))?;

    if size.is_some() && !memory {
        return Err(invalid("only a scratch volume in memory can have a size"));
    }
    // The kernel rounds up to whole pages, and takes 0 as unlimited.
    if size.is_some_and(|size| size.cast_signed() <= 0) {
        return Err(invalid("the size must be positive"));
    }
    if subpath.as_ref().is_some_and(|path| path.starts_with('/') || path.split('/').any(|part| part == "..")) {
        return Err(invalid("the subpath must be a relative path without .."));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_subpaths_stay_inside_and_sizes_limit() {
        for (name, subpath, size, is_valid) in [
            ("a", "b/c", 1, true),
            ("..", "b", 1, false),
            ("a/b", "b", 1, false),
            ("a", "b/../..", 1, false),
            ("a", "/b", 1, false),
            ("a", "b", 0, false),
            ("a", "b", u64::MAX, false),
        ] {
            let source = MountSource::Scratch {
                name: name.into(),
                memory: true,
                size: Some(size),
                subpath: Some(subpath.into()),
            };
            assert_eq!(validate(&source).is_ok(), is_valid, "{source:?}");
        }
    }
}

//! The names of volume drivers.

use crate::{ContainerSpec, MountSource, VolumeSpec, check_object_name};

/// The name of the built-in volume driver.
pub const LOCAL_DRIVER: &str = "local";

/// What to do instead of installing a managed plugin.
pub const PLUGIN_ADVICE: &str =
    "run the driver as a systemd service or a container that creates the socket /run/docker/plugins/NAME.sock";

/// Parses the name of a volume driver into the value of [`VolumeSpec::driver`].
///
/// # Errors
/// Returns the reason if the name is invalid, or is the image reference of a managed plugin.
pub fn parse_volume_driver(name: &str) -> Result<Option<String>, String> {
    if name.is_empty() || name == LOCAL_DRIVER {
        return Ok(None);
    }
    if name.contains(['/', ':']) {
        return Err(format!(
            "volume driver {name:?} is a managed plugin, which Orca does not support: {PLUGIN_ADVICE}, and use NAME"
        ));
    }

    check_object_name("volume driver", name).map_err(|error| error.to_string())?;
    Ok(Some(name.to_owned()))
}

impl VolumeSpec {
    /// Returns the name of the plugin, or `local`.
    pub fn driver_name(&self) -> &str {
        self.driver.as_deref().unwrap_or(LOCAL_DRIVER)
    }

    /// Returns whether the volume is a directory that Orca manages: it has no plugin and no driver options.
    pub fn is_plain(&self) -> bool {
        self.driver.is_none() && self.driver_opts.is_empty()
    }
}

impl ContainerSpec {
    /// Returns the volume plugins that the mounts name.
    pub fn volume_plugins(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Volume { spec, .. } => spec.driver.as_deref(),
            _ => None,
        })
    }
}

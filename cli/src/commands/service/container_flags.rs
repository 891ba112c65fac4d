//! The flags of `orca service create` and `orca service update` for container settings that Docker does not have.

use model::ContainerSpec;

use crate::error::Result;
use crate::opts::invalid;

/// Flags that set the `x-orca-…` keys of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct ContainerExtensionFlags {
    /// Give this group access to the volumes, secrets and configs, and add the user to it ("none" to unset)
    #[arg(long, value_name = "GID")]
    fs_group: Option<String>,
    /// Refuse to start a container whose user is root
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    non_root: Option<bool>,
    /// Discard the changes to a container's root file system each time it starts
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    fresh_root: Option<bool>,
}

impl ContainerExtensionFlags {
    /// Changes the settings that the flags name, and keeps the others.
    pub fn apply(&self, container: &mut ContainerSpec) -> Result<()> {
        if let Some(text) = &self.fs_group {
            let gid = (text != "none").then(|| text.parse::<u32>()).transpose();
            container.fs_group =
                gid.map_err(|_| invalid("--fs-group", text)("expected a numeric group ID, or none".into()))?;
        }

        container.non_root = self.non_root.unwrap_or(container.non_root);
        container.fresh_root = self.fresh_root.unwrap_or(container.fresh_root);
        Ok(())
    }
}

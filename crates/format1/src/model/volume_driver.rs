//! The names of volume drivers.

use crate::model::VolumeSpec;

impl VolumeSpec {
    /// Returns whether the volume is a directory that Orca manages: it has no plugin and no driver options.
    pub fn is_plain(&self) -> bool {
        self.driver.is_none() && self.driver_opts.is_empty()
    }
}

//! Gives a container's process its secret variables, without writing them to disk.

use std::borrow::Cow;
use std::io::ErrorKind;

use model::ContainerSpec;
use model::shim::CONFIG_FILE;

use super::Executor;
use crate::record::ContainerRecord;
use crate::{Error, Result, mounts};

impl Executor {
    /// Returns the spec with the environment and arguments of this run. The mounts must have been prepared.
    pub(super) fn resolved_spec<'a>(&self, record: &'a ContainerRecord) -> Result<Cow<'a, ContainerSpec>> {
        let secrets = mounts::secret_variables(&self.paths, record)?;
        if secrets.is_empty() && !record.spec.expand {
            return Ok(Cow::Borrowed(&record.spec));
        }
        Ok(Cow::Owned(record.spec.with_variables(&secrets)?))
    }

    /// Makes the bundle's `config.json` a symlink to the secrets tmpfs, if it is going to contain secrets.
    pub(super) fn keep_config_in_memory(&self, record: &ContainerRecord) -> Result<()> {
        if !record.spec.has_secret_variables() {
            return Ok(());
        }

        let link = self.paths.bundle(record.id).join(CONFIG_FILE);
        if let Err(error) = std::fs::remove_file(&link)
            && error.kind() != ErrorKind::NotFound
        {
            return Err(Error::io("remove", &link)(error));
        }

        let target = self.paths.memory_files(record.id).join(CONFIG_FILE);
        std::os::unix::fs::symlink(target, &link).map_err(Error::io("create", &link))
    }
}

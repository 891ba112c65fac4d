//! Gives a container's process its secret variables, without writing them to disk.

use std::borrow::Cow;
use std::io::{self, ErrorKind};

use model::ContainerSpec;
use model::shim::CONFIG_FILE;

use super::Executor;
use crate::offload::blocking;
use crate::record::ContainerRecord;
use crate::{Error, Result, mounts};

/// The file on the secrets tmpfs that has the environment of a pod's container.
const ENVIRONMENT_FILE: &str = "environment.json";

impl Executor {
    /// Takes the environment out of the record of a pod's new container. A kubelet does not mark the values that come
    /// from Secrets, so all of them stay in memory.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub async fn move_environment_to_memory(&self, record: &mut ContainerRecord) -> Result<()> {
        if record.pod.is_none() {
            return Ok(());
        }

        let env = std::mem::take(&mut record.spec.env);
        let paths = self.paths.clone();
        let id = record.id;
        blocking("storing the environment", move || {
            // The next daemon finds the files of an interrupted creation by the bundle.
            super::create_dirs(&paths, id)?;

            let dir = paths.memory_files(id);
            let write = || -> io::Result<()> {
                image::permissions::ensure_dir(&dir, 0o700)?;
                std::fs::write(dir.join(ENVIRONMENT_FILE), serde_json::to_vec(&env)?)
            };
            write().map_err(Error::io("write the environment into", &dir))
        })
        .await
    }

    /// Returns the spec with the environment and arguments of this run. The mounts must have been prepared.
    pub(super) fn resolved_spec<'a>(&self, record: &'a ContainerRecord) -> Result<Cow<'a, ContainerSpec>> {
        if record.pod.is_some() {
            let path = self.paths.memory_files(record.id).join(ENVIRONMENT_FILE);
            let env = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
            return Ok(Cow::Owned(ContainerSpec {
                env: env.map_err(Error::io("read", &path))?,
                ..record.spec.clone()
            }));
        }

        let secrets = mounts::secret_variables(&self.paths, record)?;
        if secrets.is_empty() && !record.spec.expand {
            return Ok(Cow::Borrowed(&record.spec));
        }
        Ok(Cow::Owned(record.spec.with_variables(&secrets)?))
    }

    /// Makes the bundle's `config.json` a symlink to the secrets tmpfs, if it is going to contain secrets.
    pub(super) fn keep_config_in_memory(&self, record: &ContainerRecord) -> Result<()> {
        if !record.spec.has_secret_variables() && record.pod.is_none() {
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

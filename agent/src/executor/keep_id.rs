//! The layers of a container with `--userns keep-id`. On disk, they have the IDs of the daemon's namespace.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use image::MergedRoot;
use image::store::{Image, remap_owners};
use model::user::UserDatabase;
use sys::fs::{Durability, write_atomic};

use super::Executor;
use crate::bundle::{self, KeepId};
use crate::record::ContainerRecord;
use crate::{Error, Result, mounts};

impl Executor {
    /// Returns the container's read-only layers, topmost first: a copy of the `init` layer with the user's account,
    /// and a copy of the image.
    pub(super) fn keep_id_layers(
        &self,
        record: &ContainerRecord,
        image: &Image,
        init: &Path,
        kept: &KeepId,
    ) -> Result<Vec<PathBuf>> {
        let top = self.paths.bundle(record.id).join("keep-id-layer");
        if !top.exists() {
            self.set_root_owner(record, kept)?;

            let mut layers = self.images.lower_dirs(image);
            layers.insert(0, init.to_owned());
            let accounts = mounts::user_database(&MergedRoot::new(layers))?;
            let home = bundle::working_dir(&record.spec, &image.config.config);
            let files = kept.account_files(&accounts, &self.user_name(), &home);
            super::init_layer::ensure(&top, |staging| fill(staging, init, &files, kept))?;
        }

        Ok([top].into_iter().chain(self.images.remapped_layer(image, &kept.map)?).collect())
    }

    /// Makes the container's root user the owner of its `/`.
    pub(super) fn set_root_owner(&self, record: &ContainerRecord, kept: &KeepId) -> Result<()> {
        let upper = self.paths.upper(record.id);
        chown(&upper, kept.map.uid(0), kept.map.gid(0)).map_err(Error::io("set the owner of", &upper))
    }

    /// Returns the name of the daemon's user. Users from a directory service are not in `/etc/passwd`.
    fn user_name(&self) -> String {
        let host = UserDatabase { passwd: fs::read_to_string("/etc/passwd").unwrap_or_default(), group: String::new() };
        let name = self.host.rootless.and_then(|user| host.user_name(user.uid)).map(str::to_owned);
        name.or_else(|| std::env::var("USER").ok()).unwrap_or_else(|| "user".into())
    }
}

fn fill(layer: &Path, init: &Path, files: &[(&str, String)], kept: &KeepId) -> Result<()> {
    fs::create_dir(layer).map_err(Error::io("create", layer))?;
    MergedRoot::new(vec![init.to_owned()]).copy_tree("/", layer)?;

    for (name, text) in files {
        let path = layer.join("etc").join(name);
        write_atomic(&path, text.as_bytes(), 0o644, Durability::Synced)
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o644)))
            .map_err(Error::io("write", &path))?;
    }
    Ok(remap_owners(layer, &kept.map)?)
}

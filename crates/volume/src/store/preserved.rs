//! Keeps a copy that no service may use as a volume with another name.

use std::fs;
use std::path::Path;

use model::{VolumeSpec, preserved_name};

use super::Volumes;
use crate::error::{Error, Result};
use crate::layout::{ARRIVED, HANDOVER};
use crate::record::VolumeRecord;

impl Volumes {
    /// Gives the files of an unmounted volume to a new one, and returns its name. The caller updates both records.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchVolume`] or [`Error::Io`].
    pub fn preserve(&self, name: &str, reason: u128) -> Result<String> {
        let record = self.get(name).ok_or_else(|| Error::NoSuchVolume(name.into()))?;
        let preserved = self.install_preserved(name, record.spec, &self.home(name), reason)?;
        self.ids.lock().remove(name);

        // Otherwise the fence goes when the move ends.
        let _ = fs::remove_file(self.fence_path(&preserved));
        Ok(preserved)
    }

    /// Makes `dir`, which has a copy of the volume `name`, a volume without an identity. Returns its name.
    pub(super) fn install_preserved(
        &self,
        name: &str,
        spec: VolumeSpec,
        dir: &Path,
        mut reason: u128,
    ) -> Result<String> {
        for path in ["id", "device-id", "disk", ARRIVED, HANDOVER].map(|file| dir.join(file)) {
            sys::fs::remove_synced(&path).map_err(Error::io("remove", &path))?;
        }

        loop {
            let preserved = preserved_name(&format!("{name:.240}"), reason);
            if self.get(&preserved).is_none() && !self.home(&preserved).exists() {
                return self.install(VolumeRecord::new(&preserved, spec), dir).map(|()| preserved);
            }
            reason = reason.wrapping_add(1 << 96);
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{MoveId, Timestamp};

    use super::*;

    #[test]
    fn copies_are_usable_have_no_identity_and_all_stay() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), Default::default());
        let create = |name: &str| {
            volumes.create(Some(name.into()), VolumeSpec::default(), Timestamp(1)).unwrap();
            volumes.local_data(name).unwrap()
        };
        // A user's own volume is not replaced.
        create(&preserved_name("data", 0));

        let mut names = Vec::new();
        for number in 0..5 {
            fs::write(create("data").join("file"), number.to_string()).unwrap();
            volumes.identify(&[("data".to_owned(), None)].into()).unwrap();
            volumes.fence("data", MoveId::from_random(0), || true).unwrap();

            let preserved = volumes.preserve("data", 0).unwrap();
            volumes.detach("data").unwrap();
            assert_eq!(volumes.reload_id(&preserved), None);
            names.push(preserved);
        }

        for (number, preserved) in names.iter().enumerate() {
            let file = volumes.local_data(preserved).unwrap().join("file");
            assert_eq!(fs::read_to_string(file).unwrap(), number.to_string());
        }
    }
}

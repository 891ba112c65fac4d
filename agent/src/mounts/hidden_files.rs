//! Refuses an image whose new files a replica's anonymous volume would hide.
//!
//! Such a volume is filled from its first image only. With `VOLUME /app`, each later release would run the old code.

use std::fs;

use image::MergedRoot;
use model::CACHE_VOLUME_LABEL;
use sys::fs::{Durability, write_atomic};
use volume::Volumes;

use super::VolumeCopy;
use super::populate::is_empty;
use crate::{Error, Result};

/// Holds the ID of an image that the volume suits, and the digest of that image's files at the mount point.
const IMAGE_FILES: &str = "image-files";

/// Returns whether no container has passed [`check_hides_nothing`] on an anonymous volume yet.
pub fn is_unchecked(volumes: &Volumes, anonymous: &str) -> bool {
    !volumes.home(anonymous).join(IMAGE_FILES).exists()
}

/// Checks that the image `image_id` has the files at the volume's target that the volume was filled with, or none.
/// The first call for a volume, and any call for an empty one, records them. Blocks the thread.
///
/// # Errors
/// Returns [`Error::HiddenFiles`] if they differ. Also fails if they cannot be read.
pub fn check_hides_nothing(volumes: &Volumes, copy: VolumeCopy<'_>, image_id: &str, root: &MergedRoot) -> Result<()> {
    let marker = volumes.home(copy.volume).join(IMAGE_FILES);
    let recorded = fs::read_to_string(&marker).unwrap_or_default();
    let recorded = recorded.split_once(' ');
    if recorded.is_some_and(|(id, _)| id == image_id) {
        return Ok(());
    }

    let files = root.digest_of_files(copy.target)?.map(|digest| digest.hex()).unwrap_or_default();
    let data = volumes.mountpoint(copy.volume);
    let is_filled = data.exists() && !is_empty(&data);
    match recorded.filter(|_| is_filled) {
        Some(_) if files.is_empty() => return Ok(()),
        Some((_, first)) if first != files => {
            return Err(Error::HiddenFiles { target: copy.target.into(), label: CACHE_VOLUME_LABEL });
        }
        _ => {}
    }

    volume::layout::make_dir(&volumes.home(copy.volume))?;
    let record = format!("{image_id} {files}");
    write_atomic(&marker, record.as_bytes(), 0o600, Durability::Synced).map_err(Error::io("write", &marker))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use model::{Timestamp, VolumeSpec};

    use super::*;

    #[test]
    fn filled_volume_accepts_only_images_with_its_first_files_or_none() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        let name = volumes.create(None, VolumeSpec::default(), Timestamp(1)).unwrap().name;
        let accepts = |image: &str, files: &[(&str, &str)]| {
            let layer = dir.path().join(image);
            fs::create_dir_all(layer.join("app/lib")).unwrap();
            fs::create_dir_all(layer.join("app").join(image)).unwrap();
            files.iter().for_each(|(path, content)| fs::write(layer.join(path), content).unwrap());

            let copy = VolumeCopy { volume: &name, target: "/app", subpath: None, durability: Durability::Synced };
            match check_hides_nothing(&volumes, copy, image, &MergedRoot::new(vec![layer])) {
                Ok(()) => true,
                Err(Error::HiddenFiles { .. }) => false,
                Err(error) => panic!("{error}"),
            }
        };

        assert!(accepts("never-ran", &[("app/lib/main", "v0")]));
        assert!(accepts("first", &[("app/lib/main", "v1")]));
        fs::write(volumes.source(&name, "test").unwrap().join("rows"), "data").unwrap();

        assert!(accepts("rebuilt", &[("app/lib/main", "v1"), ("elsewhere", "v2")]));
        assert!(accepts("without", &[]));
        assert!(!accepts("edited", &[("app/lib/main", "v2")]));
        assert!(!accepts("renamed", &[("app/main", "v1")]));
        assert!(!accepts("added", &[("app/lib/main", "v1"), ("app/new", "")]));
        assert!(accepts("first", &[]));
    }
}

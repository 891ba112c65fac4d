//! Writes the result of a build as an archive, without adding it to the node's images.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use oci::Digest;
use oci::manifest::{Descriptor, Index, MEDIA_INDEX, MEDIA_MANIFEST, to_json};
use oci::reference::Reference;
use serde_json::json;

use super::{ImageToSave, with_name_annotations};
use crate::error::{Error, Result};
use crate::store::{Image, Store};

impl Store {
    /// Writes images created by [`Store::assemble`] to an archive under `names`, and returns the digest that the names
    /// resolve to.
    ///
    /// With several images, one per platform, the result is the digest of their index. Readers without index support
    /// see only the first image. The caller must hold leases on the layers.
    pub fn save_built(&self, images: &[Image], names: &[Reference], writer: impl Write) -> Result<Digest> {
        let tags: BTreeSet<String> = names.iter().map(|name| name.clone().with_default_tag().to_string()).collect();
        let mut blobs = BTreeMap::new();
        let mut saved = Vec::new();
        let mut leases = Vec::new();
        let mut add_blob = |media_type: &str, bytes: &[u8]| {
            let descriptor = Descriptor::new(media_type, Digest::sha256(bytes), bytes.len() as u64);
            leases.push(self.lease([descriptor.digest]));
            blobs.insert(descriptor.digest, descriptor.size);
            self.content.put(bytes)?;
            Ok::<_, Error>(descriptor)
        };

        for image in images {
            add_blob(&image.manifest.config.media_type, &to_json("image config", &image.config)?)?;
            let manifest = add_blob(MEDIA_MANIFEST, &to_json("image manifest", &image.manifest)?)?;
            saved.push(ImageToSave { image: image.clone(), manifest, tags: tags.clone() });
        }

        let platform = |saved: &ImageToSave| Descriptor {
            platform: Some(saved.image.config.platform()),
            ..saved.manifest.clone()
        };
        let (digest, entries) = match saved.as_slice() {
            [single] => (single.manifest.digest, single.index_entries()),
            several => {
                let index = add_blob(MEDIA_INDEX, &Index::write(&several.iter().map(platform).collect::<Vec<_>>())?)?;
                let entry = json!({"mediaType": MEDIA_INDEX, "digest": index.digest, "size": index.size});
                (index.digest, with_name_annotations(&entry, &tags))
            }
        };

        blobs.extend(images.iter().flat_map(|image| &image.manifest.layers).map(|layer| (layer.digest, layer.size)));
        let docker = saved.first().map(ImageToSave::docker_entry).into_iter().collect();
        let written = self.write_archive(&mut tar::Builder::new(writer), entries, docker, &blobs);
        written.map_err(|error| Error::io("write", "the archive", error))?;
        Ok(digest)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use oci::manifest::{ImageConfig, Platform};

    use super::*;

    #[test]
    fn multi_platform_archive_loads_matching_platform() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("a")).unwrap());
        let mut images = Vec::new();
        for architecture in ["amd64", "arm64"] {
            let mut layer = tar::Builder::new(Vec::new());
            let mut header = crate::archive::header(tar::EntryType::Regular, 0o644, 5);
            layer.append_data(&mut header, architecture, &b"hello"[..]).unwrap();
            let bytes = layer.into_inner().unwrap();
            let (layer, _lease) = store.add_layer(&bytes[..]).unwrap();
            let config =
                ImageConfig { os: "linux".into(), architecture: architecture.into(), ..ImageConfig::default() };
            images.push(Store::assemble(&config, &[layer]).unwrap());
        }

        let names = ["app:1".parse().unwrap()];
        let mut archive = Vec::new();
        let digest = store.save_built(&images, &names, &mut archive).unwrap();
        let index = Index::parse("the index", &store.document(&digest).unwrap()).unwrap();
        assert_eq!(index.manifests.len(), 2);
        assert_eq!(store.list().unwrap(), [], "saving must not add images to the store");

        for (image, platform) in images.iter().zip(["linux/amd64", "linux/arm64"]) {
            let other = Store::open(&dir.path().join(platform.replace('/', "-"))).unwrap();
            let loaded = other.load(&archive[..], &platform.parse::<Platform>().unwrap(), 1).unwrap();
            assert_eq!((loaded[0].id, loaded[0].names.as_slice()), (image.id, &["app:1".to_owned()][..]));
        }
    }
}

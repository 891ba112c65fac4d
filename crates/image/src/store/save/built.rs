//! Writes the result of a build as an archive, without adding it to the node's images.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use oci::Digest;
use oci::manifest::{Annotations, Descriptor, Index, MEDIA_INDEX, MEDIA_MANIFEST, Platform, to_json};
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
    pub fn save_built(
        &self,
        images: &[Image],
        names: &[Reference],
        annotations: &Annotations,
        writer: impl Write,
    ) -> Result<Digest> {
        let tags: BTreeSet<String> = names.iter().map(|name| name.clone().with_default_tag().to_string()).collect();
        let mut blobs = BTreeMap::new();
        let mut saved = Vec::new();
        let mut leases = Vec::new();
        let mut add_blob = |media_type: &str, platform: Option<Platform>, mut bytes: Vec<u8>| {
            let mut descriptor = Descriptor::new(media_type, Digest::sha256(&bytes), bytes.len() as u64);
            descriptor.platform = platform;
            if descriptor.is_manifest() || descriptor.is_index() {
                annotations.apply(&mut descriptor, &mut bytes)?;
            }

            leases.push(self.lease([descriptor.digest]));
            blobs.insert(descriptor.digest, descriptor.size);
            self.content.put(&bytes)?;
            Ok::<_, Error>(descriptor)
        };

        for image in images {
            add_blob(&image.manifest.config.media_type, None, to_json("image config", &image.config)?)?;
            let platform = Some(image.config.platform());
            let manifest = add_blob(MEDIA_MANIFEST, platform, to_json("image manifest", &image.manifest)?)?;
            saved.push(ImageToSave { image: image.clone(), manifest, tags: tags.clone() });
        }

        let manifests: Vec<Descriptor> = saved.iter().map(|saved| saved.manifest.clone()).collect();
        let root = match manifests.as_slice() {
            [single] => single.clone(),
            several => add_blob(MEDIA_INDEX, None, Index::write(several)?)?,
        };
        let entries = with_name_annotations(&json!(root), &tags);

        blobs.extend(images.iter().flat_map(|image| &image.manifest.layers).map(|layer| (layer.digest, layer.size)));
        let docker = saved.first().map(ImageToSave::docker_entry).into_iter().collect();
        let written = self.write_archive(&mut tar::Builder::new(writer), entries, docker, &blobs);
        written.map_err(|error| Error::io("write", "the archive", error))?;
        Ok(root.digest)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use oci::manifest::ImageConfig;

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
        let digest = store.save_built(&images, &names, &Annotations::default(), &mut archive).unwrap();
        let index = Index::parse("the index", &store.document(&digest).unwrap()).unwrap();
        assert_eq!(index.manifests.len(), 2);
        assert_eq!(store.list().unwrap(), [], "saving must not add images to the store");

        for (image, platform) in images.iter().zip(["linux/amd64", "linux/arm64"]) {
            let other = Store::open(&dir.path().join(platform.replace('/', "-"))).unwrap();
            let loaded = other
                .load(&archive[..], Some(&platform.parse::<Platform>().unwrap()), &crate::Unpacker::InProcess, 1)
                .unwrap();
            assert_eq!((loaded[0].id, loaded[0].names.as_slice()), (image.id, &["app:1".to_owned()][..]));
        }
    }
}

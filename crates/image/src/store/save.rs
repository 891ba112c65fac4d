//! `image save`: writes an archive that is both an OCI layout and a `docker save` archive, as Docker has done since
//! version 25.

mod built;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use image_io::layout::write::{docker_entry, write_layout};
use oci::Digest;
use oci::manifest::{Descriptor, MEDIA_INDEX, Platform};
use oci::reference::Reference;
use serde_json::{Value, json};

use super::{Image, Store};
use crate::catalog::familiar;
use crate::error::{Error, Result};

/// An image to save, with the tags to save it under.
struct ImageToSave {
    image: Image,
    manifest: Descriptor,
    tags: BTreeSet<String>,
}

impl Store {
    /// Writes the images identified by `texts` to an archive and returns their IDs. As in Docker, a repository without
    /// a tag selects all of its tags, and an ID saves the image without names.
    ///
    /// # Errors
    /// Returns the errors of [`Store::get`] before anything is written, [`oci::Error::NoPlatform`] if an image does not
    /// match `platform`, or [`Error::Io`].
    pub fn save(&self, texts: &[String], platform: Option<&Platform>, writer: impl Write) -> Result<Vec<Digest>> {
        let chosen = self.select_images(texts)?;
        let blobs = chosen.values().flat_map(|saved| {
            let ImageToSave { image, manifest, .. } = saved;
            let layers = image.manifest.layers.iter().map(|layer| (layer.digest, layer.size));
            layers.chain([(manifest.digest, manifest.size), (image.manifest.config.digest, image.manifest.config.size)])
        });

        let blobs: BTreeMap<Digest, u64> = blobs.collect();
        // Lease the blobs so that they survive even if the images are removed meanwhile.
        let _lease = self.lease(blobs.keys().copied());
        if let Some(wanted) = platform {
            let name = |saved: &ImageToSave| {
                saved.tags.first().map_or_else(|| saved.image.id.to_string(), |tag| familiar(tag))
            };
            chosen.values().try_for_each(|saved| check_platform(&saved.image, &name(saved), wanted))?;
        }

        let mut tar = tar::Builder::new(writer);
        let index = chosen.values().flat_map(ImageToSave::index_entries);
        let docker = chosen.values().map(ImageToSave::docker_entry);
        let written = self.write_archive(&mut tar, index.collect(), docker.collect(), &blobs);
        written.map_err(|error| Error::io("write", "the archive", error))?;
        Ok(chosen.into_keys().collect())
    }

    /// Checks that the image identified by `text` matches the requested `--platform`.
    ///
    /// # Errors
    /// Returns the errors of [`Store::get`], or [`oci::Error::NoPlatform`].
    pub fn check_platform(&self, text: &str, wanted: &Platform) -> Result<()> {
        check_platform(&self.get(text)?, text, wanted)
    }

    fn select_images(&self, texts: &[String]) -> Result<BTreeMap<Digest, ImageToSave>> {
        let mut chosen: BTreeMap<Digest, ImageToSave> = BTreeMap::new();
        for text in texts {
            for (id, tag) in self.resolve_for_save(text)? {
                let (_, record) = self.find(&id.to_string())?;
                let image = self.read_image(id, &record)?;
                let saved = chosen.entry(id).or_insert_with(|| ImageToSave {
                    image,
                    manifest: record.manifest,
                    tags: BTreeSet::new(),
                });
                saved.tags.extend(tag);
            }
        }
        Ok(chosen)
    }

    /// Resolves `text` to the images to save, each with its tag if it has one.
    fn resolve_for_save(&self, text: &str) -> Result<Vec<(Digest, Option<String>)>> {
        let catalog = self.catalog.lock();
        if let Ok(name) = text.parse::<Reference>() {
            if name.tag().is_none() && name.digest().is_none() {
                let tags = catalog.tags_of(&name.name());
                if !tags.is_empty() {
                    return Ok(tags.into_iter().map(|(tag, id)| (id, Some(tag))).collect());
                }
            } else if let Some(id) = catalog.by_name(text) {
                let tag = name.tag().filter(|_| name.digest().is_none()).map(|_| name.to_string());
                return Ok(vec![(id, tag)]);
            }
        }
        Ok(vec![(catalog.resolve(text)?, None)])
    }

    fn write_archive(
        &self,
        tar: &mut tar::Builder<impl Write>,
        index: Vec<Value>,
        docker: Vec<Value>,
        blobs: &BTreeMap<Digest, u64>,
    ) -> io::Result<()> {
        let index = json!({"schemaVersion": 2, "mediaType": MEDIA_INDEX, "manifests": index});
        let mut documents = vec![("index.json", index)];
        documents.extend(repositories(&docker).map(|tags| ("repositories", tags)));
        documents.push(("manifest.json", Value::Array(docker)));
        write_layout(&self.content, tar, &documents, blobs)
    }
}

/// Builds Docker's `repositories` file, which maps each tag to its top layer, from the entries of `manifest.json`.
fn repositories(images: &[Value]) -> Option<Value> {
    let mut repositories = Value::Null;
    for image in images {
        let top = image["Layers"].as_array().and_then(|layers| layers.last()?.as_str()?.rsplit('/').next());
        let names = image["RepoTags"].as_array().into_iter().flatten();
        for (repository, tag) in names.filter_map(|name| name.as_str()?.rsplit_once(':')) {
            repositories[repository][tag] = json!(top.unwrap_or_default());
        }
    }
    repositories.is_object().then_some(repositories)
}

impl ImageToSave {
    fn index_entries(&self) -> Vec<Value> {
        let entry = json!({"mediaType": self.manifest.media_type, "digest": self.manifest.digest,
            "size": self.manifest.size, "platform": self.image.config.platform()});
        with_name_annotations(&entry, &self.tags)
    }

    fn docker_entry(&self) -> Value {
        docker_entry(&self.image.manifest, &self.tags)
    }
}

/// Returns one copy of the index entry per tag, with the name annotations that containerd and OCI tools expect.
fn with_name_annotations(entry: &Value, tags: &BTreeSet<String>) -> Vec<Value> {
    if tags.is_empty() {
        return vec![entry.clone()];
    }
    let named = |tag: &String| {
        let short = tag.rsplit(':').next().unwrap_or_default();
        let mut entry = entry.clone();
        entry["annotations"]["io.containerd.image.name"] = json!(tag);
        entry["annotations"]["org.opencontainers.image.ref.name"] = json!(short);
        entry
    };
    tags.iter().map(named).collect()
}

fn check_platform(image: &Image, name: &str, wanted: &Platform) -> Result<()> {
    let actual = image.config.platform();
    if wanted.can_run(&actual) {
        return Ok(());
    }
    Err(oci::Error::NoPlatform {
        image: name.to_owned(),
        wanted: wanted.to_string(),
        available: vec![actual.to_string()],
    }
    .into())
}

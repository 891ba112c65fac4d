//! OCI image layouts: a directory (or an archive of one) that stores images with all their platforms, as a registry
//! does.

pub mod staged;
#[cfg(test)]
mod tests;
pub mod write;

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oci::manifest::{DOCUMENT_LIMIT, Descriptor, Index, Manifest, parse_json, to_json};
use oci::reference::Reference;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sys::fs::{AtomicFile, Durability};

use self::staged::oci_layout::{FULL_NAME, REF_NAME, check_marker, index};
use self::staged::{ArchiveFiles, docker};
use self::write::{docker_entry, marker, write_layout};
use crate::archive::Limits;
use crate::content::ContentStore;
use crate::error::{Error, Result};
use crate::remove::remove_tree;

/// URL prefix of a build context that is an OCI layout.
pub const SCHEME: &str = "oci-layout://";

/// The name of an image in a layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutRef {
    /// An OCI `ref.name` annotation, which may be any string.
    RefName(String),
    /// A full image reference, which `docker load` uses to tag the image.
    Name(Reference),
}

/// An open OCI image layout.
pub struct Layout {
    dir: PathBuf,
    content: Arc<ContentStore>,
    /// The contents of `index.json`, including fields written by other tools.
    index: Mutex<Value>,
    /// A temporary directory that is deleted on drop.
    temp_dir: Option<PathBuf>,
}

impl Drop for Layout {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.temp_dir.as_deref().map(remove_tree) {
            tracing::warn!(%error, "failed to remove temporary directory");
        }
    }
}

impl Layout {
    /// Opens the layout in `dir` for reading.
    ///
    /// # Errors
    /// Fails with [`Error::Io`], or if `oci-layout` or `index.json` is invalid.
    pub fn open(dir: &Path) -> Result<Layout> {
        check_marker(&read(&dir.join("oci-layout"))?)?;
        let index = parse_index(&read(&dir.join("index.json"))?)?;
        Ok(Layout {
            dir: dir.to_owned(),
            content: Arc::new(ContentStore::open_read_only(dir)),
            index: Mutex::new(index),
            temp_dir: None,
        })
    }

    /// Opens the layout in `dir` for reading and writing, creating it if necessary.
    ///
    /// # Errors
    /// See [`Layout::open`].
    pub fn create(dir: &Path) -> Result<Layout> {
        let index = match dir.join("oci-layout").exists() {
            true => Layout::open(dir)?.index.lock().clone(),
            false => json!({"schemaVersion": 2, "manifests": []}),
        };
        let staging = dir.join(format!(".orca-{}", std::process::id()));
        let content = Arc::new(ContentStore::open(dir, &staging)?);
        Ok(Layout { dir: dir.to_owned(), content, index: Mutex::new(index), temp_dir: Some(staging) })
    }

    /// Creates an empty temporary layout in `parent`, which is deleted on drop.
    pub fn temporary(parent: &Path) -> Result<Layout> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let dir = parent.join(format!(".orca-images-{}-{number}", std::process::id()));
        // The directory must not exist yet, and other users must not be able to read it.
        DirBuilder::new().mode(0o700).create(&dir).map_err(|error| Error::io("create", dir.display(), error))?;
        let mut layout = Layout::create(&dir).inspect_err(|_| drop(remove_tree(&dir)))?;
        layout.temp_dir = Some(dir);
        Ok(layout)
    }

    /// Loads an image archive into a temporary layout. The archive may be an OCI layout or `docker save` output,
    /// compressed or not.
    ///
    /// # Errors
    /// Fails on [`Error::LimitExceeded`], a truncated or malformed archive, or a digest mismatch. No files are left
    /// behind.
    pub fn from_archive(source: impl Read, parent: &Path) -> Result<Layout> {
        let layout = Layout::temporary(parent)?;
        let files = ArchiveFiles::stage(&layout.content, source, Limits::default())?;
        if files.is_layout()? {
            *layout.index.lock() = parse_index(&index(&files)?)?;
        } else {
            for image in docker::images(&files)? {
                layout.content.put(&image.manifest_bytes)?;
                let names: Vec<Option<LayoutRef>> =
                    image.names.into_iter().map(|name| Some(LayoutRef::Name(name))).collect();
                let names = if names.is_empty() { vec![None] } else { names };
                names.iter().for_each(|name| layout.add_to_index(image.manifest.clone(), name.as_ref()));
            }
        }

        files.publish(&layout.content)?;
        Ok(layout)
    }

    /// Returns the image named `label`. Without a label, the layout must contain exactly one image.
    ///
    /// # Errors
    /// Returns [`oci::Error::InvalidDocument`], which lists the available names.
    pub fn find(&self, label: Option<&LayoutRef>) -> Result<Descriptor> {
        let images = self.images()?;
        let mut found: Vec<&Descriptor> =
            images.iter().filter(|image| label.is_none_or(|label| label.matches(image))).collect();
        found.sort_by_key(|image| image.digest);
        found.dedup_by_key(|image| image.digest);
        if let [image] = found.as_slice() {
            return Ok((*image).clone());
        }

        let mut names: Vec<&str> = images.iter().filter_map(display_name).collect();
        names.dedup();
        let names = if names.is_empty() { "all are unnamed".to_owned() } else { names.join(", ") };
        let what = label
            .map_or_else(|| "specify one by name".to_owned(), |label| format!("{:?} is not one of them", label.text()));
        Err(Error::document(self.dir.display(), format!("it has {} images, {what}: {names}", images.len())))
    }

    /// Returns whether the layout has an image with this name.
    pub fn has(&self, label: &LayoutRef) -> bool {
        self.images().is_ok_and(|images| images.iter().any(|image| label.matches(image)))
    }

    fn images(&self) -> Result<Vec<Descriptor>> {
        let index: Index =
            serde_json::from_value(self.index.lock().clone()).map_err(|error| Error::document("index.json", error))?;
        Ok(index.manifests)
    }

    pub fn content(&self) -> &Arc<ContentStore> {
        &self.content
    }

    /// Reads and verifies the manifest, index or config that `descriptor` refers to.
    pub fn document(&self, descriptor: &Descriptor) -> Result<Vec<u8>> {
        let bytes = self.content.read(&descriptor.digest, DOCUMENT_LIMIT).map_err(|error| match error {
            Error::NoSuchBlob(digest) => {
                let platform =
                    descriptor.platform.as_ref().map(|platform| format!(" for {platform}")).unwrap_or_default();
                let reason =
                    format!("{digest}{platform} is missing: use --platform to copy a platform that is present");
                Error::document(self.dir.display(), reason)
            }
            error => error,
        })?;

        let digest = &descriptor.digest;
        let size = bytes.len() as u64;
        oci::verify(&format!("document {digest}"), digest, descriptor.size, digest, size)?;
        Ok(bytes)
    }

    /// Adds an image to `index.json` under `label`, replacing any image with that name. The image's content must
    /// already be in the layout.
    pub fn tag(&self, image: Descriptor, label: Option<&LayoutRef>) -> Result<()> {
        self.add_to_index(image, label);
        for (name, document) in [("oci-layout", &marker()), ("index.json", &*self.index.lock())] {
            let path = self.dir.join(name);
            let bytes = to_json(name, document)?;
            AtomicFile::create_concurrent(&path, 0o666, Durability::Unsynced)
                .and_then(|file| file.commit_with(&bytes))
                .map_err(|error| Error::io("write", path.display(), error))?;
        }
        Ok(())
    }

    fn add_to_index(&self, image: Descriptor, label: Option<&LayoutRef>) {
        let annotations = label.map(LayoutRef::annotations);
        let name = annotations.as_ref().and_then(|annotations| annotations.get(REF_NAME).cloned());
        let mut index = self.index.lock();
        let mut images = index["manifests"].as_array().cloned().unwrap_or_default();
        images.retain(|other| {
            let is_same = other["annotations"][REF_NAME].as_str() == name.as_deref();
            !(is_same && (name.is_some() || other["digest"] == json!(image.digest)))
        });
        images.push(json!(Descriptor { annotations, ..image }));
        index["manifests"] = Value::Array(images);
    }

    /// Writes the layout as a tar archive. If `docker` is set, the archive is also valid `docker save` output, which
    /// requires every image to be single-platform.
    ///
    /// # Errors
    /// Fails if a blob is invalid, or with [`Error::Io`].
    pub fn pack(&self, docker: bool, writer: impl Write) -> Result<()> {
        let mut blobs = BTreeMap::new();
        for digest in self.content.list()? {
            blobs.insert(digest, self.content.file(&digest)?.1);
        }

        let mut documents = vec![("index.json", self.index.lock().clone())];
        if docker {
            let entry = |image: &Descriptor| -> Result<Value> {
                let manifest = Manifest::parse("the manifest", &self.document(image)?)?;
                let name = image.annotation(FULL_NAME).map(str::to_owned);
                Ok(docker_entry(&manifest, &name))
            };
            documents.push(("manifest.json", self.images()?.iter().map(entry).collect::<Result<Value>>()?));
        }

        let written = write_layout(&self.content, &mut tar::Builder::new(writer), &documents, &blobs);
        written.map_err(|error| Error::io("write", "the archive", error))
    }
}

impl LayoutRef {
    fn text(&self) -> String {
        match self {
            LayoutRef::RefName(ref_name) => ref_name.clone(),
            LayoutRef::Name(name) => name.familiar(),
        }
    }

    fn annotations(&self) -> BTreeMap<String, String> {
        let short = match self {
            LayoutRef::RefName(ref_name) => return BTreeMap::from([(REF_NAME.to_owned(), ref_name.clone())]),
            LayoutRef::Name(name) => name.tag().unwrap_or(oci::reference::DEFAULT_TAG),
        };
        let name = self.to_reference().map(|name| name.to_string()).unwrap_or_default();
        BTreeMap::from([(FULL_NAME.to_owned(), name), (REF_NAME.to_owned(), short.to_owned())])
    }

    /// Returns the name as an image reference, if it parses as one.
    fn to_reference(&self) -> Option<Reference> {
        match self {
            LayoutRef::RefName(ref_name) => ref_name.parse().ok(),
            LayoutRef::Name(name) => Some(name.clone()),
        }
        .map(Reference::with_default_tag)
    }

    fn matches(&self, image: &Descriptor) -> bool {
        let is_ref_name = matches!(self, LayoutRef::RefName(ref_name) if image.annotation(REF_NAME) == Some(ref_name));
        let annotated = [FULL_NAME, REF_NAME].into_iter().find_map(|key| image.annotation(key)?.parse().ok());
        is_ref_name
            || annotated.is_some_and(|annotated: Reference| self.to_reference() == Some(annotated.with_default_tag()))
    }
}

fn display_name(image: &Descriptor) -> Option<&str> {
    image.annotation(FULL_NAME).or_else(|| image.annotation(REF_NAME))
}

/// Validates `index.json` and parses it with all its fields, including unknown ones.
fn parse_index(bytes: &[u8]) -> Result<Value> {
    Index::parse("index.json", bytes)?;
    Ok(Value::Object(parse_json("index.json", bytes)?))
}

/// Reads a file of at most `DOCUMENT_LIMIT` bytes from a layout directory.
fn read(path: &Path) -> Result<Vec<u8>> {
    let failed = |error| Error::io("read", path.display(), error);
    let mut bytes = Vec::new();
    fs::File::open(path).map_err(failed)?.take(DOCUMENT_LIMIT + 1).read_to_end(&mut bytes).map_err(failed)?;
    match bytes.len() as u64 {
        actual if actual > DOCUMENT_LIMIT => {
            Err(oci::Error::TooLarge { what: path.display().to_string(), actual, limit: DOCUMENT_LIMIT }.into())
        }
        _ => Ok(bytes),
    }
}

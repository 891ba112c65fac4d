//! On-disk metadata of one repository: its manifests, blobs, tags and referrers. The content itself is in the shared
//! blob store.
//!
//! No component of a repository name starts with `_`, so the metadata directories cannot collide with a nested
//! repository.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use image::content::sync_dir;
use image::{Error, Result};
use oci::Digest;
use oci::reference::is_repository;
use sys::fs::{AtomicFile, Durability};

/// Counter that makes the names of temporary tag files unique, because tags may be set concurrently.
static TEMP_FILE_COUNTER: AtomicU64 = AtomicU64::new(0);

/// The kind of content that is linked into a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkKind {
    Manifests,
    Blobs,
}

impl LinkKind {
    fn dir(self) -> &'static str {
        match self {
            LinkKind::Manifests => "_manifests",
            LinkKind::Blobs => "_blobs",
        }
    }
}

/// A repository's metadata directory.
pub struct Repository {
    dir: PathBuf,
}

impl Repository {
    /// Returns a handle to the repository `name` under `root`. The repository does not have to exist yet.
    pub fn new(root: &Path, name: &str) -> Repository {
        Repository { dir: root.join(name) }
    }

    fn path(&self, kind: LinkKind, digest: &Digest) -> PathBuf {
        self.dir.join(kind.dir()).join(digest.hex())
    }

    /// Returns whether the manifest or blob is linked into this repository.
    pub fn has(&self, kind: LinkKind, digest: &Digest) -> bool {
        self.path(kind, digest).exists()
    }

    /// Links a manifest or blob into this repository.
    pub fn link(&self, kind: LinkKind, digest: &Digest) -> Result<()> {
        touch(&self.path(kind, digest))
    }

    /// Unlinks a manifest or blob from this repository. Returns whether it was linked.
    pub fn unlink(&self, kind: LinkKind, digest: &Digest) -> Result<bool> {
        remove(&self.path(kind, digest))
    }

    /// Returns all linked digests of one kind, each with the time when its link was created or last renewed.
    pub fn links(&self, kind: LinkKind) -> Result<Vec<(Digest, SystemTime)>> {
        links(&self.dir.join(kind.dir()))
    }

    /// Resolves a tag to a manifest digest.
    pub fn resolve_tag(&self, tag: &str) -> Option<Digest> {
        fs::read_to_string(self.dir.join("_tags").join(tag)).ok()?.trim().parse().ok()
    }

    /// Atomically points a tag at `digest`.
    pub fn set_tag(&self, tag: &str, digest: &Digest) -> Result<()> {
        let dir = self.dir.join("_tags");
        let staged = self.dir.join(format!("_tag-{}", TEMP_FILE_COUNTER.fetch_add(1, Ordering::Relaxed)));
        let path = dir.join(tag);
        self.renew_tagged(tag);

        fs::create_dir_all(&dir)
            .and_then(|()| AtomicFile::create_via(staged, &path, 0o666, Durability::Synced))
            .and_then(|file| file.commit_with(digest.to_string().as_bytes()))
            .map_err(|error| Error::io("write", path.display(), error))
    }

    /// Updates the timestamp of a link, if it exists, which restarts its grace period for garbage collection.
    pub fn renew(&self, kind: LinkKind, digest: &Digest) {
        let link = File::options().append(true).open(self.path(kind, digest));
        // Open without creating, so that a deleted link is not restored.
        let _ = link.and_then(|link| link.set_modified(SystemTime::now()));
    }

    /// Restarts the grace period of the manifest that `tag` points to. Call this before moving or removing the tag, so
    /// that a client that has just resolved the tag can still pull the manifest.
    fn renew_tagged(&self, tag: &str) {
        self.resolve_tag(tag).iter().for_each(|digest| self.renew(LinkKind::Manifests, digest));
    }

    /// Removes a tag. Returns whether it existed.
    pub fn remove_tag(&self, tag: &str) -> Result<bool> {
        self.renew_tagged(tag);
        remove(&self.dir.join("_tags").join(tag))
    }

    /// Returns all tags, sorted.
    pub fn tags(&self) -> Result<Vec<String>> {
        let mut tags = entry_names(&self.dir.join("_tags"))?;
        tags.sort();
        Ok(tags)
    }

    /// Returns whether anything was ever pushed to this repository.
    pub fn exists(&self) -> bool {
        self.dir.join(LinkKind::Manifests.dir()).is_dir() || self.dir.join(LinkKind::Blobs.dir()).is_dir()
    }

    fn referrer_path(&self, subject: &Digest, manifest: &Digest) -> PathBuf {
        self.dir.join("_referrers").join(subject.hex()).join(manifest.hex())
    }

    /// Records `manifest` as a referrer of `subject`.
    pub fn add_referrer(&self, subject: &Digest, manifest: &Digest) -> Result<()> {
        touch(&self.referrer_path(subject, manifest))
    }

    /// Removes `manifest` from the referrers of `subject`. Returns whether it was one.
    pub fn remove_referrer(&self, subject: &Digest, manifest: &Digest) -> Result<bool> {
        remove(&self.referrer_path(subject, manifest))
    }

    /// Returns the digests of the manifests that refer to `subject`.
    pub fn referrers(&self, subject: &Digest) -> Result<Vec<Digest>> {
        let mut found = links(&self.dir.join("_referrers").join(subject.hex()))?;
        found.sort();
        Ok(found.into_iter().map(|(digest, _)| digest).collect())
    }
}

/// Returns the sorted names of all repositories under `root`.
pub fn list_repositories(root: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let mut pending = vec![String::new()];
    while let Some(parent) = pending.pop() {
        for child in entry_names(&root.join(&parent))? {
            let name = if parent.is_empty() { child } else { format!("{parent}/{child}") };
            if !is_repository(&name) {
                continue;
            }
            if Repository::new(root, &name).exists() {
                found.push(name.clone());
            }
            pending.push(name);
        }
    }

    found.sort();
    Ok(found)
}

fn entry_names(dir: &Path) -> Result<Vec<String>> {
    let failed = |error| Error::io("read", dir.display(), error);
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed(error)),
    };
    let names = entries.map(|entry| Ok(entry.map_err(failed)?.file_name().into_string().unwrap_or_default()));
    names.collect()
}

fn links(dir: &Path) -> Result<Vec<(Digest, SystemTime)>> {
    let mut found = Vec::new();
    for name in entry_names(dir)? {
        let Ok(digest) = Digest::from_hex(&name) else { continue };
        // Skip a link that was removed after the directory was listed.
        let Ok(modified) = fs::metadata(dir.join(&name)).and_then(|metadata| metadata.modified()) else { continue };
        found.push((digest, modified));
    }
    Ok(found)
}

fn touch(path: &Path) -> Result<()> {
    let failed = |error| Error::io("write", path.display(), error);
    let dir = path.parent().unwrap_or(path);
    fs::create_dir_all(dir).map_err(failed)?;
    File::create(path).map_err(failed)?;
    sync_dir(dir)
}

fn remove(path: &Path) -> Result<bool> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Error::io("remove", path.display(), error)),
    }
}

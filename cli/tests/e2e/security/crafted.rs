//! Builds images that no ordinary tool would produce: busybox, one hand-made layer, and any configuration.

use std::path::{Path, PathBuf};

use oci::Digest;
use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};
use testkit::busybox;

use crate::support::Node;

/// An entry of the hand-made layer. The first field of each variant is the entry's path, without a leading slash.
#[derive(Clone, Debug)]
pub enum Entry {
    /// A regular file with mode 0755. The second field is its content.
    File(String, Vec<u8>),
    /// A symbolic link. The second field is its target.
    Symlink(String, String),
    Directory(String),
    Fifo(String),
}

impl Entry {
    pub fn file(path: &str, content: impl Into<Vec<u8>>) -> Self {
        Self::File(path.to_owned(), content.into())
    }

    pub fn symlink(path: &str, target: impl AsRef<Path>) -> Self {
        Self::Symlink(path.to_owned(), target.as_ref().display().to_string())
    }

    pub fn directory(path: &str) -> Self {
        Self::Directory(path.to_owned())
    }

    pub fn fifo(path: &str) -> Self {
        Self::Fifo(path.to_owned())
    }
}

/// Writes a `docker save` archive of image `name` into `dir` and returns its path.
///
/// `config` is the `config` object of the OCI image configuration, such as `{"WorkingDir": "/x"}`.
pub fn archive(dir: &Path, name: &str, config: &Value, entries: &[Entry]) -> PathBuf {
    let base = Some(dir.join("busybox.tar")).filter(|path| path.exists()).unwrap_or_else(|| busybox(dir));
    let base = std::fs::read(base).unwrap();
    let top = tar(entries);
    let diff_ids = [&base, &top].map(|layer| Digest::sha256(layer).to_string());
    let architecture = oci::manifest::Platform::host().architecture;
    let config = json!({
        "architecture": architecture, "os": "linux", "config": config, "rootfs": {"type": "layers", "diff_ids": diff_ids},
    });
    let manifest = json!([{"Config": "config.json", "RepoTags": [name], "Layers": ["base.tar", "top.tar"]}]);
    let files = [
        Entry::file("base.tar", base),
        Entry::file("top.tar", top),
        Entry::file("config.json", config.to_string()),
        Entry::file("manifest.json", manifest.to_string()),
    ];

    let path = dir.join(format!("crafted-{}.tar", Digest::sha256(name.as_bytes()).short()));
    std::fs::write(&path, tar(&files)).unwrap();
    path
}

/// Builds image `name` (which needs a tag) as [`archive`] does, and loads it on `node`.
pub fn load(node: &Node, name: &str, config: &Value, entries: &[Entry]) {
    let path = archive(&node.files(), name, config, entries);
    node.ok(&["load", "-q", "-i", path.to_str().unwrap()]);
}

fn tar(entries: &[Entry]) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    for entry in entries {
        let (path, kind, content) = match entry {
            Entry::File(path, content) => (path, EntryType::Regular, content.as_slice()),
            Entry::Symlink(path, _) => (path, EntryType::Symlink, &[][..]),
            Entry::Directory(path) => (path, EntryType::Directory, &[][..]),
            Entry::Fifo(path) => (path, EntryType::Fifo, &[][..]),
        };

        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(1);
        header.set_size(content.len() as u64);

        match entry {
            Entry::Symlink(_, target) => builder.append_link(&mut header, path, target).unwrap(),
            _ => builder.append_data(&mut header, path, content).unwrap(),
        }
    }
    builder.into_inner().unwrap()
}

#[test]
fn crafted_image_has_its_entries_and_configuration() {
    let node = Node::start();
    let entries = [Entry::directory("d"), Entry::file("d/f", "x"), Entry::symlink("d/l", "f"), Entry::fifo("d/p")];
    load(&node, "crafted:1", &json!({"WorkingDir": "/d"}), &entries);
    assert_eq!(node.ok(&["run", "--rm", "crafted:1", "ls", "-F"]), "f*\nl@\np|\n");
}

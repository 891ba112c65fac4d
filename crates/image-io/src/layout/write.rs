//! Writes an OCI layout as an archive that `docker load` accepts too.

use std::collections::BTreeMap;
use std::io::{self, Write};

use oci::Digest;
use oci::manifest::{Manifest, to_json};
use oci::reference::familiar;
use serde_json::{Value, json};
use tar::EntryType;

use crate::archive::header;
use crate::content::ContentStore;
use crate::error::Error;

/// Writes an OCI layout as a tar archive: first `blobs` (digests and sizes), then the named `documents`.
pub fn write_layout(
    content: &ContentStore,
    tar: &mut tar::Builder<impl Write>,
    documents: &[(&str, Value)],
    blobs: &BTreeMap<Digest, u64>,
) -> io::Result<()> {
    for dir in ["blobs/", "blobs/sha256/"] {
        tar.append_data(&mut header(EntryType::Directory, 0o755, 0), dir, io::empty())?;
    }

    for (digest, size) in blobs {
        let mut content = content.open_verified(digest, *size)?;
        tar.append_data(&mut header(EntryType::Regular, 0o644, *size), path(digest), &mut content)?;
        // Read on to the end of the file, which triggers the digest check. The tar writer stops after the blob's size.
        io::copy(&mut content, &mut io::sink())?;
    }

    for (name, document) in documents.iter().chain([&("oci-layout", marker())]) {
        let bytes = to_json(name, document).map_err(Error::Oci)?;
        tar.append_data(&mut header(EntryType::Regular, 0o644, bytes.len() as u64), name, &bytes[..])?;
    }

    tar.finish()?;
    tar.get_mut().flush()
}

/// Returns the content of the `oci-layout` file.
pub fn marker() -> Value {
    json!({"imageLayoutVersion": "1.0.0"})
}

/// Builds the `manifest.json` entry for an image with the given canonical tags.
pub fn docker_entry<'a>(manifest: &Manifest, tags: impl IntoIterator<Item = &'a String>) -> Value {
    let tags: Vec<String> = tags.into_iter().map(|tag| familiar(tag)).collect();
    let layers: Vec<String> = manifest.layers.iter().map(|layer| path(&layer.digest)).collect();
    let tags = if tags.is_empty() { Value::Null } else { json!(tags) };
    json!({"Config": path(&manifest.config.digest), "RepoTags": tags, "Layers": layers})
}

fn path(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

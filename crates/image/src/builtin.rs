//! Built-in images, whose root filesystem consists of one static binary.

use std::io::{self, Read};

use model::rfc3339;
use oci::Digest;
use oci::manifest::{ImageConfig, Platform, RootFs, RunConfig};
use oci::reference::Reference;
use tar::EntryType;

use crate::archive::header;
use crate::content::Ingested;
use crate::error::{Error, Result};
use crate::store::Store;

/// The label that identifies the binary from which the image was built.
pub const MARKER_LABEL: &str = "orca.builtin.marker";

const PASSWD: &str = "root:x:0:0:root:/:/orca\nnobody:x:65534:65534:nobody:/:/orca\n";
const GROUP: &str = "root:x:0:\nnogroup:x:65534:\n";

/// Imports `binary` (`size` bytes) as an image tagged `name`. The image contains the binary at `/orca`, plus `/tmp`,
/// `/data`, `/etc/passwd` and `/etc/group`.
///
/// If `name` already refers to an image whose [`MARKER_LABEL`] equals `marker`, `binary` is not read. `marker` must
/// therefore change whenever the binary or `config` changes. The image ID does not depend on `now`, the time of the tag
/// in seconds since the Unix epoch, so all nodes that run the same binary have the same image.
///
/// # Errors
/// Returns the errors of [`Store::import`], or [`Error::Io`] if `binary` is shorter than `size`.
pub fn import_static_binary(
    store: &Store,
    name: &Reference,
    binary: impl Read,
    size: u64,
    mut config: RunConfig,
    marker: &str,
    now: i64,
) -> Result<Digest> {
    if let Ok(present) = store.get(&name.to_string())
        && present.config.config.labels.get(MARKER_LABEL).is_some_and(|label| label == marker)
    {
        return Ok(present.id);
    }

    config.labels.insert(MARKER_LABEL.to_owned(), marker.to_owned());
    store.add_layer_image(
        name,
        now,
        |writer| archive(binary, size, writer).map_err(|error| Error::io("write the image of", name, error)),
        |layer: &Ingested| {
            let platform = Platform::host();
            let (diff_id, _) = layer.diff.clone().map_err(Error::archive)?;
            Ok(ImageConfig {
                created: Some(rfc3339::format_utc(0, 0)),
                architecture: platform.architecture,
                os: platform.os,
                config,
                rootfs: RootFs { diff_ids: vec![diff_id], ..RootFs::default() },
                ..ImageConfig::default()
            })
        },
    )
}

/// Writes the layer archive. The same binary always produces the same bytes.
fn archive(binary: impl Read, size: u64, writer: impl io::Write) -> io::Result<()> {
    let mut tar = tar::Builder::new(writer);
    for (path, mode) in [("data/", 0o755), ("etc/", 0o755), ("tmp/", 0o1777)] {
        tar.append_data(&mut header(EntryType::Directory, mode, 0), path, io::empty())?;
    }

    for (path, text) in [("etc/passwd", PASSWD), ("etc/group", GROUP)] {
        tar.append_data(&mut header(EntryType::Regular, 0o644, text.len() as u64), path, text.as_bytes())?;
    }

    let mut binary = binary.take(size);
    tar.append_data(&mut header(EntryType::Regular, 0o755, size), "orca", &mut binary)?;
    if binary.limit() > 0 {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the binary is shorter than its declared size"));
    }
    tar.finish()
}

//! Converts an overlayfs upper directory to an image layer. overlayfs whiteouts and opaque directories become their
//! equivalents in the OCI image specification ("Layer").

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};

use image_io::tree::node::Node;
use rustix::fs::FileType;

use super::pack::{Packer, check_depth, read_error};
use super::{IdMap, MOUNT_POINTS, PackStats, Root};
use crate::archive::{Entry, Kind};
use crate::error::{Error, Result};
use crate::rootfs::{MergedRoot, is_whiteout};
use crate::xattr;

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";

/// Options that exclude paths from a layer and clamp its timestamps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LayerOptions {
    /// Paths that exist only as mount points, without leading or trailing slashes.
    pub mount_points: Vec<Vec<u8>>,
    /// Upper limit for mtimes, in seconds since the Unix epoch. Later mtimes are clamped to it.
    pub max_mtime: Option<i64>,
}

/// Writes a container's upper directory as a layer on top of `lower` (topmost first). Omits mount points that the
/// runtime created.
///
/// # Errors
/// Returns [`Error::InvalidEntry`] for a device that is not allowed in images or a file name with the whiteout prefix,
/// or [`Error::Io`].
pub fn pack_layer(
    upper: &Path,
    lower: &[PathBuf],
    ids: &IdMap,
    options: &LayerOptions,
    out: impl Write,
) -> Result<PackStats> {
    let root = Node::new(Root::open(upper)?.node(b"")?).map_err(|error| read_error(b"/", error))?;
    let mut packer = Packer::new(ids, out);
    packer.max_mtime = options.max_mtime;
    let mut own: BTreeSet<Vec<u8>> = MOUNT_POINTS.iter().map(|path| path.to_vec()).collect();
    let lower = MergedRoot::new(lower.to_vec());

    for path in &options.mount_points {
        // A mount on a symlink is made where the symlink leads.
        let path = lower.canonicalize(path).unwrap_or_else(|_| path.clone());
        let parts: Vec<&[u8]> = path.split(|&b| b == b'/').filter(|part| !part.is_empty()).collect();
        own.extend((1..=parts.len()).map(|depth| parts[..depth].join(&b'/')));
    }

    let mut writer = LayerPacker { packer, lower, mount_points: own };
    writer.contents(&root, &mut Vec::new(), 0)?;
    writer.packer.finish()
}

/// Returns whether a file in an upper directory exists only because the runtime needed a mount point.
pub(super) fn is_mount_point(node: &Node, path: &[u8], lower: &MergedRoot, known: &BTreeSet<Vec<u8>>) -> Result<bool> {
    if !known.contains(path) {
        return Ok(false);
    }

    let empty = match node.kind() {
        FileType::RegularFile => node.stat.st_size == 0,
        FileType::Directory => {
            let own = |name: &std::ffi::CStr| [path, b"/", name.to_bytes()].concat();
            node.names(path)?.iter().all(|name| known.contains(&own(name)))
        }
        _ => false,
    };
    Ok(empty && lower.metadata(&String::from_utf8_lossy(path))?.is_none())
}

struct LayerPacker<'a, W> {
    packer: Packer<'a, W>,
    lower: MergedRoot,
    mount_points: BTreeSet<Vec<u8>>,
}

impl<W: Write> LayerPacker<'_, W> {
    fn contents(&mut self, dir: &Node, path: &mut Vec<u8>, depth: usize) -> Result<()> {
        check_depth(path, depth)?;
        for name in dir.names(path)? {
            let length = path.len();
            if !path.is_empty() {
                path.push(b'/');
            }
            path.extend_from_slice(name.to_bytes());
            if let Some(node) = dir.child(&name).map_err(|error| read_error(path, error))? {
                self.node(&node, path, depth)?;
            }
            path.truncate(length);
        }
        Ok(())
    }

    fn node(&mut self, node: &Node, path: &mut Vec<u8>, depth: usize) -> Result<()> {
        let start = path.iter().rposition(|&b| b == b'/').map_or(0, |slash| slash + 1);
        if is_whiteout(&node.stat) {
            let whiteout = [&path[..start], WHITEOUT, &path[start..]].concat();
            return self.marker(whiteout);
        }

        if path[start..].starts_with(WHITEOUT) {
            return Err(Error::entry(
                path,
                "names that start with .wh. are reserved for whiteouts in image layers: rename the file",
            ));
        }

        if is_mount_point(node, path, &self.lower, &self.mount_points)? {
            return Ok(());
        }

        self.packer.put(node, path)?;
        if node.kind() != FileType::Directory {
            return Ok(());
        }
        if xattr::is_opaque(&node.fd).map_err(|error| read_error(path, error))? {
            self.marker([path.as_slice(), b"/", OPAQUE].concat())?;
        }
        self.contents(node, path, depth + 1)
    }

    /// Writes a whiteout marker: an empty file whose name identifies what is deleted.
    fn marker(&mut self, path: Vec<u8>) -> Result<()> {
        self.packer.stats.entries += 1;
        let entry = Entry { path, kind: Kind::File(0), mode: 0, uid: 0, gid: 0, mtime: (0, 0), xattrs: Vec::new() };
        self.packer.tar.entry(&entry)
    }
}

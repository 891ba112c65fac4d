//! Saves a volume in use without copying all of it.
//!
//! [`upload`] reads the settled files in place. The shadow copy skips those that are still unchanged during the pause,
//! and the backup of that copy takes their nodes from the uploaded tree.

use image_io::archive::Kind;
use volume::exact::{IgnoreRules, Omissions, Unopened, Walk};

use super::{Archiver, parent_tree, save_tree};
use crate::error::Error;
use crate::job::{Origin, QuietFiles, UploadQuiet};
use crate::repository::tree::NodeKind;
use crate::repository::{Files, Repository};

/// The most files of one job, which fit into its result. The others are copied.
const MAX_QUIET_FILES: usize = 1_000_000;

/// Saves a tree with the directories, and with the settled regular files that have one name.
pub fn upload(files: &Files, job: &UploadQuiet) -> Result<QuietFiles, Error> {
    let exclusions = IgnoreRules::from_patterns(&job.exclude).map_err(Error::invalid)?;
    let repository = Repository::open(files, &job.password)?;
    let mut versions = Vec::new();

    let tree = save_tree(&repository, parent_tree(&repository, job.parent.as_deref())?, |archiver| {
        let mut walk = Walk::new(&job.directory)?.excluding(exclusions);
        while versions.len() < MAX_QUIET_FILES {
            let add_unchanged = |file: &Unopened<'_>| -> Result<bool, Error> {
                let marks = if versions.len() < MAX_QUIET_FILES { archiver.add_unchanged(file)? } else { None };
                versions.extend(marks.map(|marks| marks.version(file.directory, file.name.to_bytes())));
                Ok(marks.is_some())
            };
            let Some((entry, inode)) = walk.next_unless(add_unchanged)? else { break };

            let is_quiet = matches!(entry.kind, Kind::File(_)) && inode.stat().st_nlink == 1 && inode.can_settle();
            if is_quiet || entry.kind == Kind::Directory {
                // A file that is left out here gets copied, and the backup reports it.
                let marks = archiver.add_inode(&entry, &inode, Origin::Original, &mut Omissions::default())?;
                let mut parts = entry.path.rsplitn(2, |byte| *byte == b'/');
                let name = parts.next().unwrap_or_default();
                versions.extend(marks.map(|marks| marks.version(parts.next().unwrap_or_default(), name)));
            }
        }
        Ok(())
    })?;

    Ok(QuietFiles { tree: tree.to_string(), versions, added_bytes: files.activity.lock().written_bytes })
}

impl Archiver<'_> {
    /// Adds the quiet files of the current directory that sort before `end`, or all that are left in it.
    pub(super) fn add_quiet(&mut self, end: Option<&[u8]>) -> Result<(), Error> {
        while !self.quiet.is_empty()
            && let Some(listing) = &mut self.current.old
            && let Some(old) = listing.next_before(&mut self.reader, end)?
        {
            let version = old.marks().version(&self.path[..self.current.path_length], listing.name());
            if old.kind == NodeKind::File && self.has_content(&old) && self.quiet.remove(&version) {
                self.files.advance(0, old.full_size());
                self.add_old_file()?;
            }
        }
        Ok(())
    }
}

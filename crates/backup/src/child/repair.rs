//! Replaces the files that can be derived from others.

use crate::error::Error;
use crate::job::{Repair, Repaired};
use crate::layout::{CONFIG, FileKind};
use crate::parallel;
use crate::repository::index::{self, Index};
use crate::repository::{Files, Repository, keys};

pub fn repair(files: &Files, job: &Repair) -> Result<Option<Repaired>, Error> {
    let Some(mut repaired) = keys::repair(files, job)? else { return Ok(None) };

    if job.is_thorough {
        let repository = Repository::open(files, &job.passwords.password)?;
        let old = Index::load(&repository)?;
        if old.has_faults || old.packs.iter().any(|pack| old.unindexed.contains(&pack.id)) {
            index::save(&repository, &old.packs)?;
            files.delete(FileKind::Index, old.files.iter().copied())?;
            repaired.parts.push("the index".to_owned());
        }
    }
    Ok(Some(repaired))
}

pub fn abandon(files: &Files) -> Result<(), Error> {
    files.delete(FileKind::Index, files.list(FileKind::Index)?.into_keys())?;
    for kind in [FileKind::Snapshot, FileKind::Key] {
        parallel::try_map(files.list(kind)?.into_keys(), |id| files.move_to_lost(&kind.name(id)))?;
    }
    files.move_to_lost(CONFIG)
}

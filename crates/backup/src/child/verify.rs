//! Finds the blobs that snapshots need, and the snapshots that lack some.

use std::collections::{BTreeSet, HashMap, HashSet};

use serde::Deserialize;

use crate::error::{Error, ErrorKind};
use crate::id::Id;
use crate::job::{Damage, Verified, Verify};
use crate::layout::FileKind;
use crate::parallel;
use crate::repository::index::Index;
use crate::repository::pack::{BlobKind, BlobName, Pack};
use crate::repository::reader::Reader;
use crate::repository::{Files, Repository, if_intact};

pub fn verify(files: &Files, job: &Verify) -> Result<Verified, Error> {
    let repository = Repository::open(files, &job.password)?;
    let mut index = Index::load(&repository)?;

    if job.read_data {
        let checked = parallel::try_map(&index.packs, |pack| Ok((!is_intact(&repository, pack)?).then_some(pack.id)))?;
        let damaged: BTreeSet<Id> = checked.into_iter().flatten().collect();
        damaged.difference(&index.marked).try_for_each(|pack| files.mark_damaged(*pack))?;
        files.delete(FileKind::Mark, index.marked.difference(&damaged).copied())?;
        index.marked = damaged;
    }

    Ok(Verified { damaged: survey(&repository, &index, &job.snapshots)?.damaged })
}

fn is_intact(repository: &Repository, pack: &Pack) -> Result<bool, Error> {
    let Some(data) = if_intact(repository.files.load(FileKind::Pack, pack.id, pack.size()))? else { return Ok(false) };
    repository.files.advance(0, pack.size());
    Ok(pack
        .blobs
        .iter()
        .all(|blob| data.get(blob.range()).and_then(|sealed| blob.open(&repository.key, sealed)).is_some()))
}

/// The result of [`survey`].
pub struct Survey {
    pub used: HashSet<BlobName>,
    pub damaged: Vec<Damage>,
}

/// Reads all trees of the snapshots, and the data that is only in damaged packs. Marks the packs of corrupt trees.
pub fn survey(repository: &Repository, index: &Index, snapshots: &[String]) -> Result<Survey, Error> {
    let reader = Reader::new(repository, index);
    let mut walk = Walk { files: &repository.files, index, reader, used: HashSet::new(), losses: HashMap::new() };
    let mut damaged = Vec::new();

    for snapshot in snapshots {
        let loss = match repository.snapshot(snapshot) {
            Ok(file) => walk.snapshot(file.tree)?,
            Err(error) if error.is_loss() => Some(error),
            Err(error) => return Err(error),
        };
        damaged.extend(loss.map(|loss| Damage { snapshot: snapshot.clone(), reason: loss.message }));
    }
    Ok(Survey { used: walk.used, damaged })
}

/// The fields of a node that name blobs.
#[derive(Deserialize)]
struct References {
    content: Option<Vec<Id>>,
    subtree: Option<Id>,
}

/// Visits each blob once, without recursion. Trees form no cycles, because their IDs are verified.
struct Walk<'a> {
    files: &'a Files,
    index: &'a Index,
    reader: Reader<'a>,
    used: HashSet<BlobName>,
    /// The first reason why a blob, or something below it, cannot be read.
    losses: HashMap<BlobName, Error>,
}

impl Walk<'_> {
    /// Returns why the snapshot with this tree is incomplete.
    fn snapshot(&mut self, tree: Id) -> Result<Option<Error>, Error> {
        let top = (BlobKind::Tree, tree);
        let mut stack = vec![(top, self.visit(top)?)];
        while let Some((name, mut children)) = stack.pop() {
            if let Some(child) = children.pop() {
                stack.push((name, children));
                stack.push((child, self.visit(child)?));
            } else if let Some(loss) = self.losses.get(&name).cloned()
                && let Some((parent, _)) = stack.last()
            {
                self.losses.entry(*parent).or_insert(loss);
            }
        }
        Ok(self.losses.get(&top).cloned())
    }

    /// Checks a blob and returns its children, unless it has been visited before.
    fn visit(&mut self, name: BlobName) -> Result<Vec<BlobName>, Error> {
        let mut children = Vec::new();
        if !self.used.insert(name) {
            return Ok(children);
        }

        let checked = match name.0 {
            BlobKind::Tree => self.read_tree(name.1, &mut children),
            BlobKind::Data if self.index.has(name) => Ok(()),
            BlobKind::Data => self.reader.blob(name).map(drop),
        };
        match checked {
            Err(error) if error.is_loss() => {
                self.losses.insert(name, error);
            }
            checked => checked?,
        }
        Ok(children)
    }

    fn read_tree(&mut self, id: Id, children: &mut Vec<BlobName>) -> Result<(), Error> {
        let tree = self.reader.tree(id);
        if tree.as_ref().is_err_and(Error::is_loss) {
            self.mark_copies((BlobKind::Tree, id))?;
        }

        let mut tree = tree?;
        let mut seen = HashSet::new();
        let mut has_missing = false;
        while let Some(References { content, subtree }) = tree.next_node()? {
            let data = content.into_iter().flatten().map(|id| (BlobKind::Data, id));
            for name in data.chain(subtree.map(|id| (BlobKind::Tree, id))) {
                // One missing blob shows the damage. A forged tree could name enough of them to exhaust the memory.
                let is_missing = self.index.copies(name).next().is_none();
                if !(is_missing && has_missing) && seen.insert(name) {
                    children.push(name);
                }
                has_missing |= is_missing;
            }
        }
        Ok(())
    }

    fn mark_copies(&self, name: BlobName) -> Result<(), Error> {
        match self.index.copies(name).try_for_each(|(pack, _)| self.files.mark_damaged(pack)) {
            // A prune must continue, to make room. The next survey finds the tree again.
            Err(error) if error.kind == ErrorKind::Full => Ok(()),
            result => result,
        }
    }
}

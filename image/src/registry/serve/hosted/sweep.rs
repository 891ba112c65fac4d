//! Registry garbage collection. Removes blobs that no manifest in any repository references, one day after they were
//! uploaded. Optionally removes untagged manifests first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::{Duration, SystemTime};

use super::Registry;
use super::manifests::Document;
use super::repository::{Kind, Repository, all};
use crate::digest::Digest;
use crate::error::Result;
use crate::manifest::DOCUMENT_LIMIT;

/// How long an unreferenced blob is retained while it waits for its manifest, which is pushed after the last layer. The
/// time does not run while an upload to the same repository is in progress.
pub const GRACE: Duration = Duration::from_secs(86_400);

/// Retention settings for one garbage collection run.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// How long a newly uploaded blob is retained without being referenced.
    pub grace: Duration,
    /// How long an untagged manifest is retained. `None` retains it forever, because clients may refer to it by digest.
    pub untagged: Option<Duration>,
    /// The current time.
    pub now: SystemTime,
}

impl Rules {
    fn is_new(&self, since: SystemTime, age: Duration) -> bool {
        self.now.duration_since(since).map_or(true, |past| past < age)
    }
}

/// The references from a manifest to other content.
struct Ties {
    blobs: Vec<Digest>,
    /// The child manifests, if this is an index.
    manifests: Vec<Digest>,
    /// The manifest that this one refers to through its `subject` field.
    subject: Option<Digest>,
}

impl Registry {
    /// Removes unreferenced content and returns the number of blobs removed.
    ///
    /// # Errors
    /// Returns [`crate::Error::Io`], or an error for an invalid manifest. In that case, nothing that the manifest might
    /// reference is removed.
    pub fn collect(&self, rules: Rules) -> Result<usize> {
        self.uploads.forget_old();
        let _alone = self.sweeping.write().unwrap_or_else(PoisonError::into_inner);
        let mut held = BTreeSet::new();
        for name in all(&self.repositories)? {
            // An upload in progress protects the blobs uploaded before it, because they may belong to the same image.
            let now = self.uploads.since(&name).map_or(rules.now, |begun| begun.min(rules.now));
            self.collect_in(&self.repository(&name), Rules { now, ..rules }, &mut held)?;
        }
        let mut removed = 0;
        for digest in self.content.list()?.into_iter().filter(|digest| !held.contains(digest)) {
            self.content.remove(&digest)?;
            removed += 1;
        }
        Ok(removed)
    }

    fn collect_in(&self, repository: &Repository, rules: Rules, held: &mut BTreeSet<Digest>) -> Result<()> {
        let mut wanted: Vec<Digest> = repository.tags()?.iter().filter_map(|tag| repository.tag(tag)).collect();
        let mut manifests = BTreeMap::new();
        for (digest, since) in repository.links(Kind::Manifests)? {
            let document = Document::parse(&self.content.read(&digest, DOCUMENT_LIMIT)?)?;
            let blobs = document.keeps().collect();
            manifests.insert(digest, Ties { blobs, manifests: document.children(), subject: document.subject() });
            // Per-platform manifests are pushed before their index, so they get the same grace period as layers.
            if rules.untagged.is_none_or(|age| rules.is_new(since, age.max(rules.grace))) {
                wanted.push(digest);
            }
        }
        let kept = kept(&manifests, wanted);
        for (digest, ties) in manifests.iter().filter(|(digest, _)| !kept.contains(digest)) {
            if let Some(subject) = &ties.subject {
                repository.unrefer(subject, digest)?;
            }
            repository.unlink(Kind::Manifests, digest)?;
        }
        let named = kept.iter().filter_map(|digest| manifests.get(digest)).flat_map(|ties| &ties.blobs);
        let named: BTreeSet<&Digest> = named.collect();
        for (digest, since) in repository.links(Kind::Blobs)? {
            if named.contains(&digest) || rules.is_new(since, rules.grace) {
                held.insert(digest);
            } else {
                repository.unlink(Kind::Blobs, &digest)?;
            }
        }
        held.extend(kept);
        Ok(())
    }
}

/// Returns the manifests that are reachable from the given roots. An index retains its child manifests. A referrer,
/// such as a signature, and its subject retain each other.
fn kept(manifests: &BTreeMap<Digest, Ties>, mut wanted: Vec<Digest>) -> BTreeSet<Digest> {
    let mut about: BTreeMap<Digest, Vec<Digest>> = BTreeMap::new();
    for (digest, ties) in manifests {
        ties.subject.iter().for_each(|subject| about.entry(*subject).or_default().push(*digest));
    }
    let mut kept = BTreeSet::new();
    while let Some(digest) = wanted.pop() {
        let Some(ties) = manifests.get(&digest) else { continue };
        if kept.insert(digest) {
            wanted.extend(ties.manifests.iter().chain(&ties.subject).chain(about.get(&digest).into_iter().flatten()));
        }
    }
    kept
}

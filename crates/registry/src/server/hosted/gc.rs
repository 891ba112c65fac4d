//! Registry garbage collection. Removes blobs that were uploaded more than a day ago and that no manifest in any
//! repository references. Optionally removes untagged manifests first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use image::Result;
use oci::Digest;
use oci::manifest::DOCUMENT_LIMIT;

use super::Registry;
use super::manifests::Document;
use super::repository::{LinkKind, Repository, list_repositories};

/// How long an unreferenced blob is retained, so that the client has time to push the manifest after the last layer.
/// The period does not advance while an upload to the same repository is in progress.
pub const GC_GRACE_PERIOD: Duration = Duration::from_secs(86_400);

/// Retention settings for one garbage collection run.
#[derive(Clone, Copy, Debug)]
pub struct GcPolicy {
    /// How long a newly uploaded blob is retained without being referenced.
    pub grace: Duration,
    /// How long an untagged manifest is retained. `None` retains it forever, because clients may refer to it by digest.
    pub untagged: Option<Duration>,
    /// The current time.
    pub now: SystemTime,
}

impl GcPolicy {
    fn is_recent(&self, since: SystemTime, age: Duration) -> bool {
        self.now.duration_since(since).map_or(true, |past| past < age)
    }
}

/// The references from a manifest to other content.
struct ManifestRefs {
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
    /// Returns [`image::Error::Io`], or an error for an invalid manifest. In that case, nothing that the manifest might
    /// reference is removed.
    pub fn collect_garbage(&self, policy: GcPolicy) -> Result<usize> {
        self.uploads.remove_expired();
        let _alone = self.gc_lock.write();
        let mut live = BTreeSet::new();
        for name in list_repositories(&self.repositories)? {
            // An upload in progress protects the blobs uploaded before it, because they may belong to the same image.
            let now = self.uploads.oldest_start(&name).map_or(policy.now, |started| started.min(policy.now));
            self.collect_repository(&self.repository(&name), GcPolicy { now, ..policy }, &mut live)?;
        }

        let mut removed = 0;
        for digest in self.content.list()?.into_iter().filter(|digest| !live.contains(digest)) {
            self.content.remove(&digest)?;
            removed += 1;
        }
        Ok(removed)
    }

    fn collect_repository(&self, repository: &Repository, policy: GcPolicy, live: &mut BTreeSet<Digest>) -> Result<()> {
        let mut roots: Vec<Digest> = repository.tags()?.iter().filter_map(|tag| repository.resolve_tag(tag)).collect();
        let mut manifests = BTreeMap::new();
        for (digest, since) in repository.links(LinkKind::Manifests)? {
            let document = Document::parse(&self.content.read(&digest, DOCUMENT_LIMIT)?)?;
            let blobs = document.referenced_blobs().collect();
            manifests
                .insert(digest, ManifestRefs { blobs, manifests: document.children(), subject: document.subject() });
            // Per-platform manifests are pushed before their index, so they get the same grace period as layers.
            if policy.untagged.is_none_or(|age| policy.is_recent(since, age.max(policy.grace))) {
                roots.push(digest);
            }
        }

        let reachable = reachable_manifests(&manifests, roots);
        for (digest, refs) in manifests.iter().filter(|(digest, _)| !reachable.contains(digest)) {
            if let Some(subject) = &refs.subject {
                repository.remove_referrer(subject, digest)?;
            }
            repository.unlink(LinkKind::Manifests, digest)?;
        }

        let referenced = reachable.iter().filter_map(|digest| manifests.get(digest)).flat_map(|refs| &refs.blobs);
        let referenced: BTreeSet<&Digest> = referenced.collect();
        for (digest, since) in repository.links(LinkKind::Blobs)? {
            if referenced.contains(&digest) || policy.is_recent(since, policy.grace) {
                live.insert(digest);
            } else {
                repository.unlink(LinkKind::Blobs, &digest)?;
            }
        }

        live.extend(reachable);
        Ok(())
    }
}

/// Returns the manifests that are reachable from the given roots. An index retains its child manifests. A referrer,
/// such as a signature, and its subject retain each other.
fn reachable_manifests(manifests: &BTreeMap<Digest, ManifestRefs>, mut roots: Vec<Digest>) -> BTreeSet<Digest> {
    let mut referrers: BTreeMap<Digest, Vec<Digest>> = BTreeMap::new();
    for (digest, refs) in manifests {
        refs.subject.iter().for_each(|subject| referrers.entry(*subject).or_default().push(*digest));
    }

    let mut reachable = BTreeSet::new();
    while let Some(digest) = roots.pop() {
        let Some(refs) = manifests.get(&digest) else { continue };
        if reachable.insert(digest) {
            roots
                .extend(refs.manifests.iter().chain(&refs.subject).chain(referrers.get(&digest).into_iter().flatten()));
        }
    }
    reachable
}

//! Tracks the `registry.orca` tags that all managers share, and finds the tag updates that this manager has missed.

use std::collections::BTreeMap;

use oci::Digest;
use oci::reference::CLUSTER_DOMAIN;
use serde::{Deserialize, Serialize};

use super::{Catalog, Origin, Writer};

/// How long a removed tag is remembered, in seconds. A manager that stays offline for longer would bring the removed
/// tag back when it returns.
const TOMBSTONE_TTL_SECS: i64 = 90 * 86_400;

/// The digest that a tag points to, and when it was set. A newer record is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TagRecord {
    /// When the tag was set or removed, in seconds since the Unix epoch.
    pub since: i64,
    /// Digest of the manifest or index. `None` if the tag was removed.
    pub digest: Option<Digest>,
    pub writer: Writer,
    /// Who brought the image.
    #[serde(default, skip_serializing_if = "Origin::is_user")]
    pub origin: Origin,
}

impl TagRecord {
    /// Returns whether this record changes `local`. An admin's tag wins over a deployer's record of any age. Otherwise,
    /// the newer record wins.
    fn replaces(&self, local: &TagRecord) -> bool {
        let outranks = |one: &TagRecord, other: &TagRecord| one.digest.is_some() && one.writer > other.writer;
        let differs = (self.digest, self.writer) != (local.digest, local.writer);
        outranks(self, local) || (differs && self > local && !outranks(local, self))
    }
}

/// Tag records, keyed by canonical name.
pub type ClusterTags = BTreeMap<String, TagRecord>;

/// Returns the tag records that this manager has missed. For each tag, takes each role's newest record in `others`, and
/// keeps one that replaces the record in `local`, preferably the admin's.
pub fn missed_updates(local: &ClusterTags, others: impl IntoIterator<Item = ClusterTags>) -> ClusterTags {
    let mut newest: BTreeMap<(String, Writer), TagRecord> = BTreeMap::new();
    for (name, tag_record) in others.into_iter().flatten() {
        let known = newest.entry((name, tag_record.writer)).or_insert(tag_record);
        *known = tag_record.max(*known);
    }

    let mut missed = ClusterTags::new();
    for ((name, _), tag_record) in newest {
        if local.get(&name).is_none_or(|local| tag_record.replaces(local)) {
            missed.insert(name, tag_record);
        }
    }
    missed
}

impl Catalog {
    /// Returns the canonical `registry.orca` tags of the local images.
    pub fn cluster_tags(&self) -> impl Iterator<Item = &String> {
        let is_published = |name: &&String| name.strip_prefix(CLUSTER_DOMAIN).is_some_and(|rest| rest.starts_with('/'));
        self.images.values().flat_map(|record| &record.tags).filter(is_published)
    }

    /// Returns the digest of the top-level (all-platform) manifest or index that is retained for the image reference
    /// `text`. The reference may have a tag or a digest.
    pub fn top_digest(&self, text: &str) -> Option<Digest> {
        let name = self.as_name(text)?;
        let tag = name.to_string();
        let repository = format!("{}:", name.name());
        let is_match = |(local, digest): &(&String, &Digest)| match name.digest() {
            Some(wanted) => wanted == *digest && local.starts_with(&repository),
            None => **local == tag,
        };
        self.images.values().flat_map(|record| &record.whole).find(is_match).map(|(_, digest)| *digest)
    }

    /// Records `digest` as the top-level manifest or index of the canonical `tag`, so that all its content is retained.
    /// Does nothing if no image has the tag.
    pub fn set_top_digest(&mut self, tag: &str, digest: Digest) {
        for record in self.images.values_mut().filter(|record| record.tags.contains(tag)) {
            record.whole.insert(tag.to_owned(), digest);
        }
    }

    /// Returns the removed `registry.orca` tags with their removal times.
    pub fn tombstones(&self) -> &ClusterTags {
        &self.withdrawn
    }

    /// Records that the canonical tag `name` was removed at `since`.
    pub fn add_tombstone(&mut self, writer: Writer, name: String, since: i64) {
        self.withdrawn.insert(name, TagRecord { since, digest: None, writer, origin: Origin::User });
        let newest = self.withdrawn.values().map(|removal| removal.since).max().unwrap_or_default();
        self.withdrawn.retain(|_, removal| newest - removal.since < TOMBSTONE_TTL_SECS);
    }
}

#[cfg(test)]
mod tests {
    use oci::manifest::{Descriptor, MEDIA_MANIFEST};

    use super::*;
    use crate::catalog::ImageUsers;

    fn published(records: &[(&str, i64, Option<u8>)]) -> ClusterTags {
        let tag_record = |since, digest: Option<u8>| TagRecord {
            since,
            digest: digest.map(|number| Digest::sha256(&[number])),
            writer: Writer::Admin,
            origin: Origin::User,
        };
        records.iter().map(|(name, since, digest)| ((*name).to_owned(), tag_record(*since, *digest))).collect()
    }

    #[test]
    fn newest_tag_record_wins_including_removals() {
        let local = published(&[("a", 5, Some(1)), ("b", 5, Some(1)), ("c", 5, None), ("d", 5, Some(1))]);
        let first =
            published(&[("a", 6, Some(2)), ("b", 4, Some(2)), ("c", 4, Some(1)), ("d", 9, Some(1)), ("e", 1, None)]);
        let second = published(&[("a", 7, None), ("b", 5, None), ("f", 1, Some(3))]);
        // A newer record with the same digest is ignored. Removals on other managers are recorded locally too.
        let expected = published(&[("a", 7, None), ("e", 1, None), ("f", 1, Some(3))]);
        assert_eq!(missed_updates(&local, [first.clone(), second.clone()]), expected);
        assert_eq!(missed_updates(&local, [second, first]), expected);
        assert_eq!(missed_updates(&local, [local.clone()]), ClusterTags::new());
    }

    #[test]
    fn tag_of_an_admin_wins_over_newer_records_of_a_deployer() {
        let admin = published(&[("a", 1, Some(1)), ("b", 1, Some(1)), ("c", 1, Some(1))]);
        let mut deployer = published(&[("a", 5, Some(2)), ("b", 5, None), ("c", 5, Some(1))]);
        deployer.values_mut().for_each(|record| record.writer = Writer::Deployer);
        assert_eq!(missed_updates(&admin, [deployer.clone()]), ClusterTags::new());
        assert_eq!(missed_updates(&deployer, [admin.clone(), deployer.clone()]), admin);

        let handed_over = published(&[("a", 2, None)]);
        assert_eq!(missed_updates(&admin, [deployer.clone(), handed_over.clone()]), handed_over);
        assert_eq!(missed_updates(&handed_over, [deployer.clone()]), deployer);
    }

    #[test]
    fn tombstones_expire() {
        let mut catalog = Catalog::default();
        catalog.add_tombstone(Writer::Admin, "registry.orca/a:1".into(), 1000);
        catalog.add_tombstone(Writer::Admin, "registry.orca/b:1".into(), 1000 + TOMBSTONE_TTL_SECS - 1);
        assert_eq!(catalog.tombstones().len(), 2);
        catalog.add_tombstone(Writer::Admin, "registry.orca/c:1".into(), 1000 + TOMBSTONE_TTL_SECS);
        assert_eq!(catalog.tombstones().len(), 2);
    }

    #[test]
    fn each_tag_has_separate_top_digest() {
        let image = Digest::sha256(b"image");
        let top = [Digest::sha256(b"first"), Digest::sha256(b"second")];
        let name = |tag: &str| format!("registry.orca/app:{tag}").parse::<oci::Reference>().unwrap();
        let mut catalog = Catalog::default();
        catalog.add(image, Descriptor::new(MEDIA_MANIFEST, Digest::sha256(b"manifest"), 1), vec![1], 0);

        for (tag, digest) in ["latest", "b"].into_iter().zip(top) {
            catalog.tag(&name(tag), &image, 0).unwrap();
            catalog.set_top_digest(&name(tag).to_string(), digest);
        }

        assert_eq!(catalog.top_digest("registry.orca/app"), Some(top[0]));
        assert_eq!(catalog.top_digest(&name("b").at_digest(top[1]).to_string()), Some(top[1]));
        assert_eq!(catalog.top_digest(&format!("registry.orca/other@{}", top[1])), None);

        // Retagging and removing both clear the top-level digest.
        catalog.tag(&name("b"), &image, 1).unwrap();
        catalog.remove("registry.orca/app", &ImageUsers::new(), false).unwrap();
        assert_eq!((catalog.top_digest("registry.orca/app:b"), catalog.top_digest("registry.orca/app")), (None, None));
    }
}

//! Tags of `registry.orca`, which all managers share: one manager's view of them, and the updates that it has missed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Catalog;
use crate::digest::Digest;
use crate::reference::{CLUSTER_DOMAIN, Reference};

/// How long a removed tag is remembered, in seconds. A manager that is offline for longer would restore the tag.
const REMEMBERED: i64 = 90 * 86_400;

/// The digest that a tag points to, and when it was set. If two records conflict, the greater (newer) record wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Meaning {
    /// When the tag was set or removed, in seconds since the Unix epoch.
    pub since: i64,
    /// Digest of the manifest or index. `None` if the tag was removed.
    pub digest: Option<Digest>,
}

/// Tag records, keyed by canonical name.
pub type Published = BTreeMap<String, Meaning>;

/// Returns the newest records in `others` that are missing from `own`, or that are newer and have a different digest.
pub fn missed(own: &Published, others: impl IntoIterator<Item = Published>) -> Published {
    let mut newest = Published::new();
    for (name, meaning) in others.into_iter().flatten() {
        let known = newest.entry(name).or_insert(meaning);
        *known = meaning.max(*known);
    }
    newest.retain(|name, meaning| own.get(name).is_none_or(|own| *meaning > *own && meaning.digest != own.digest));
    newest
}

impl Catalog {
    /// Returns the canonical `registry.orca` tags of the local images.
    pub fn published(&self) -> impl Iterator<Item = &String> {
        let is_published = |name: &&String| name.strip_prefix(CLUSTER_DOMAIN).is_some_and(|rest| rest.starts_with('/'));
        self.images.values().flat_map(|record| &record.tags).filter(is_published)
    }

    /// Returns the digest of the top-level manifest or index, covering all platforms, that is retained for a name. The
    /// name may have a tag or a digest.
    pub fn whole(&self, text: &str) -> Option<Digest> {
        let name = text.parse::<Reference>().ok()?.with_default_tag();
        let (tag, repository) = (name.to_string(), format!("{}:", name.name()));
        let is_meant = |(own, digest): &(&String, &Digest)| match name.digest() {
            Some(wanted) => wanted == *digest && own.starts_with(&repository),
            None => **own == tag,
        };
        self.images.values().flat_map(|record| &record.whole).find(is_meant).map(|(_, digest)| *digest)
    }

    /// Records `digest` as the top-level manifest or index of the canonical `tag`, so that all its content is retained.
    /// Does nothing if no image has the tag.
    pub fn keep_whole(&mut self, tag: &str, digest: Digest) {
        for record in self.images.values_mut().filter(|record| record.tags.contains(tag)) {
            record.whole.insert(tag.to_owned(), digest);
        }
    }

    /// Returns the removed `registry.orca` tags with their removal times.
    pub fn withdrawn(&self) -> &BTreeMap<String, i64> {
        &self.withdrawn
    }

    /// Records that the canonical tag `name` was removed at `since`.
    pub fn withdraw(&mut self, name: String, since: i64) {
        self.withdrawn.insert(name, since);
        let newest = self.withdrawn.values().copied().max().unwrap_or_default();
        self.withdrawn.retain(|_, since| newest - *since < REMEMBERED);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Users;
    use crate::manifest::{Descriptor, MEDIA_MANIFEST};

    fn published(meanings: &[(&str, i64, Option<u8>)]) -> Published {
        let meaning = |since, digest: Option<u8>| Meaning { since, digest: digest.map(|number| Digest::of(&[number])) };
        meanings.iter().map(|(name, since, digest)| ((*name).to_owned(), meaning(*since, *digest))).collect()
    }

    #[test]
    fn the_newest_meaning_counts_and_a_removal_is_one() {
        let own = published(&[("a", 5, Some(1)), ("b", 5, Some(1)), ("c", 5, None), ("d", 5, Some(1))]);
        let first =
            published(&[("a", 6, Some(2)), ("b", 4, Some(2)), ("c", 4, Some(1)), ("d", 9, Some(1)), ("e", 1, None)]);
        let second = published(&[("a", 7, None), ("b", 5, None), ("f", 1, Some(3))]);
        // A newer record with the same digest is ignored. Removals on other managers are recorded locally too.
        let expected = published(&[("a", 7, None), ("e", 1, None), ("f", 1, Some(3))]);
        assert_eq!(missed(&own, [first.clone(), second.clone()]), expected);
        assert_eq!(missed(&own, [second, first]), expected);
        assert_eq!(missed(&own, [own.clone()]), Published::new());
    }

    #[test]
    fn removed_names_are_forgotten_in_the_end() {
        let mut catalog = Catalog::default();
        catalog.withdraw("registry.orca/a:1".into(), 1000);
        catalog.withdraw("registry.orca/b:1".into(), 1000 + REMEMBERED - 1);
        assert_eq!(catalog.withdrawn().len(), 2);
        catalog.withdraw("registry.orca/c:1".into(), 1000 + REMEMBERED);
        assert_eq!(catalog.withdrawn().len(), 2);
    }

    #[test]
    fn each_tag_means_what_it_was_given() {
        let (image, top) = (Digest::of(b"image"), [Digest::of(b"first"), Digest::of(b"second")]);
        let name = |tag: &str| format!("registry.orca/app:{tag}").parse::<Reference>().unwrap();
        let mut catalog = Catalog::default();
        catalog.add(image, Descriptor::new(MEDIA_MANIFEST, Digest::of(b"manifest"), 1), vec![1], 0);
        for (tag, digest) in ["latest", "b"].into_iter().zip(top) {
            catalog.tag(&name(tag), &image, 0).unwrap();
            catalog.keep_whole(&name(tag).to_string(), digest);
        }
        assert_eq!(catalog.whole("registry.orca/app"), Some(top[0]));
        assert_eq!(catalog.whole(&name("b").at_digest(top[1]).to_string()), Some(top[1]));
        assert_eq!(catalog.whole(&format!("registry.orca/other@{}", top[1])), None);
        // Retagging and removing both clear the top-level digest.
        catalog.tag(&name("b"), &image, 1).unwrap();
        catalog.remove("registry.orca/app", &Users::new(), false).unwrap();
        assert_eq!((catalog.whole("registry.orca/app:b"), catalog.whole("registry.orca/app")), (None, None));
    }
}

//! Records who wrote each tag and where it came from. Deployers can add digests to an image, so the meaning of
//! a tag is never derived from them.

use oci::Digest;
use oci::reference::Reference;
use serde::{Deserialize, Serialize};

use super::{Catalog, ImageRecord, Origin, familiar};
use crate::error::{Error, Result};

/// The role that wrote or removed a tag. The greater role takes precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Writer {
    Deployer,
    Admin,
}

impl Catalog {
    /// Checks that `writer` may move or remove the tag `text`.
    ///
    /// # Errors
    /// Returns [`Error::AdminTag`].
    pub fn check_writer(&self, text: &str, writer: Writer) -> Result<()> {
        let Ok(name) = text.parse::<Reference>() else { return Ok(()) };
        let tag = name.with_default_tag().to_string();
        if self.images.values().any(|record| record.tags.contains(&tag) && record.writer(&tag) > writer) {
            return Err(Error::AdminTag(familiar(&tag)));
        }
        Ok(())
    }

    /// Like [`Catalog::tag`], on behalf of `writer`.
    ///
    /// # Errors
    /// Also returns [`Error::AdminTag`].
    pub fn tag_as(&mut self, writer: Writer, name: &Reference, id: &Digest, now: i64) -> Result<()> {
        self.check_writer(&name.to_string(), writer)?;
        self.write_tag(writer, name, id, now)
    }

    /// Makes `name` mean what `source` means, without checking its previous writer. The image becomes a user's.
    pub(crate) fn copy_tag(&mut self, writer: Writer, source: &str, name: &Reference, now: i64) -> Result<()> {
        let id = self.resolve(source)?;
        let top = self.top_digest(source);
        let sibling = source.parse::<Reference>().ok().filter(|source| source.name() == name.name());
        let pulled = sibling.and_then(|source| self.get(&id)?.pulled_digest(&source));

        self.write_tag(writer, name, &id, now)?;
        self.images.entry(id).and_modify(|record| record.origin = Origin::User);
        if let Some(digest) = top {
            self.set_top_digest(&name.clone().with_default_tag().to_string(), digest);
        }
        if let Some(digest) = pulled {
            self.set_pulled(name, digest, &id);
        }
        Ok(())
    }

    /// Records that a registry stores image `id` as `digest`, under the tag of `name` if the image has that tag.
    pub fn set_pulled(&mut self, name: &Reference, digest: Digest, id: &Digest) {
        self.add_digest(name, digest, id);

        let tag = name.clone().with_default_tag().to_string();
        if let Some(record) = self.images.get_mut(id).filter(|record| record.tags.contains(&tag)) {
            record.pulled_tags.insert(tag, digest);
        }
    }
}

impl ImageRecord {
    /// Returns who wrote the canonical `tag`.
    pub fn writer(&self, tag: &str) -> Writer {
        if self.deployer_tags.contains(tag) { Writer::Deployer } else { Writer::Admin }
    }

    /// Returns the registry digest that `name`, a tag or a repository digest of this image, stands for.
    pub fn pulled_digest(&self, name: &Reference) -> Option<Digest> {
        match name.digest() {
            Some(digest) => self.digests.contains(&name.at_digest(*digest).to_string()).then_some(*digest),
            None => self.pulled_tags.get(&name.clone().with_default_tag().to_string()).copied(),
        }
    }

    /// Returns the registry digest of an admin's tag in the repository of `name`, preferably of `name` itself.
    pub(super) fn inherited_digest(&self, name: &Reference) -> Option<Digest> {
        let prefix = format!("{}:", name.name());
        let own = self.pulled_tags.get_key_value(&name.clone().with_default_tag().to_string());
        let mut tags = own.into_iter().chain(&self.pulled_tags);
        tags.find(|(tag, _)| tag.starts_with(&prefix) && self.writer(tag) == Writer::Admin).map(|(_, digest)| *digest)
    }
}

//! Docker's rules for `rmi`: when a name is untagged, when the image is deleted, and what prevents removal.

use std::collections::{BTreeMap, BTreeSet};

use oci::Digest;
use oci::reference::Reference;

use super::{Catalog, ImageRecord, familiar};
use crate::error::{Error, Result};

/// A container that uses an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageUser {
    /// The short container ID.
    pub container: String,
    /// Whether the container is running. A stopped container may still be started again.
    pub running: bool,
}

/// Maps each image in use to one container that uses it, preferably a running one.
pub type ImageUsers = BTreeMap<Digest, ImageUser>;

/// One effect of removing an image, as Docker reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    /// This name, in familiar form, was removed from the image with this ID.
    Untagged(String, Digest),
    /// The image was deleted from the catalog. The next garbage collection deletes its content.
    Deleted(Digest),
}

impl Catalog {
    /// Removes the name or image that `text` refers to.
    ///
    /// - By name: the name is untagged, and the image is deleted with its last name.
    /// - By ID: the image and its names are removed. This needs `force` if the image has several tags or repositories.
    ///
    /// An image that a container uses is never deleted, so that the container can be restarted. `force` removes only
    /// its names, and removal by ID fails while the container is running. An image that the cluster needs loses its
    /// last name, or the tag by which a service refers to it, only with `force`.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchImage`], [`Error::AmbiguousId`], [`Error::MultipleNames`], [`Error::NameInUse`],
    /// [`Error::InUse`] or [`Error::Needed`]. The catalog is then unchanged.
    pub fn remove(&mut self, text: &str, users: &ImageUsers, force: bool) -> Result<Vec<Removal>> {
        let id = self.resolve(text)?;
        let mut after = self.clone();
        let removals = after.drop_names(text, users, force, false)?;

        let lost = self.needs_of(&id).find(|(reference, _)| !force && !after.leads_to(reference, &id));
        if let Some((_, service)) = lost {
            return Err(Error::Needed { reference: text.to_owned(), service: service.clone() });
        }

        *self = after;
        Ok(removals)
    }

    /// Removes `tag`, and deletes its image unless that has another name, or a container or the cluster needs it.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchImage`].
    pub fn untag(&mut self, tag: &str, users: &ImageUsers) -> Result<Vec<Removal>> {
        let is_needed = self.is_needed(&self.resolve(tag)?);
        self.drop_names(tag, users, true, is_needed)
    }

    fn drop_names(&mut self, text: &str, users: &ImageUsers, force: bool, keeps_image: bool) -> Result<Vec<Removal>> {
        let id = self.resolve(text)?;
        let name = self.by_name(text).and_then(|_| text.parse::<Reference>().ok()).map(Reference::with_default_tag);
        let user = users.get(&id);
        let Some(record) = self.images.get_mut(&id) else { return Err(Error::NoSuchImage(text.to_owned())) };
        let untagged = match name {
            Some(name) => record.drop_name(text, &id, &name, user, force)?,
            None => record.drop_all(&id, user, force)?,
        };
        let is_unreferenced = user.is_none() && record.tags.is_empty() && record.digests.is_empty();
        let mut removals: Vec<Removal> = untagged.iter().map(|name| Removal::Untagged(familiar(name), id)).collect();
        if is_unreferenced && !keeps_image {
            self.images.remove(&id);
            removals.push(Removal::Deleted(id));
        }
        Ok(removals)
    }
}

impl ImageRecord {
    fn drop_name(
        &mut self,
        text: &str,
        id: &Digest,
        name: &Reference,
        user: Option<&ImageUser>,
        force: bool,
    ) -> Result<Vec<String>> {
        if let Some(user) = user
            && !force
            && self.has_one_name()
        {
            let container = user.container.clone();
            let id = id.short();
            return Err(Error::NameInUse { reference: text.to_owned(), container, id });
        }

        let canonical = name.to_string();
        let mut dropped = Vec::new();
        if self.drop_tag(&canonical) || self.digests.remove(&canonical) {
            dropped.push(canonical);
        } else if let Some(digest) = name.digest() {
            // The reference matched only by digest. Remove the image's matching entry for this repository.
            let other = name.at_digest(*digest).to_string();
            dropped.extend(self.digests.take(&other));
        }

        let repository = name.name();
        let tagged = self.tags.iter().any(|tag| tag.starts_with(&format!("{repository}:")));
        if !tagged {
            // The last tag in this repository is gone. Remove the repository's digests too, or they would prevent the
            // image from being deleted.
            let prefix = format!("{repository}@");
            let (removed, kept): (BTreeSet<_>, BTreeSet<_>) =
                std::mem::take(&mut self.digests).into_iter().partition(|digest| digest.starts_with(&prefix));
            self.digests = kept;
            dropped.extend(removed);
        }
        Ok(dropped)
    }

    fn drop_all(&mut self, id: &Digest, user: Option<&ImageUser>, force: bool) -> Result<Vec<String>> {
        if !force && !self.has_one_name() && user.is_none_or(|user| !user.running) {
            let names = self.tags.iter().map(|name| familiar(name)).collect();
            return Err(Error::MultipleNames { id: id.short(), names });
        }

        if let Some(user) = user.filter(|user| user.running || !force) {
            let (how, state) =
                if user.running { ("cannot be forced", "running") } else { ("must be forced", "stopped") };
            return Err(Error::InUse { id: id.short(), how, state, container: user.container.clone() });
        }

        self.tag_times.clear();
        self.pulled_tags.clear();
        self.deployer_tags.clear();
        self.whole.clear();
        Ok(std::mem::take(&mut self.tags).into_iter().chain(std::mem::take(&mut self.digests)).collect())
    }

    /// Returns whether the image has at most one tag and all its names are in one repository.
    fn has_one_name(&self) -> bool {
        let repository = |name: &String| name.parse::<Reference>().map_or_else(|_| name.clone(), |name| name.name());
        let repositories: BTreeSet<String> = self.tags.iter().chain(&self.digests).map(repository).collect();
        self.tags.len() <= 1 && repositories.len() <= 1
    }
}

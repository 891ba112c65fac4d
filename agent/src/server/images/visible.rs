//! Decides which images, and which of their names, a client may read.

use std::collections::BTreeSet;
use std::sync::Arc;

use image::Store;
use image::store::ImageSummary;
use model::access::ReadScope;
use model::tenant::ImageOwners;
use oci::Reference;

use crate::Result;
use crate::node::Node;
use crate::server::visible::Visible;

/// The images that have a name of the client's stacks, or that their containers use.
pub struct VisibleImages {
    /// `None` if the client reads all images.
    owners: Option<ImageOwners>,
    used_ids: BTreeSet<String>,
    used_names: BTreeSet<Reference>,
}

fn parse(name: &str) -> Option<Reference> {
    name.parse().ok().map(Reference::with_default_tag)
}

/// Returns whether `name` has the repository of `reference`, and its digest or else its tag.
fn is_part_of(name: &Reference, reference: &Reference) -> bool {
    let is_same =
        if name.digest().is_some() { name.digest() == reference.digest() } else { name.tag() == reference.tag() };
    is_same && name.name() == reference.name()
}

impl VisibleImages {
    /// Creates the view of `scope`, without the names that belong to the stacks `others`.
    pub fn new(node: &Arc<Node>, scope: &Arc<ReadScope>, others: BTreeSet<String>) -> Self {
        let visible = Visible::new(node, scope);
        let containers = if visible.is_all() { Vec::new() } else { visible.containers() };
        Self {
            owners: match &**scope {
                ReadScope::All => None,
                ReadScope::Stacks(own) => Some(ImageOwners { own: own.clone(), others, ..ImageOwners::default() }),
            },
            used_names: containers.iter().filter_map(|view| parse(&view.spec.image)).collect(),
            used_ids: containers.into_iter().map(|view| view.image_id).collect(),
        }
    }

    fn is_own(&self, name: &str) -> bool {
        let Some(owners) = &self.owners else { return true };
        parse(name).is_some_and(|name| owners.own_stack(&name.familiar_name()).is_some())
    }

    /// Returns whether the client may see this name of an image. Another stack may have tagged the same image.
    pub fn has_name(&self, name: &str) -> bool {
        self.is_own(name) || parse(name).is_some_and(|name| self.used_names.iter().any(|used| is_part_of(&name, used)))
    }

    /// Removes the names of `image` that the client may not see.
    pub fn hide_names(&self, mut image: api::node::Image) -> api::node::Image {
        image.references.retain(|name| self.has_name(name));
        image.digests.retain(|name| self.has_name(name));
        image
    }

    /// Returns the visible ones among `images`, with their visible names.
    pub fn among(&self, mut images: Vec<ImageSummary>) -> Vec<ImageSummary> {
        images.retain_mut(|image| {
            image.repo_tags.retain(|name| self.has_name(name));
            image.repo_digests.retain(|name| self.has_name(name));
            self.owners.is_none()
                || self.used_ids.contains(&image.id.to_string())
                || image.repo_tags.iter().any(|name| self.is_own(name))
        });
        images
    }

    /// Returns the text by which the store finds the image that the client calls `text`. For a limited client, that is
    /// the ID, because a tag can move after the check.
    pub fn resolve(&self, store: &Store, text: String) -> Result<String> {
        if self.owners.is_none() {
            return Ok(text);
        }
        let found = find(&self.among(store.list()?), &text);
        Ok(found.ok_or(image::Error::NoSuchImage(text))?)
    }
}

/// Returns the ID of the image that has the name or the unique ID prefix `text`.
fn find(images: &[ImageSummary], text: &str) -> Option<String> {
    let wanted = parse(text);
    let is_named = |image: &&ImageSummary| {
        let mut names = image.repo_tags.iter().chain(&image.repo_digests).map(String::as_str).filter_map(parse);
        names.any(|name| wanted.as_ref().is_some_and(|wanted| is_part_of(wanted, &name)))
    };

    let prefix = text.strip_prefix("sha256:").unwrap_or(text);
    let mut matches = images.iter().filter(|image| !prefix.is_empty() && image.id.hex().starts_with(prefix));
    let by_prefix = matches.next().filter(|_| matches.next().is_none());
    images.iter().find(is_named).or(by_prefix).map(|image| image.id.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tagged(tags: &[&str]) -> ImageSummary {
        ImageSummary {
            origin: Default::default(),
            id: oci::Digest::sha256(tags[0].as_bytes()),
            repo_tags: tags.iter().copied().map(String::from).collect(),
            repo_digests: Vec::new(),
            size: 0,
            layer_sizes: Vec::new(),
            tagged: 0,
            outline: Arc::default(),
        }
    }

    #[test]
    fn only_own_and_used_images_and_names_are_found() {
        let used = tagged(&["busybox:test", "busybox:bank"]);
        let own = tagged(&["shop_web:latest", "registry.orca/shop/web:1", "bank_web:1", "shop_eu_web:1"]);
        let other = tagged(&["shopping_web:1", "shop_x/web:1", "registry.orca/shop_eu/web:1", "a.test/shop/web:1"]);
        let [used_id, own_id, other_id] = [&used, &own, &other].map(|image| image.id.to_string());
        let visible = VisibleImages {
            owners: Some(ImageOwners {
                own: ["shop".into()].into(),
                others: ["shop_eu".into()].into(),
                ..ImageOwners::default()
            }),
            used_ids: [used_id.clone()].into(),
            used_names: [parse(&format!("busybox:test@{used_id}")).unwrap()].into(),
        };

        let images = visible.among(vec![used, own, other]);
        let tags = Vec::from_iter(images.iter().map(|image| image.repo_tags.join(" ")));
        assert_eq!(tags, ["busybox:test", "shop_web:latest registry.orca/shop/web:1"]);

        assert_eq!(find(&images, "shop_web"), Some(own_id));
        assert_eq!(find(&images, &used_id[..20]), Some(used_id.clone()));
        for text in ["bank_web:1", "busybox:bank", "", other_id.as_str()] {
            assert_eq!(find(&images, text), None, "{text}");
        }
    }
}

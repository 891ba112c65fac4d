//! Pins the images of services to digests, so that every node of the cluster runs the same image.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use client::pinned_image::{PinnedImage, is_pinned_form_of};
use client::private_images::{has_mixed_architectures, private_images};
use futures::{StreamExt, TryStreamExt};
use model::ServiceSpec;
use oci::Reference;

use super::credentials;
use super::pull::pull_image;
use crate::client::Client;
use crate::error::{Error, Result};

/// Maximum number of image names to resolve concurrently.
const MAX_CONCURRENT: usize = 8;

/// When to resolve the image of a service to its current digest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum ResolveImage {
    /// Resolve the image on every deployment
    #[default]
    Always,
    /// Resolve the image only when its name has changed
    Changed,
    /// Do not resolve the image; each node uses its local image of that name
    Never,
}

/// Pins the images of `services` to digests, so that all nodes run the same image. `before` holds the specs that are
/// currently deployed.
pub async fn pin_images(
    client: &mut Client,
    services: &mut [ServiceSpec],
    before: &[ServiceSpec],
    when: ResolveImage,
) -> Result<()> {
    if when == ResolveImage::Never {
        return Ok(());
    }

    let before: BTreeMap<&str, &ServiceSpec> =
        before.iter().map(|deployed| (deployed.name.as_str(), deployed)).collect();
    let deployed = |service: &ServiceSpec| {
        let deployed = before.get(service.name.as_str()).copied();
        deployed.filter(|deployed| is_pinned_form_of(&deployed.container.image, &service.container.image))
    };
    let unchanged = |service: &ServiceSpec| deployed(service).filter(|_| when == ResolveImage::Changed);

    // The lookup key: the image name, and the digest that the service is currently pinned to.
    let lookup_key = |service: &ServiceSpec| {
        let current = deployed(service).and_then(|deployed| deployed.container.image.split_once('@'));
        (service.container.image.clone(), current.map(|(_, digest)| digest.to_owned()))
    };
    let others: BTreeSet<_> = services.iter().filter(|service| unchanged(service).is_none()).map(lookup_key).collect();
    let resolve = |lookup_key: (String, Option<String>)| {
        let mut client = client.clone();
        async move { pin(&mut client, &lookup_key.0, lookup_key.1.clone()).await.map(|pinned| (lookup_key, pinned)) }
    };
    let results = futures::stream::iter(others).map(resolve).buffered(MAX_CONCURRENT);
    let pinned: BTreeMap<_, PinnedImage> = results.try_collect().await?;

    for service in services {
        match (unchanged(service), pinned.get(&lookup_key(service))) {
            (Some(deployed), _) => {
                service.container.image.clone_from(&deployed.container.image);
                service.placement.platforms.clone_from(&deployed.placement.platforms);
            }
            (None, Some(pinned)) => pinned.clone().apply_to(service),
            (None, None) => {}
        }
    }
    Ok(())
}

/// Pins the image of a service to a digest and records the platforms that it supports. An image ID has no digest and is
/// left unchanged.
pub async fn pin_image(client: &mut Client, service: &mut ServiceSpec) -> Result<()> {
    pin(client, &service.container.image, None).await?.apply_to(service);
    Ok(())
}

/// Pulls private images to the connected node with the user's credentials. The other nodes then fetch the images from
/// that node.
///
/// An image counts as private if the node can neither fetch it from another node nor pull it anonymously from its
/// registry.
pub async fn pull_private(client: &mut Client, images: BTreeSet<String>, quiet: bool) -> Result<()> {
    let private = private_images(client, images.into_iter().collect()).await?;
    if private.is_empty() {
        return Ok(());
    }

    if has_mixed_architectures(client).await? {
        return Err(Error::Unsupported {
            what: "--with-registry-auth in a cluster with mixed architectures".into(),
            instead: format!("run `orca login` and `orca pull {}` on the nodes that need the image", private.join(" ")),
        });
    }

    for image in private {
        pull_image(client, &image, None, quiet).await?;
    }
    Ok(())
}

async fn pin(client: &mut Client, image: &str, current: Option<String>) -> Result<PinnedImage> {
    let tagged = image.parse::<Reference>().ok().filter(|name| name.digest().is_none());
    let credentials = tagged.as_ref().map(credentials).transpose()?.flatten();
    Ok(PinnedImage::resolve(client, image, current, credentials).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::human::display_name;

    #[test]
    fn pinned_references_compare_and_display_without_digest() {
        let pinned = format!("shop:latest@sha256:{}", "a".repeat(64));
        assert!(is_pinned_form_of(&pinned, "shop"));
        assert!(is_pinned_form_of(&pinned, "docker.io/library/shop:latest"));
        assert!(!is_pinned_form_of(&pinned, "shop:2"));
        assert!(!is_pinned_form_of("shop:latest", "shop"));
        assert_eq!(
            (display_name(&pinned), display_name("shop"), display_name("r:5000/shop@x")),
            ("shop:latest", "shop", "r:5000/shop@x")
        );
    }
}

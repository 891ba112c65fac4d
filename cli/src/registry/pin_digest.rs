//! Pins the images of services to digests, so that every node of the cluster runs the same image.

use std::collections::BTreeSet;

use api::image::{PinMode, PullOrigin};
use clap::ValueEnum;
use client::private_images::{RegistryCredentials, private_images, registry_credentials};
use model::ServiceSpec;

use super::credentials;
use super::progress::ProgressBars;
use super::transfer::{pull_request, pull_with};
use crate::client::Client;
use crate::error::Result;
use crate::output::options::warn;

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
    let mode = match when {
        ResolveImage::Always => PinMode::Always,
        ResolveImage::Changed => PinMode::Changed,
        ResolveImage::Never => return Ok(()),
    };
    client::pinned_image::pin(client, services, before, mode, credentials).await.map(drop)
}

/// Returns the user's credentials for the registries of `services`, or none without `with_registry_auth`.
pub fn credentials_to_store(services: &[ServiceSpec], with_registry_auth: bool) -> Result<RegistryCredentials> {
    if with_registry_auth { registry_credentials(services, credentials) } else { Ok(RegistryCredentials::new()) }
}

/// Pulls private images to the connected node, because the user's credentials may expire before a task needs them. The
/// other nodes then fetch the images from that node, which needs a digest.
///
/// An image counts as private if the node can neither fetch it from another node nor pull it anonymously from its
/// registry.
pub async fn pull_private(client: &mut Client, images: BTreeSet<String>, quiet: bool) -> Result<()> {
    let pinned = images.into_iter().filter(|image| image.contains('@')).collect();
    for image in private_images(client, pinned).await? {
        let pull = async {
            let request = pull_request(&image, None, PullOrigin::Service)?;
            pull_with(client, request, &mut ProgressBars::stderr(quiet)).await
        };

        // The image may be only for the platform of other nodes.
        if let Err(error) = pull.await {
            warn(&format!("the nodes that run {image} will pull it themselves, because this node cannot: {error}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::output::human::display_name;

    #[test]
    fn pinned_references_display_without_digest() {
        let pinned = format!("shop:latest@sha256:{}", "a".repeat(64));
        assert_eq!(
            (display_name(&pinned), display_name("shop"), display_name("r:5000/shop@x")),
            ("shop:latest", "shop", "r:5000/shop@x")
        );
    }
}

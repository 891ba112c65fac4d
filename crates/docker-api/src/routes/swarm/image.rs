//! Makes the image of a service available to all nodes.
//!
//! Registry credentials are never stored or sent to other nodes. As with `orca service create --with-registry-auth`,
//! this node pulls a private image, and the others fetch it from here by digest.

use api::image::{Credentials, PullRequest};
use axum::http::HeaderMap;
use client::pinned_image::{PinnedImage, is_pinned_form_of};
use client::private_images::{has_mixed_architectures, private_images};
use model::ServiceSpec;

use crate::http::{ApiError, Engine, Result};
use crate::registry_auth;

/// Pins the image, and pulls it if it is private. `deployed` is the service's current image. As in Docker, a failure is
/// only a warning, which is returned.
pub async fn prepare_image(
    engine: &mut Engine,
    spec: &mut ServiceSpec,
    deployed: Option<&str>,
    headers: &HeaderMap,
) -> Option<String> {
    let image = &mut spec.container.image;
    let error = prepare(engine, image, deployed, registry_auth::from_headers(headers)).await.err()?;
    Some(format!("image {image} may not be available to every node: {error}"))
}

async fn prepare(
    engine: &mut Engine,
    image: &mut String,
    deployed: Option<&str>,
    credentials: Option<Credentials>,
) -> Result<()> {
    let is_private = credentials.is_some() && !private_images(engine, vec![image.clone()]).await?.is_empty();

    // A client that only scales a service writes its image back, which must not replace the tasks.
    if !image.contains('@') && (is_private || deployed != Some(image)) {
        let written = image.clone();
        // The service keeps its digest if the tag no longer resolves.
        if let Some(pinned) = deployed.filter(|deployed| is_pinned_form_of(deployed, &written)) {
            pinned.clone_into(image);
        }

        // The platforms are left alone, because clients expect to read back the placement that they sent.
        let current = image.split_once('@').map(|(_, digest)| digest.to_owned());
        *image = PinnedImage::resolve(engine, &written, current, credentials.clone()).await?.image;
    }

    if !is_private {
        return Ok(());
    }
    let request = PullRequest { reference: image.clone(), credentials, ..PullRequest::default() };
    let mut progress = client::images::pull(engine, request).await?;
    while progress.message().await?.is_some() {}
    if has_mixed_architectures(engine).await? {
        return Err(ApiError::conflict("the cluster has mixed architectures, so pull it on the nodes that need it"));
    }
    Ok(())
}

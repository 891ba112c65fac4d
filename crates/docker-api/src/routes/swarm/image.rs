//! Makes the image of a service available to all nodes.
//!
//! Registry credentials are never stored or sent to other nodes. As with `orca service create --with-registry-auth`,
//! this node pulls a private image, and the others fetch it from here by digest.

use api::image::{Credentials, PinMode, PullRequest};
use axum::http::HeaderMap;
use client::pinned_image::pin;
use client::private_images::{has_mixed_architectures, private_images};
use model::ServiceSpec;

use crate::http::{ApiError, Engine, Result};
use crate::registry_auth;

/// Pins the image, and pulls it if it is private. `deployed` holds the service's current spec, if any. As in Docker, a
/// failure is only a warning, which is returned.
pub async fn prepare_image(
    engine: &mut Engine,
    spec: &mut ServiceSpec,
    deployed: &[ServiceSpec],
    headers: &HeaderMap,
) -> Option<String> {
    let error = prepare(engine, spec, deployed, registry_auth::from_headers(headers)).await.err()?;
    Some(format!("image {} may not be available to every node: {error}", spec.container.image))
}

async fn prepare(
    engine: &mut Engine,
    spec: &mut ServiceSpec,
    deployed: &[ServiceSpec],
    credentials: Option<Credentials>,
) -> Result<()> {
    let image = &spec.container.image;
    let is_private = credentials.is_some() && !private_images(engine, vec![image.clone()]).await?.is_empty();

    // A client that only scales a service writes its image back, which must not replace the tasks.
    if is_private || deployed.iter().all(|it| it.container.image != *image) {
        // The platforms are left alone, because clients expect to read back the placement that they sent.
        let mut pinned = [spec.clone()];
        let mut warnings =
            pin::<ApiError>(engine, &mut pinned, deployed, PinMode::BestEffort, |_| Ok(credentials.clone())).await?;
        spec.container.image.clone_from(&pinned[0].container.image);
        if let Some(warning) = warnings.pop() {
            return Err(ApiError::bad_request(warning));
        }
    }

    if !is_private {
        return Ok(());
    }
    let request = PullRequest { reference: spec.container.image.clone(), credentials, ..PullRequest::default() };
    let mut progress = client::images::pull(engine, request).await?;
    while progress.message().await?.is_some() {}
    if has_mixed_architectures(engine).await? {
        return Err(ApiError::conflict("the cluster has mixed architectures, so pull it on the nodes that need it"));
    }
    Ok(())
}

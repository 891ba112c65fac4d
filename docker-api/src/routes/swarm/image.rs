//! Makes the image of a service available to all nodes.
//!
//! Registry credentials are never stored or sent to other nodes. As with `orca service create --with-registry-auth`,
//! this node pulls a private image, and the others fetch it from here by digest.

use api::image::{Credentials, PullRequest, ResolveRequest};
use axum::http::HeaderMap;
use model::ServiceSpec;

use crate::http::{ApiError, ApiVersion, Engine, Result};
use crate::objects::private_images::{has_mixed_architectures, private_images};
use crate::registry_auth;

/// The first version whose clients pin images to digests themselves.
const CLIENT_PINS: ApiVersion = ApiVersion(30);

/// Pins and pulls the image if the request calls for it. As in Docker, a failure is only a warning, which is returned.
pub async fn prepare_image(
    engine: &mut Engine,
    spec: &mut ServiceSpec,
    version: ApiVersion,
    headers: &HeaderMap,
) -> Option<String> {
    let image = &mut spec.container.image;
    let error = prepare(engine, image, version, registry_auth::from_headers(headers)).await.err()?;
    Some(format!("image {image} may not be available to every node: {error}"))
}

async fn prepare(
    engine: &mut Engine,
    image: &mut String,
    version: ApiVersion,
    credentials: Option<Credentials>,
) -> Result<()> {
    let is_private = credentials.is_some() && !private_images(engine, vec![image.clone()]).await?.is_empty();
    if !image.contains('@') && (is_private || version < CLIENT_PINS) {
        let request =
            ResolveRequest { reference: image.clone(), credentials: credentials.clone(), cluster: true, current: None };
        let digest = engine.images.resolve(request).await?.into_inner().digest;
        *image = format!("{image}@{digest}");
    }
    if !is_private {
        return Ok(());
    }
    let request = PullRequest { reference: image.clone(), credentials, ..PullRequest::default() };
    let mut progress = engine.images.pull(request).await?.into_inner();
    while progress.message().await?.is_some() {}
    if has_mixed_architectures(engine).await? {
        return Err(ApiError::conflict("the cluster has mixed architectures, so pull it on the nodes that need it"));
    }
    Ok(())
}

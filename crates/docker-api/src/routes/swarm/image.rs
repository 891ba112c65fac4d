//! Makes the image of a service available to all nodes.
//!
//! The managers store the registry credentials of a request. This node also pulls a private image immediately, because
//! they may expire before a task needs them.

use api::image::{Credentials, PinMode, PullOrigin, PullRequest};
use axum::http::HeaderMap;
use client::pinned_image::pin;
use client::private_images::{RegistryCredentials, private_images, registry_credentials};
use docker_types::round_trip::omits_platforms;
use model::ServiceSpec;
use model::access::Role;

use crate::http::{ApiError, Engine, Result};
use crate::registry_auth;

/// Returns the request's credentials. As in Docker, they are for the registry of the image in `spec`.
pub fn credentials_to_store(spec: &ServiceSpec, headers: &HeaderMap) -> Result<RegistryCredentials> {
    // The registry of a sidecar must not receive them.
    let main = ServiceSpec { container: spec.container.clone(), ..ServiceSpec::default() };
    registry_credentials(&[main], |_| Ok(registry_auth::from_headers(headers)))
}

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
    let is_new = deployed.iter().all(|it| it.container.image != *image);

    // An admin who only refreshes the credentials must not replace the tasks, or pull an image that a deployer chose.
    if !is_new && engine.caller().role == Role::Admin {
        return Ok(());
    }
    let is_private = credentials.is_some() && !private_images(engine, vec![image.clone()]).await?.is_empty();

    // A client that only scales a service writes its image back, which must not replace the tasks.
    if is_private || is_new {
        let mut pinned = [spec.clone()];
        let mut warnings =
            pin::<ApiError>(engine, &mut pinned, deployed, PinMode::BestEffort, |_| Ok(credentials.clone())).await?;
        spec.container.image.clone_from(&pinned[0].container.image);
        // A Docker client knows only the platforms of the main image.
        if omits_platforms(spec) || !spec.group.is_empty() {
            let current = deployed.first().unwrap_or(&pinned[0]);
            spec.placement.platforms = client::groups::platforms_with(current, &pinned[0])?;
        }

        if let Some(warning) = warnings.pop() {
            return Err(ApiError::bad_request(warning));
        }
    }

    if !is_private {
        return Ok(());
    }
    let request = PullRequest {
        reference: spec.container.image.clone(),
        credentials,
        origin: PullOrigin::Service.into(),
        ..PullRequest::default()
    };
    let mut progress = client::images::pull(engine, request).await?;
    while progress.message().await?.is_some() {}
    Ok(())
}

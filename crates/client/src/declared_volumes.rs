//! Refuses a service whose image would keep its data outside the volumes that are backed up or have a standby.
//!
//! Managers do not read images. The check precedes a user's change, so it never stops a running service or a rollback.

use api::client::Connection;
use api::image::{Credentials, GetDeclaredVolumesRequest};
use model::ServiceSpec;
use oci::Reference;
use tonic::{Code, Status};

/// Checks `services`, whose images should be pinned. An image that cannot be read passes.
///
/// # Errors
/// Returns `InvalidArgument`, which names the service and the path. Also fails if `credentials` does.
pub async fn check<E: From<Status>>(
    client: &Connection,
    services: &[ServiceSpec],
    credentials: impl Fn(&Reference) -> Result<Option<Credentials>, E>,
) -> Result<(), E> {
    for service in services {
        let copied = Vec::from_iter(service.containers().filter(|it| service.copied_mounts(it).next().is_some()));
        for container in copied {
            let name = container.image.parse::<Reference>().ok();
            let request = GetDeclaredVolumesRequest {
                image: container.image.clone(),
                credentials: name.as_ref().map(&credentials).transpose()?.flatten(),
                service: service.name.clone(),
            };

            let declared = match client.images.clone().get_declared_volumes(request).await {
                Ok(reply) => reply.into_inner().paths.into_iter().collect(),
                // The managers will refuse the image with a better message.
                Err(status) if status.code() == Code::PermissionDenied => continue,
                Err(status) => return Err(status.into()),
            };
            let refusal = |reason| Status::invalid_argument(format!("service {}: {reason}", service.name));
            service.check_image_volumes(container, &declared).map_err(refusal)?;
        }
    }
    Ok(())
}

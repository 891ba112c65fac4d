//! Pins the image of a service to a digest, by which every node can fetch it.

use api::client::Connection;
use api::image::{Credentials, ResolveRequest, ResolveResponse};
use model::ServiceSpec;
use oci::{Digest, Reference};
use tonic::Status;

/// An image reference resolved for the whole cluster.
#[derive(Clone)]
pub struct PinnedImage {
    /// The image reference, including its digest. An image ID has no digest and is kept unchanged.
    pub image: String,
    /// The platforms that the image supports.
    pub platforms: Vec<String>,
}

impl PinnedImage {
    /// Asks the daemon what `image` refers to. The service's `current` digest is kept if it names the same content.
    ///
    /// # Errors
    /// Fails if neither a manager nor the registry has the image.
    pub async fn resolve(
        client: &mut Connection,
        image: &str,
        current: Option<String>,
        credentials: Option<Credentials>,
    ) -> Result<Self, Status> {
        let Ok(name) = image.parse::<Reference>() else {
            return Ok(Self { image: image.to_owned(), platforms: Vec::new() });
        };

        let request = ResolveRequest { reference: image.to_owned(), credentials, cluster: true, current };
        let ResolveResponse { digest, platforms } = client.images.resolve(request).await?.into_inner();
        if name.digest().is_some() {
            return Ok(Self { image: image.to_owned(), platforms });
        }

        let digest = digest.parse::<Digest>().map_err(|error| Status::internal(error.to_string()))?;
        Ok(Self { image: format!("{}@{digest}", name.with_default_tag().familiar()), platforms })
    }

    /// Sets the image and the platforms of `service`.
    pub fn apply_to(self, service: &mut ServiceSpec) {
        service.container.image = self.image;
        service.placement.platforms = self.platforms;
    }
}

/// Returns whether `pinned` is the reference `written` with a digest appended.
pub fn is_pinned_form_of(pinned: &str, written: &str) -> bool {
    let name = |text: &str| text.parse::<Reference>().map(|name| name.with_default_tag().to_string());
    let (Some((before, _)), Ok(written)) = (pinned.split_once('@'), name(written)) else { return false };
    name(before).is_ok_and(|before| before == written)
}

//! Finds the images of services that must be pulled with a user's credentials.

use std::collections::BTreeMap;

use api::client::Connection;
use api::image::Credentials;
use api::node::MissingImagesRequest;
use model::ServiceSpec;
use oci::Reference;
use tonic::Status;

/// Returns those `images` that the node lacks, and can neither fetch from another node nor pull anonymously.
pub async fn private_images(client: &mut Connection, images: Vec<String>) -> Result<Vec<String>, Status> {
    let missing = client.node.missing_images(MissingImagesRequest { images }).await?.into_inner().images;
    Ok(missing.into_iter().filter(|found| found.error.is_some()).map(|found| found.image).collect())
}

/// The credentials for the managers to store with services, by registry host.
pub type RegistryCredentials = BTreeMap<String, Credentials>;

/// Calls `lookup` once for each registry of the images of `services`, and returns the credentials that it finds.
pub fn registry_credentials<E>(
    services: &[ServiceSpec],
    lookup: impl Fn(&Reference) -> Result<Option<Credentials>, E>,
) -> Result<RegistryCredentials, E> {
    let images = services.iter().flat_map(ServiceSpec::containers).filter_map(|it| it.image.parse::<Reference>().ok());
    let registries = BTreeMap::from_iter(images.map(|image| (image.domain().to_owned(), image)));

    let mut found = RegistryCredentials::new();
    for (registry, image) in registries {
        found.extend(lookup(&image)?.map(|credentials| (registry, credentials)));
    }
    Ok(found)
}

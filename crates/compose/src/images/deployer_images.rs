//! Keeps an admin's build from restarting a database only because a deployer built its image.
//!
//! An admin's build cannot keep such an image, because a deployer can forge the record of its source.

use api::client::Connection;
use client::images::find_image;
use client::is_admin;
use client::pinned_image::{is_same_container, may_inherit};
use model::ServiceSpec;
use oci::manifest::ImageConfig;

use crate::error::{Error, Result};

/// Checks the pinned `services` of a build against the `deployed` ones. Both are [split](client::groups::split).
///
/// # Errors
/// Fails if a service that stops for its replacement would get another image of the same source.
pub async fn check_restarts(connection: &Connection, services: &[ServiceSpec], deployed: &[ServiceSpec]) -> Result<()> {
    let replaced = Vec::from_iter(replaced_writers(services, deployed));
    if replaced.is_empty() || !is_admin(connection).await {
        return Ok(());
    }

    for (new, old) in replaced {
        let (source, deployed_source) = tokio::try_join!(source_of(connection, new), source_of(connection, old))?;
        if source.is_some() && source == deployed_source {
            return Err(Error::Compose(format!(
                "service {} would stop for a new image of the same source, because an admin's build does not trust a \
                 deployer's image: deploy with a deployer's context, or add --no-cache to accept the restart",
                new.name
            )));
        }
    }
    Ok(())
}

/// Returns the containers that lose a deployer's image and whose task is the one writer of some data, with their
/// deployed specs.
fn replaced_writers<'a>(
    services: &'a [ServiceSpec],
    deployed: &'a [ServiceSpec],
) -> impl Iterator<Item = (&'a ServiceSpec, &'a ServiceSpec)> {
    let is_writer = |spec: &ServiceSpec| {
        let mut mounts = services.iter().filter(|it| it.name == spec.name).flat_map(|it| &it.container.mounts);
        !spec.mode.is_job() && mounts.any(|mount| mount.exclusive_storage().is_some())
    };

    let pairs = services.iter().filter_map(|new| Some((new, deployed.iter().find(|old| is_same_container(old, new))?)));
    pairs.filter(move |(new, old)| {
        !may_inherit(new, old, false) && new.container.image != old.container.image && is_writer(new)
    })
}

/// Returns the record of the source, with which a stack's build ends the history of an image.
async fn source_of(connection: &Connection, spec: &ServiceSpec) -> Result<Option<String>> {
    let image = find_image(connection, &spec.container.image).await?;
    let config = image.and_then(|image| serde_json::from_str::<ImageConfig>(&image.config_json).ok());
    Ok(config.and_then(|mut config| config.history.pop()?.comment).filter(|it| it.starts_with("orca.source.")))
}

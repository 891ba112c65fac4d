//! Registry access shared by the commands: credentials, pulls, pushes and digest pinning.
//!
//! The daemon contacts the registries. The CLI reads the credentials from the user's Docker configuration and passes
//! them to the daemon.

mod pin_digest;
mod progress;
mod pull_policy;
pub mod remote;
pub mod transfer;

use api::image::Credentials;
use oci::Reference;
use registry::credentials::DockerConfig;
use registry::login::CredentialStore;

use crate::docker_config;
use crate::error::{Error, Result};

pub use build_client::registry_dialer;
pub use pin_digest::{ResolveImage, credentials_to_store, pin_images, pull_private};
pub use progress::ProgressBars;
pub use pull_policy::{PullFlags, create_container};
pub use registry::direct_client;
pub use transfer::{pull_request, push_image, resolve_digest};

impl From<registry::Error> for Error {
    fn from(error: registry::Error) -> Self {
        Self::Registry(error.to_string())
    }
}

/// Opens the user's credential store.
pub fn logins() -> Result<CredentialStore> {
    let dir = docker_config::directory().ok_or_else(|| {
        Error::Registry("cannot locate the registry credentials: set --config, DOCKER_CONFIG or HOME".into())
    })?;
    Ok(CredentialStore::new(&dir))
}

/// The environment variable through which CI systems provide credentials. It takes precedence over the configuration
/// file.
const AUTH_CONFIG_ENV: &str = "DOCKER_AUTH_CONFIG";

/// Returns the user's credentials for the registry of `reference`. Returns `None` for anonymous access, including when
/// there is no configuration directory or, as in Docker, its file cannot be read.
pub fn lookup_credentials(reference: &Reference) -> Result<Option<registry::Credentials>> {
    let given = std::env::var(AUTH_CONFIG_ENV).unwrap_or_default();
    if let Some(credentials) =
        DockerConfig::parse(AUTH_CONFIG_ENV, given.as_bytes())?.inline_credentials(reference.domain())
    {
        return Ok(Some(credentials));
    }
    let Ok(logins) = logins() else { return Ok(None) };
    match logins.get(reference.domain()) {
        Err(error @ registry::Error::File { .. }) => {
            crate::output::options::warn(&format!("continuing without registry credentials: {error}"));
            Ok(None)
        }
        found => Ok(found?),
    }
}

/// Returns the user's credentials for the registry of `reference`, in the format of the daemon API.
pub fn credentials(reference: &Reference) -> Result<Option<Credentials>> {
    Ok(lookup_credentials(reference)?.map(to_proto))
}

/// Converts registry credentials to the format of the daemon API.
pub fn to_proto(credentials: registry::Credentials) -> Credentials {
    match credentials {
        registry::Credentials::Password { username, password } => {
            Credentials { username, password, ..Credentials::default() }
        }
        registry::Credentials::RegistryToken(token) => {
            Credentials { registry_token: Some(token), ..Credentials::default() }
        }
        registry::Credentials::IdentityToken(token) => {
            Credentials { identity_token: Some(token), ..Credentials::default() }
        }
    }
}

/// Parses an image reference.
pub fn parse(text: &str) -> Result<Reference> {
    text.parse::<Reference>().map_err(|error| Error::Registry(error.to_string()))
}

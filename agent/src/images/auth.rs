//! Decodes registry credentials.

use api::image as wire;
use model::SecretData;
use prost::Message;
use registry::Credentials;

/// Converts registry credentials from their protobuf form.
pub fn credentials(credentials: wire::Credentials) -> Credentials {
    let wire::Credentials { username, password, identity_token, registry_token } = credentials;
    Credentials::from_fields(username, password, identity_token, registry_token)
}

/// Decodes the credentials that the managers store for a service.
pub(crate) fn decode_credentials(stored: &SecretData) -> Option<Credentials> {
    wire::Credentials::decode(stored.reveal()).ok().map(credentials)
}

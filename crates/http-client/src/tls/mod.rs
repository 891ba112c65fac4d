//! The TLS client for servers outside the cluster. It follows Go's `crypto/tls`, with which users have tested their
//! certificates.

mod ecdsa;
mod identity;
#[cfg(test)]
mod tests;
mod verify;

use std::sync::Arc;

use rustls::ClientConfig;
use sys::tls::provider;

pub use identity::{ClientIdentity, IdentityError};
pub use verify::Trust;

/// Builds the configuration of a client. It presents the first of `identities` that the server can accept.
///
/// # Errors
/// Fails if the TLS library supports no protocol version.
#[expect(clippy::disallowed_methods, reason = "this is the wrapper that other code must use")]
pub fn client_config(trust: Trust, identities: Vec<ClientIdentity>) -> Result<ClientConfig, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(provider());
    Ok(builder
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust))
        .with_client_cert_resolver(Arc::new(identity::Identities(identities))))
}

//! The user CA. It issues client certificates to users, and server certificates to the managers' `tcp://` listeners.
//! It shares no key with the node CA, so that neither kind of certificate can pass as the other.

use std::collections::BTreeSet;
use std::time::Duration;

use api::identity::{NodeKey, USER_CA_NAME, to_pem};
use api::tls::Identity;
use model::{RootRotation, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use super::{CA_VALIDITY, P256PublicKey, ca_error, new_self_signed_ca, public_key_info, serial_number, set_validity};
use crate::error::Error;
use crate::state::UserCa;

/// Validity period of a listener's certificate.
const SERVER_VALIDITY: Duration = Duration::from_secs(30 * 24 * 3600);

fn params(unit: &str, name: &str, now: Timestamp, validity: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
    params.distinguished_name.push(DnType::CommonName, name);
    set_validity(&mut params, now, validity);
    params
}

fn root_params(now: Timestamp) -> CertificateParams {
    let mut params = params("orca", USER_CA_NAME, now, CA_VALIDITY);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

/// Generates a user CA.
///
/// # Errors
/// Returns [`Error::Ca`] if generation fails.
pub fn new_ca(now: Timestamp) -> Result<UserCa, Error> {
    let RootRotation { ca, ca_key, .. } = new_self_signed_ca(&root_params(now))?;
    Ok(UserCa { certificate: ca, key: ca_key, server_names: BTreeSet::new() })
}

/// Issues a certificate (PEM) that is valid only for a client. `public_key` is an uncompressed P-256 point.
///
/// # Errors
/// Returns [`Error::PublicKey`] for an invalid key, and [`Error::Ca`] or [`Error::Random`] if signing fails.
pub fn issue_client(
    ca: &UserCa,
    name: &str,
    public_key: &[u8],
    now: Timestamp,
    ttl: Duration,
) -> Result<String, Error> {
    let mut params = params("orca-user", name, now, ttl);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    sign(ca, params, public_key, now)
}

/// Generates a key, and a certificate that is valid only for a server with one of `names` or of the CA's server names.
///
/// # Errors
/// Returns [`Error::Ca`] or [`Error::Random`] if a name is not ASCII or signing fails.
pub fn issue_server(ca: &UserCa, names: &BTreeSet<String>, now: Timestamp) -> Result<Identity, Error> {
    let key = NodeKey::generate().map_err(ca_error)?;
    let names: Vec<String> = names.union(&ca.server_names).cloned().collect();
    let mut params = params("orca-api", "Orca API", now, SERVER_VALIDITY);
    params.subject_alt_names = CertificateParams::new(names).map_err(ca_error)?.subject_alt_names;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    Ok(Identity { ca: ca.certificate.clone(), cert: sign(ca, params, &key.public, now)?, key: key.pem })
}

fn sign(ca: &UserCa, mut params: CertificateParams, public_key: &[u8], now: Timestamp) -> Result<String, Error> {
    public_key_info(public_key)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.serial_number = Some(serial_number()?);
    // OpenSSL's strict mode, the default since Python 3.13, requires this extension.
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::from_pem(std::str::from_utf8(ca.key.reveal()).map_err(ca_error)?).map_err(ca_error)?;
    let issued = params.signed_by(&P256PublicKey(public_key), &Issuer::new(root_params(now), key));
    Ok(to_pem(issued.map_err(ca_error)?.der()))
}

//! The local CA, which certifies the hosts of routes without ACME. People add it to their browsers, so it shares no
//! key with the CAs that authenticate nodes and users.

use std::time::Duration;

use model::proxy::KeyedCertificate;
use model::{SecretData, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use super::{CA_VALIDITY, ca_error, new_self_signed_ca, random, serial_number, set_validity};
use crate::error::Error;
use crate::state::certificates::Issued;

const VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);

fn root_params(name: &str, now: Timestamp) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    set_validity(&mut params, now, CA_VALIDITY);
    params
}

/// Generates a local CA. Its name is unique, because a trust store may hold the CAs of several clusters.
///
/// # Errors
/// Returns [`Error::Ca`] or [`Error::Random`] if generation fails.
pub fn new_ca(now: Timestamp) -> Result<KeyedCertificate, Error> {
    let name = format!("Orca Local CA {:08x}", u32::from_be_bytes(random()?));
    let root = new_self_signed_ca(&root_params(&name, now))?;
    Ok(KeyedCertificate { chain: root.ca, key: root.ca_key })
}

/// Generates a key and a server certificate for `host`, which may be a wildcard.
///
/// # Errors
/// Returns [`Error::Ca`] or [`Error::Random`] if signing fails.
pub fn issue(ca: &KeyedCertificate, host: &str, now: Timestamp) -> Result<Issued, Error> {
    let mut params = CertificateParams::new([host.to_owned()]).map_err(ca_error)?;
    // The host is not the common name, which is limited to 64 characters.
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Orca route");
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.serial_number = Some(serial_number()?);
    params.use_authority_key_identifier_extension = true;
    set_validity(&mut params, now, VALIDITY);

    let root = api::identity::ca_certificate(&ca.chain).map_err(ca_error)?;
    let issuer = api::identity::common_name(&root).ok_or_else(|| ca_error("the local CA has no name"))?;
    let ca_key = KeyPair::from_pem(std::str::from_utf8(ca.key.reveal()).map_err(ca_error)?).map_err(ca_error)?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(ca_error)?;
    let chain = params.signed_by(&key, &Issuer::new(root_params(&issuer, now), ca_key)).map_err(ca_error)?.pem();
    let pair = KeyedCertificate { chain, key: SecretData::new(key.serialize_pem().into_bytes()) };
    Ok(Issued { pair, directory: None, issuer, issued_at: now, expires_at: now.plus(VALIDITY) })
}

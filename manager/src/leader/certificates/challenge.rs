//! Selects an order's challenge, builds the response, and has the server validate it.

use instant_acme::{AuthorizationHandle, AuthorizationStatus, ChallengeStatus, ChallengeType, Order};
use model::SecretData;
use model::proxy::{AcmeChallenge, KeyedCertificate};
use rcgen::{CertificateParams, CustomExtension, KeyPair};

use super::failure::{Failure, detail};
use super::plan::FailureKind;

const TOKEN_MAX: usize = 256;

/// Returns the response to one of the order's challenges, or `None` if the host is already authorized.
pub async fn prepare(order: &mut Order, host: &str, prefers_tls_alpn: bool) -> Result<Option<AcmeChallenge>, Failure> {
    let mut authorizations = order.authorizations();
    let Some(mut authorization) = authorizations.next().await.transpose()?.filter(is_pending) else { return Ok(None) };
    let offers = |kind| authorization.challenges.iter().any(|challenge| challenge.r#type == kind);
    let uses_tls = prefers_tls_alpn && offers(ChallengeType::TlsAlpn01) || !offers(ChallengeType::Http01);
    let challenge = authorization.challenge(if uses_tls { ChallengeType::TlsAlpn01 } else { ChallengeType::Http01 });
    let challenge = challenge.filter(|challenge| challenge.token.len() <= TOKEN_MAX).ok_or_else(|| {
        Failure::rejected("the ACME server offers neither HTTP-01 nor TLS-ALPN-01: use a certificate from secrets")
    })?;
    let proof = challenge.key_authorization();

    Ok(Some(match uses_tls {
        true => AcmeChallenge::TlsAlpn(alpn_certificate(host, proof.digest().as_ref())?),
        false => AcmeChallenge::Http { token: challenge.token.clone(), key_authorization: proof.as_str().to_owned() },
    }))
}

/// Returns the value of the TXT record for the DNS-01 challenge, or `None` if the host awaits no validation.
pub async fn dns_value(order: &mut Order) -> Result<Option<String>, Failure> {
    let mut authorizations = order.authorizations();
    let Some(mut authorization) = authorizations.next().await.transpose()?.filter(is_pending) else { return Ok(None) };
    let challenge = authorization.challenge(ChallengeType::Dns01).ok_or_else(|| {
        Failure::rejected("the ACME server does not offer DNS-01: remove the zone, or use a certificate from secrets")
    })?;
    Ok(Some(challenge.key_authorization().dns_value()))
}

fn is_pending(authorization: &AuthorizationHandle<'_>) -> bool {
    authorization.status == AuthorizationStatus::Pending
}

/// Builds the self-signed certificate of RFC 8737, section 3.
fn alpn_certificate(host: &str, digest: &[u8]) -> Result<KeyedCertificate, rcgen::Error> {
    let mut params = CertificateParams::new([host.to_owned()])?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];
    let chain = params.self_signed(&key)?.pem();
    Ok(KeyedCertificate { chain, key: SecretData::new(key.serialize_pem().into_bytes()) })
}

/// Requests the validation of `response`, or else of the DNS record, unless an earlier attempt has done so.
pub async fn start(order: &mut Order, response: Option<&AcmeChallenge>) -> Result<(), instant_acme::Error> {
    let kind = match response {
        Some(AcmeChallenge::Http { .. }) => ChallengeType::Http01,
        Some(AcmeChallenge::TlsAlpn(_)) => ChallengeType::TlsAlpn01,
        None => ChallengeType::Dns01,
    };
    let mut authorizations = order.authorizations();
    let Some(mut authorization) = authorizations.next().await.transpose()?.filter(is_pending) else { return Ok(()) };
    let challenge = authorization.challenge(kind).filter(|challenge| challenge.status == ChallengeStatus::Pending);
    let Some(mut challenge) = challenge else { return Ok(()) };
    challenge.set_ready().await
}

/// Fails with the server's reason if the validation of a challenge has failed.
pub async fn check_result(order: &mut Order) -> Result<(), Failure> {
    let mut authorizations = order.authorizations();
    let Some(mut authorization) = authorizations.next().await.transpose()? else { return Ok(()) };
    for challenge in &authorization.refresh().await?.challenges {
        if let Some(problem) = &challenge.error {
            let name = match challenge.r#type {
                ChallengeType::Http01 => "HTTP-01",
                ChallengeType::Dns01 => "DNS-01",
                _ => "TLS-ALPN-01",
            };
            let reason = format!("the {name} challenge failed: {}", detail(problem));
            return Err(Failure::Acme(FailureKind::Validation, reason));
        }
    }
    Ok(())
}

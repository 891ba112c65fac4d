//! Conversions for certificates, their keys, and registry credentials.

use api::convert::encoding::{
    Converted, Encoding, List, Map, Message, Optional, OrEmpty, Revealed, Same, Shared, Time, messages,
};
use api::log::acme_order::Challenge;
use api::{Error, control, log as wire};
use model::SecretData;
use model::proxy::AcmeChallenge;

use crate::state::certificates::{
    AcmeAccount, AcmeOrder, AcmeSettings, Certificates, DnsProvider, DnsRecord, DnsZone, HostCertificate, Issued,
    OrderFailure,
};
use crate::state::{PullCredentials, UserCa};

messages! {
    Certificates => wire::Certificates as "certificates" {
        acme: OrEmpty<Shared>,
        account: Optional<Shared>,
        local_ca: Optional<Shared>,
        hosts: Map<Same, Shared>,
    }

    AcmeSettings => wire::AcmeSettings as "acme" { version, directory, email, ca, zones: Map<Same, Converted> }

    AcmeAccount => wire::AcmeAccount as "account" { directory, url, email, key: OrEmpty<Revealed> }

    HostCertificate => wire::HostCertificate as "host_certificate" {
        version,
        issued: Optional<Message>,
        order: Optional<Message>,
        failure: Optional<Message>,
        prefers_tls_alpn,
        is_renewal_requested,
        retained: Optional<Message>,
        dns_records: List<Message>,
    }

    Issued => wire::IssuedCertificate as "issued" {
        pair: OrEmpty<Message>,
        directory,
        issuer,
        issued_at: Time,
        expires_at: Time,
    }

    AcmeOrder => wire::AcmeOrder as "order" { account, url, key: OrEmpty<Revealed>, challenge: Optional<Response> }

    OrderFailure => wire::OrderFailure as "order_failure" { count, validations, reason, retry_at: Time }

    DnsRecord => wire::DnsRecord as "dns_record" { zone, name, value, failures, retry_at: Time }

    UserCa => wire::UserCa as "user_ca" { certificate, key: Revealed, server_names: List<Same> }

    PullCredentials => wire::PullCredentials as "pull_credentials" {
        registry,
        data: Revealed,
        by_deployer,
        admin_images: List<Same>,
    }
}

/// The response to an ACME challenge.
struct Response;

impl Encoding<AcmeChallenge, Challenge> for Response {
    fn encode(value: AcmeChallenge) -> Challenge {
        match value {
            AcmeChallenge::Http { token, key_authorization } => {
                Challenge::Http(wire::HttpChallenge { token, key_authorization })
            }
            AcmeChallenge::TlsAlpn(pair) => Challenge::TlsAlpn(pair.into()),
        }
    }

    fn decode(_: &'static str, challenge: Challenge) -> Result<AcmeChallenge, Error> {
        Ok(match challenge {
            Challenge::Http(wire::HttpChallenge { token, key_authorization }) => {
                AcmeChallenge::Http { token, key_authorization }
            }
            Challenge::TlsAlpn(pair) => AcmeChallenge::TlsAlpn(pair.try_into()?),
        })
    }
}

impl From<DnsZone> for control::DnsZone {
    fn from(value: DnsZone) -> Self {
        let DnsZone { provider, credentials, delegate, resolvers, timeout_seconds, delay_seconds } = value;
        let is_hook = matches!(provider, DnsProvider::Hook(_));
        let (DnsProvider::Server(provider) | DnsProvider::Hook(provider)) = provider;
        let credentials = credentials.reveal().to_vec();
        Self { provider, is_hook, credentials, delegate, resolvers, timeout_seconds, delay_seconds }
    }
}

impl From<control::DnsZone> for DnsZone {
    fn from(value: control::DnsZone) -> Self {
        let control::DnsZone { provider, is_hook, credentials, delegate, resolvers, timeout_seconds, delay_seconds } =
            value;
        let provider = if is_hook { DnsProvider::Hook(provider) } else { DnsProvider::Server(provider) };
        let credentials = SecretData::new(credentials);
        Self { provider, credentials, delegate, resolvers, timeout_seconds, delay_seconds }
    }
}

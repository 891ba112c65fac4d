//! Conversions for the certificates of routes.

use std::sync::Arc;

use api::control;
use api::log as wire;
use api::log::acme_order::Challenge;
use model::proxy::{AcmeChallenge, KeyedCertificate};
use model::{SecretData, Timestamp};

use crate::state::certificates::{
    AcmeAccount, AcmeOrder, AcmeSettings, Certificates, DnsProvider, DnsRecord, DnsZone, HostCertificate, Issued,
    OrderFailure,
};

fn encode_key(key: &SecretData) -> wire::PrivateKey {
    wire::PrivateKey { data: key.reveal().to_vec() }
}

fn decode_key(key: Option<wire::PrivateKey>) -> SecretData {
    SecretData::new(key.unwrap_or_default().data)
}

pub(super) fn encode_pair(KeyedCertificate { chain, key }: KeyedCertificate) -> wire::KeyPair {
    wire::KeyPair { chain, key: Some(encode_key(&key)) }
}

pub(super) fn decode_pair(wire::KeyPair { chain, key }: wire::KeyPair) -> KeyedCertificate {
    KeyedCertificate { chain, key: decode_key(key) }
}

fn encode_challenge(challenge: AcmeChallenge) -> Challenge {
    match challenge {
        AcmeChallenge::Http { token, key_authorization } => {
            Challenge::Http(wire::HttpChallenge { token, key_authorization })
        }
        AcmeChallenge::TlsAlpn(pair) => Challenge::TlsAlpn(encode_pair(pair)),
    }
}

fn decode_challenge(challenge: Challenge) -> AcmeChallenge {
    match challenge {
        Challenge::Http(wire::HttpChallenge { token, key_authorization }) => {
            AcmeChallenge::Http { token, key_authorization }
        }
        Challenge::TlsAlpn(pair) => AcmeChallenge::TlsAlpn(decode_pair(pair)),
    }
}

impl From<AcmeSettings> for wire::AcmeSettings {
    fn from(value: AcmeSettings) -> Self {
        let AcmeSettings { version, directory, email, ca, zones } = value;
        let zones = zones.into_iter().map(|(name, zone)| (name, zone.into())).collect();
        Self { version, directory, email, ca, zones }
    }
}

impl From<wire::AcmeSettings> for AcmeSettings {
    fn from(value: wire::AcmeSettings) -> Self {
        let wire::AcmeSettings { version, directory, email, ca, zones } = value;
        let zones = zones.into_iter().map(|(name, zone)| (name, zone.into())).collect();
        Self { version, directory, email, ca, zones }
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

impl From<DnsRecord> for wire::DnsRecord {
    fn from(DnsRecord { zone, name, value, failures, retry_at }: DnsRecord) -> Self {
        Self { zone, name, value, failures, retry_at: retry_at.0 }
    }
}

impl From<wire::DnsRecord> for DnsRecord {
    fn from(wire::DnsRecord { zone, name, value, failures, retry_at }: wire::DnsRecord) -> Self {
        Self { zone, name, value, failures, retry_at: Timestamp(retry_at) }
    }
}

impl From<AcmeAccount> for wire::AcmeAccount {
    fn from(value: AcmeAccount) -> Self {
        let AcmeAccount { directory, url, email, key } = value;
        Self { directory, url, email, key: Some(encode_key(&key)) }
    }
}

impl From<wire::AcmeAccount> for AcmeAccount {
    fn from(value: wire::AcmeAccount) -> Self {
        let wire::AcmeAccount { directory, url, email, key } = value;
        Self { directory, url, email, key: decode_key(key) }
    }
}

impl From<Issued> for wire::IssuedCertificate {
    fn from(value: Issued) -> Self {
        let Issued { pair, directory, issuer, issued_at, expires_at } = value;
        Self { pair: Some(encode_pair(pair)), directory, issuer, issued_at: issued_at.0, expires_at: expires_at.0 }
    }
}

impl From<wire::IssuedCertificate> for Issued {
    fn from(value: wire::IssuedCertificate) -> Self {
        let wire::IssuedCertificate { pair, directory, issuer, issued_at, expires_at } = value;
        Self {
            pair: decode_pair(pair.unwrap_or_default()),
            directory,
            issuer,
            issued_at: Timestamp(issued_at),
            expires_at: Timestamp(expires_at),
        }
    }
}

impl From<AcmeOrder> for wire::AcmeOrder {
    fn from(value: AcmeOrder) -> Self {
        let AcmeOrder { account, url, key, challenge } = value;
        Self { account, url, key: Some(encode_key(&key)), challenge: challenge.map(encode_challenge) }
    }
}

impl From<wire::AcmeOrder> for AcmeOrder {
    fn from(value: wire::AcmeOrder) -> Self {
        let wire::AcmeOrder { account, url, key, challenge } = value;
        Self { account, url, key: decode_key(key), challenge: challenge.map(decode_challenge) }
    }
}

impl From<OrderFailure> for wire::OrderFailure {
    fn from(value: OrderFailure) -> Self {
        let OrderFailure { count, validations, reason, retry_at } = value;
        Self { count, validations, reason, retry_at: retry_at.0 }
    }
}

impl From<wire::OrderFailure> for OrderFailure {
    fn from(value: wire::OrderFailure) -> Self {
        let wire::OrderFailure { count, validations, reason, retry_at } = value;
        Self { count, validations, reason, retry_at: Timestamp(retry_at) }
    }
}

impl From<HostCertificate> for wire::HostCertificate {
    fn from(value: HostCertificate) -> Self {
        let HostCertificate {
            version,
            issued,
            order,
            failure,
            prefers_tls_alpn,
            is_renewal_requested,
            retained,
            dns_records,
        } = value;
        Self {
            version,
            issued: issued.map(Into::into),
            order: order.map(Into::into),
            failure: failure.map(Into::into),
            prefers_tls_alpn,
            is_renewal_requested,
            retained: retained.map(encode_pair),
            dns_records: dns_records.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<wire::HostCertificate> for HostCertificate {
    fn from(value: wire::HostCertificate) -> Self {
        let wire::HostCertificate {
            version,
            issued,
            order,
            failure,
            prefers_tls_alpn,
            is_renewal_requested,
            retained,
            dns_records,
        } = value;
        Self {
            version,
            issued: issued.map(Into::into),
            order: order.map(Into::into),
            failure: failure.map(Into::into),
            prefers_tls_alpn,
            is_renewal_requested,
            retained: retained.map(decode_pair),
            dns_records: dns_records.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<Certificates> for wire::Certificates {
    fn from(value: Certificates) -> Self {
        let Certificates { acme, account, local_ca, hosts } = value;
        Self {
            acme: Some(Arc::unwrap_or_clone(acme).into()),
            account: account.map(|account| Arc::unwrap_or_clone(account).into()),
            local_ca: local_ca.map(Arc::unwrap_or_clone).map(encode_pair),
            hosts: hosts.into_iter().map(|(host, record)| (host, Arc::unwrap_or_clone(record).into())).collect(),
        }
    }
}

impl From<wire::Certificates> for Certificates {
    fn from(value: wire::Certificates) -> Self {
        let wire::Certificates { acme, account, local_ca, hosts } = value;
        Self {
            acme: Arc::new(acme.unwrap_or_default().into()),
            account: account.map(|account| Arc::new(account.into())),
            local_ca: local_ca.map(decode_pair).map(Arc::new),
            hosts: hosts.into_iter().map(|(host, record)| (host, Arc::new(HostCertificate::from(record)))).collect(),
        }
    }
}

//! The TLS certificates of routes, and the orders in progress.
//!
//! The keys are not secret objects, so no API lists them and no service can mount them.

mod dns;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use model::proxy::{AcmeChallenge, KeyedCertificate};
use model::{SecretData, Timestamp};

pub use dns::{DnsProvider, DnsRecord, DnsZone};

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Limits the rate of orders if a CA issues certificates that are about to expire.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// The replicated state of certificate management.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Certificates {
    pub acme: Arc<AcmeSettings>,
    pub account: Option<Arc<AcmeAccount>>,
    pub local_ca: Option<Arc<KeyedCertificate>>,
    pub hosts: OrdMap<String, Arc<HostCertificate>>,
}

/// The `--acme-*` settings of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AcmeSettings {
    /// The state version of the last change.
    pub version: u64,
    /// Empty selects Let's Encrypt.
    pub directory: String,
    pub email: String,
    /// The CAs that are trusted for the connection to the server, in addition to the system's (PEM).
    pub ca: String,
    /// The zones of `orca route zone`, by name.
    pub zones: BTreeMap<String, DnsZone>,
}

impl AcmeSettings {
    /// Returns the URL of the directory in use.
    pub fn directory_url(&self) -> &str {
        if self.directory.is_empty() { LETS_ENCRYPT } else { &self.directory }
    }
}

/// The cluster's account at an ACME server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeAccount {
    pub directory: String,
    pub url: String,
    /// The contact address that the server has on record.
    pub email: String,
    /// PKCS #8, DER.
    pub key: SecretData,
}

/// The certificate of one host, and the progress towards its successor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostCertificate {
    /// The state version of the last change.
    pub version: u64,
    pub issued: Option<Issued>,
    /// A copy of the user's certificate that the host had before. It serves until the next certificate is issued.
    pub retained: Option<KeyedCertificate>,
    pub order: Option<AcmeOrder>,
    pub failure: Option<OrderFailure>,
    /// Whether the next order uses TLS-ALPN-01 rather than HTTP-01.
    pub prefers_tls_alpn: bool,
    pub is_renewal_requested: bool,
    /// The records to remove once no attempt for the host is running.
    pub dns_records: Vec<DnsRecord>,
}

/// A certificate from an ACME server or the local CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issued {
    pub pair: KeyedCertificate,
    /// The URL of the ACME directory, or `None` for the local CA.
    pub directory: Option<String>,
    pub issuer: String,
    /// When the leader received the certificate. CAs backdate the start of the validity period.
    pub issued_at: Timestamp,
    pub expires_at: Timestamp,
}

impl Issued {
    /// Returns the time at which two thirds of the lifetime have passed.
    pub fn renew_at(&self) -> Timestamp {
        self.issued_at.plus((self.expires_at.since(self.issued_at) / 3 * 2).max(RENEWAL_INTERVAL_MIN))
    }
}

/// An unfinished order, with everything that another leader needs to resume it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeOrder {
    /// The URL of the account that owns the order.
    pub account: String,
    pub url: String,
    /// The private key of the future certificate (PEM).
    pub key: SecretData,
    /// `None` if the server requires no validation, or if the order uses DNS-01.
    pub challenge: Option<AcmeChallenge>,
}

/// The consecutive failed attempts to get a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OrderFailure {
    pub count: u32,
    /// How many of the failures were failed challenges.
    pub validations: u32,
    pub reason: String,
    pub retry_at: Timestamp,
}

/// A change to [`Certificates`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateChange {
    /// Changes the settings that are `Some`, and resets every backoff.
    SetAcme {
        directory: Option<String>,
        email: Option<String>,
        ca: Option<String>,
    },
    /// Replaces or removes a zone, and resets every backoff.
    SetZone {
        name: String,
        zone: Option<Box<DnsZone>>,
    },
    SetAccount(AcmeAccount),
    /// Stores the local CA, unless there is one.
    CreateLocalCa(KeyedCertificate),
    /// Replaces or deletes a host's record. It is rejected if the record or the settings have changed since the state
    /// version `based_on`.
    Put {
        host: String,
        record: Option<Box<HostCertificate>>,
        based_on: u64,
    },
    /// Requests a new certificate for a host, and resets its backoff.
    Renew(String),
}

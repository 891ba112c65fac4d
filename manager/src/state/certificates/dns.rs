//! The zones in which hosts use the DNS-01 challenge, and the records that the cluster has put there.

use model::{SecretData, Timestamp};

/// How the leader changes the records of a zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DnsProvider {
    /// Dynamic updates (RFC 2136) at this `HOST[:PORT]`.
    Server(String),
    /// The program at this path, with the arguments of lego's `exec` provider.
    Hook(String),
}

/// The settings for a domain and all names below it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsZone {
    pub provider: DnsProvider,
    /// A TSIG key as `ALGORITHM:NAME:SECRET`, or the hook's environment as `NAME=VALUE` lines.
    pub credentials: SecretData,
    /// The domain to which CNAME records lead the challenges. Without it, no CNAME record is followed.
    pub delegate: Option<String>,
    /// The resolvers as `HOST[:PORT]`. Empty selects those of the leader's host.
    pub resolvers: Vec<String>,
    /// How long the name servers may take to serve a record. With 0, they are not asked.
    pub timeout_seconds: u32,
    /// How long to wait after that.
    pub delay_seconds: u32,
}

/// A TXT record that may exist. It is stored before it is created, so that any leader can remove it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DnsRecord {
    /// The name of the [`DnsZone`] whose provider has the record.
    pub zone: String,
    /// The name without a final dot.
    pub name: String,
    pub value: String,
    /// The number of failed attempts to remove the record.
    pub failures: u32,
    pub retry_at: Timestamp,
}

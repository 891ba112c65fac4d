//! Creates and removes the TXT records of DNS-01 challenges. Errors are messages for the user.
//!
//! - `query`: exchanges messages with chosen servers, without a cache
//! - `update`: dynamic updates with TSIG
//! - `hook`: runs an admin's program
//! - `propagation`: waits for the authoritative servers

mod hook;
mod propagation;
mod query;
mod update;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::rr::{RData, RecordType};
use model::{is_in_domain, is_local_name};

use super::{Connect, Context};
use crate::state::certificates::{AcmeSettings, DnsProvider, DnsRecord, DnsZone};

const CNAMES_MAX: usize = 8;
const CREDENTIALS_MAX: usize = 16 << 10;
const RESOLVERS_MAX: usize = 3;
const WAIT_SECONDS_MAX: u32 = 3600;

/// A change to one value of a name. Its other values stay, because a wildcard and its parent share the name.
#[derive(Clone, Copy)]
pub(super) enum Action {
    Add,
    Remove,
}

/// Checks the settings of a zone. The error never quotes the credentials.
pub(crate) fn check_zone(name: &str, zone: &DnsZone) -> Result<(), String> {
    let require = |is_met: bool, reason: &str| if is_met { Ok(()) } else { Err(reason.to_owned()) };
    require(is_plain_name(name), "expected a domain such as example.com, which includes all names below it")?;
    require(!is_local_name(name), "local names get their certificates from the local CA, and need no zone")?;
    require(zone.delegate.as_deref().is_none_or(is_plain_name), "--delegate must be a domain")?;
    require(zone.credentials.reveal().len() <= CREDENTIALS_MAX, "the credentials can have at most 16 KiB")?;
    require(zone.timeout_seconds.max(zone.delay_seconds) <= WAIT_SECONDS_MAX, "a wait can last at most 1h")?;
    require(zone.resolvers.len() <= RESOLVERS_MAX, "it can have at most 3 resolvers")?;
    zone.resolvers.iter().try_for_each(|resolver| host_and_port(resolver).map(drop))?;

    match &zone.provider {
        DnsProvider::Server(server) => host_and_port(server).and(update::signer(&zone.credentials)).map(drop),
        DnsProvider::Hook(path) => {
            require(path.starts_with('/') && path.len() <= 4096, "the hook must be an absolute path on the managers")?;
            hook::environment(&zone.credentials).map(drop)
        }
    }
}

/// Returns whether `name` is a lowercase DNS name that a hook can pass to a shell. Unlike a host, it may contain `_`.
fn is_plain_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c);
    let is_label = |it: &str| (1..=63).contains(&it.len()) && !it.starts_with('-') && it.chars().all(is_plain);
    name.len() <= 253 && name.split('.').all(is_label)
}

fn host_and_port(server: &str) -> Result<(String, u16), String> {
    if let Ok(address) = server.parse::<SocketAddr>().or(server.parse().map(|ip| SocketAddr::new(ip, query::PORT))) {
        return Ok((address.ip().to_string(), address.port()));
    }

    let (host, port) = server.split_once(':').unwrap_or((server, "53"));
    match port.parse() {
        Ok(port) if is_plain_name(host.trim_end_matches('.')) => Ok((host.to_owned(), port)),
        _ => Err(format!("expected a name server as HOST or HOST:PORT, found {server:?}")),
    }
}

/// The leader's access to a zone.
pub(super) struct Zone {
    context: Arc<Context>,
    network: Arc<dyn Connect>,
    settings: DnsZone,
}

impl Zone {
    /// Prepares to use the zone called `name`.
    pub(super) fn open(context: &Arc<Context>, acme: &AcmeSettings, name: &str) -> Result<Self, String> {
        Ok(Self {
            context: context.clone(),
            network: context.connect.clone().ok_or("this manager has no network access")?,
            settings: acme.zones.get(name).cloned().ok_or_else(|| format!("zone {name} was removed"))?,
        })
    }

    /// Returns the name that must have the TXT record for `host`.
    pub(super) async fn record_name(&self, host: &str) -> Result<String, String> {
        let challenge = format!("_acme-challenge.{}", host.trim_start_matches("*."));
        let Some(delegate) = &self.settings.delegate else { return Ok(challenge) };

        let resolvers = self.resolvers().await?;
        let mut name = query::absolute(&challenge)?;
        for _ in 0..CNAMES_MAX {
            let answers = query::ask(&resolvers, &name, RecordType::CNAME).await?;
            let Some(RData::CNAME(target)) = answers.into_iter().next() else { break };
            name = target.0;

            let text = name.to_ascii().trim_end_matches('.').to_ascii_lowercase();
            if is_plain_name(&text) && is_in_domain(&text, delegate) {
                return Ok(text);
            }
        }
        Err(format!("{challenge} does not lead to a name in {delegate}; create a CNAME record that does"))
    }

    /// Adds or removes a record.
    pub(super) async fn change(&self, action: Action, record: &DnsRecord) -> Result<(), String> {
        let credentials = &self.settings.credentials;
        match &self.settings.provider {
            DnsProvider::Server(server) => {
                update::send(&self.addresses(server).await?, credentials, action, record).await
            }
            DnsProvider::Hook(path) => {
                let _turn = self.context.hook_turn.lock().await;
                hook::run(path, credentials, action, record, hook::TIMEOUT).await
            }
        }
    }

    /// Waits until the ACME server can be expected to see the record.
    pub(super) async fn wait_until_served(&self, record: &DnsRecord) -> Result<(), String> {
        let timeout = Duration::from_secs(self.settings.timeout_seconds.into());
        if !timeout.is_zero() {
            propagation::wait(&self.resolvers().await?, record, timeout).await?;
        }

        tokio::time::sleep(Duration::from_secs(self.settings.delay_seconds.into())).await;
        Ok(())
    }

    async fn addresses(&self, server: &str) -> Result<Vec<SocketAddr>, String> {
        let (host, port) = host_and_port(server)?;
        Ok(self.network.lookup(&host).await?.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
    }

    async fn resolvers(&self) -> Result<Vec<SocketAddr>, String> {
        if self.settings.resolvers.is_empty() {
            return Ok(self.network.resolvers().await.into_iter().map(|ip| SocketAddr::new(ip, query::PORT)).collect());
        }

        let mut addresses = Vec::new();
        for resolver in &self.settings.resolvers {
            addresses.extend(self.addresses(resolver).await?);
        }
        Ok(addresses)
    }
}

//! One attempt to complete the ACME order of a host (RFC 8555, section 7.4).
//!
//! The order's URL and the certificate's key are committed before the order is finalized. An attempt can therefore be
//! cancelled at any point: the next one continues from the status that the server reports.

use std::sync::Arc;
use std::time::Duration;

use instant_acme::{Account, Identifier, NewOrder, Order, OrderStatus, RetryPolicy};
use model::SecretData;
use model::proxy::{AcmeChallenge, KeyedCertificate};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};

use super::dns::{Action, Zone};
use super::failure::Failure;
use super::plan::{FailureKind, after_failed_removal, after_failure, after_success, is_removal_due};
use super::{Context, STORE_RETRY, account, challenge, renewal_info};
use crate::error::Error;
use crate::raft::store::now;
use crate::routes::certificates::x509::inspect;
use crate::state::certificates::{AcmeOrder, AcmeSettings, CertificateChange, DnsRecord, HostCertificate, Issued};
use crate::state::{Command, State};

/// How long validation waits for the nodes to acknowledge a challenge. One faulty node must not prevent renewals.
const ACK_TIMEOUT: Duration = Duration::from_secs(30);
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));
/// The pauses between the requests for an order that the server does not find. After the last one, it counts as gone.
const LOOKUP_PAUSES_SECONDS: [u64; 6] = [1, 2, 4, 8, 16, 32];
const URL_MAX: usize = 2048;
/// The number of DNS records that are remembered for a host whose provider fails to remove them.
const DNS_RECORDS_MAX: usize = 8;
const NO_ZONE: &str = "the DNS-01 challenge needs a zone (see `orca route zone set --help`) and, for a deployer's \
    route, a grant (`orca stack grant STACK --route HOST`)";

/// What an attempt does.
#[derive(Clone, Copy)]
pub(super) enum Work {
    /// Starts or resumes the order.
    Order,
    /// Removes the DNS records of earlier attempts.
    Clean,
}

struct Attempt {
    context: Arc<Context>,
    host: String,
    settings: Arc<AcmeSettings>,
    /// The name of the zone in which the host may use DNS-01.
    zone: Option<String>,
    record: HostCertificate,
    /// The state version from which `record` and `settings` were read.
    based_on: u64,
}

/// Does `work` for `host`, and stores the result. Returns `host`.
pub(super) async fn attempt(context: Arc<Context>, state: Arc<State>, host: String, work: Work) -> String {
    let zone = state.granted_dns_zone(&host).cloned();
    let record = state.certificates.hosts.get(&host).map(|it| HostCertificate::clone(it)).unwrap_or_default();
    let mut attempt =
        Attempt { context, host, settings: state.certificates.acme.clone(), zone, record, based_on: state.version };
    drop(state);

    let result = match work {
        Work::Order => attempt.run().await,
        Work::Clean => attempt.clean().await,
    };
    if let Err(error) = result {
        tracing::warn!(host = attempt.host, %error, "failed to store the progress of a certificate order");
        // Without a writable log there is no replicated backoff.
        let is_stale = matches!(error, Error::Rejected(_));
        tokio::time::sleep(if is_stale { STORE_RETRY } else { Duration::from_secs(60) }).await;
    }
    attempt.host
}

impl Attempt {
    async fn run(&mut self) -> Result<(), Error> {
        let (kind, reason) = match self.obtain().await {
            Ok(issued) => {
                tracing::info!(host = self.host, issuer = issued.issuer, "obtained a certificate");
                return self.save(after_success(&self.record, issued)).await;
            }
            Err(Failure::Store(error)) => return Err(*error),
            Err(Failure::Acme(kind, reason)) => (kind, reason),
            // The next attempt finds out whether it lasts.
            Err(failure @ (Failure::NotFound(_) | Failure::AccountNotFound | Failure::AccountDeactivated)) => {
                (FailureKind::Unavailable { retry_after: Duration::ZERO }, failure.to_string())
            }
        };

        let record = after_failure(&self.record, kind, &reason, now());
        if let Some(failure) = &record.failure {
            let retry_at = failure.retry_at.to_rfc3339();
            tracing::warn!(host = self.host, reason = failure.reason, retry_at, "failed to obtain a certificate");
        }
        self.save(record).await
    }

    async fn clean(&mut self) -> Result<(), Error> {
        let mut dns_records = Vec::new();
        for record in &self.record.dns_records {
            if !is_removal_due(record, now()) {
                dns_records.push(record.clone());
            } else if let Err(reason) = self.remove(record).await {
                let retry = after_failed_removal(record, now());
                tracing::warn!(
                    record = record.name,
                    reason,
                    will_retry = retry.is_some(),
                    "failed to remove a TXT record"
                );
                dns_records.extend(retry);
            }
        }
        self.save(HostCertificate { dns_records, ..self.record.clone() }).await
    }

    async fn remove(&self, record: &DnsRecord) -> Result<(), String> {
        Zone::open(&self.context, &self.settings, &record.zone)?.change(Action::Remove, record).await
    }

    /// Creates the TXT record of a DNS-01 challenge, and waits until it is served.
    async fn publish(&mut self, value: String) -> Result<(), Failure> {
        let failed = |reason: String| Failure::unavailable(format!("cannot publish the DNS-01 record: {reason}"));
        let zone_name = self.zone.clone().ok_or_else(|| Failure::rejected(NO_ZONE))?;
        let zone = Zone::open(&self.context, &self.settings, &zone_name).map_err(failed)?;
        let name = zone.record_name(&self.host).await.map_err(failed)?;
        let record = DnsRecord { zone: zone_name, name, value, ..DnsRecord::default() };

        let mut next = self.record.clone();
        next.dns_records.retain(|other| other.name != record.name || other.value != record.value);
        next.dns_records.truncate(DNS_RECORDS_MAX - 1);
        next.dns_records.push(record.clone());
        self.save(next).await?;

        zone.change(Action::Add, &record).await.map_err(failed)?;
        zone.wait_until_served(&record).await.map_err(failed)
    }

    async fn save(&mut self, record: HostCertificate) -> Result<(), Error> {
        let host = self.host.clone();
        let based_on = self.based_on;
        let put = CertificateChange::Put { host, record: Some(Box::new(record.clone())), based_on };
        let applied = self.context.store.propose(vec![Command::ChangeCertificates(put)]).await?;
        (self.record, self.based_on) = (record, applied.after.version);
        Ok(())
    }

    async fn obtain(&mut self) -> Result<Issued, Failure> {
        // The server may remember an earlier validation, and would then ask for no challenge.
        if self.zone.is_none() && self.host.starts_with("*.") {
            return Err(Failure::rejected(NO_ZONE));
        }

        let account = account::open(&self.context, &self.settings, None).await?;
        if let Some(stored) = self.record.order.clone().filter(|order| order.account == account.id()) {
            let lookup = || async { account.order(stored.url.clone()).await.map_err(Failure::from) };
            if let Some(order) = find(lookup, &LOOKUP_PAUSES_SECONDS).await? {
                return self.complete_order(order, stored).await;
            }
        }
        self.record.order = None;

        let (order, stored) = match self.create_order(&account).await {
            Err(lost @ (Failure::AccountNotFound | Failure::AccountDeactivated)) => {
                tracing::warn!(reason = %lost, "replacing the ACME account");
                let successor = account::open(&self.context, &self.settings, Some(account.id())).await?;
                self.create_order(&successor).await?
            }
            created => created?,
        };
        self.complete_order(order, stored).await
    }

    async fn complete_order(&mut self, mut order: Order, stored: AcmeOrder) -> Result<Issued, Failure> {
        if matches!(order.state().status, OrderStatus::Pending | OrderStatus::Invalid) {
            if stored.challenge.is_none()
                && let Some(value) = challenge::dns_value(&mut order).await?
            {
                self.publish(value).await?;
            }
            self.validate(&mut order, stored.challenge.as_ref()).await?;
        }
        if order.state().status == OrderStatus::Ready {
            order.finalize_csr(&signing_request(&self.host, &stored.key)?).await?;
        }

        let chain = match order.poll_certificate(&POLLING).await.map_err(Failure::from) {
            // The certificate may exist, so only the order's own status can end it.
            Err(Failure::Acme(FailureKind::Rejected, reason)) if order.state().status != OrderStatus::Invalid => {
                return Err(Failure::unavailable(reason));
            }
            chain => api::tls::certificates_only(&chain?),
        };
        self.accept(KeyedCertificate { chain, key: stored.key })
    }

    /// Sends a new order that names the certificate that it replaces (RFC 9773, section 5), or else a plain one.
    async fn request_order(&self, account: &Account) -> Result<Order, Failure> {
        let names = [Identifier::Dns(self.host.clone())];
        let is_same_server = |it: &&Issued| it.directory.as_deref() == Some(self.settings.directory_url());
        if let Some(id) = self.record.issued.as_ref().filter(is_same_server).and_then(renewal_info::certificate_id) {
            match account.new_order(&NewOrder::new(&names).replaces(id)).await.map_err(Failure::from) {
                Ok(order) => return Ok(order),
                Err(failure) if !failure.retry_after().is_zero() => return Err(failure),
                // Servers refuse the field in many ways, or lack it.
                Err(failure) => tracing::debug!(host = self.host, %failure, "ordering without `replaces`"),
            }
        }

        Ok(account.new_order(&NewOrder::new(&names)).await?)
    }

    async fn create_order(&mut self, account: &Account) -> Result<(Order, AcmeOrder), Failure> {
        let mut order = self.request_order(account).await?;
        if order.url().len().max(account.id().len()) > URL_MAX {
            return Err(Failure::rejected("the ACME server returned a URL that is too long"));
        }
        let challenge = match self.zone {
            Some(_) => None,
            None => challenge::prepare(&mut order, &self.host, self.record.prefers_tls_alpn).await?,
        };
        let key = SecretData::new(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem().into_bytes());
        let stored = AcmeOrder { account: account.id().to_owned(), url: order.url().to_owned(), key, challenge };
        self.save(HostCertificate { order: Some(stored.clone()), ..self.record.clone() }).await?;
        Ok((order, stored))
    }

    /// Has the server validate the challenge, and waits until the order is ready to be finalized.
    async fn validate(&self, order: &mut Order, response: Option<&AcmeChallenge>) -> Result<(), Failure> {
        let status = async {
            if response.is_some() {
                let applied = self.context.acks.wait_until_applied(&self.context.store, self.based_on);
                if tokio::time::timeout(ACK_TIMEOUT, applied).await.is_err() {
                    tracing::warn!(host = self.host, "some nodes have not acknowledged the ACME challenge");
                }
            }
            challenge::start(order, response).await?;
            order.poll_ready(&POLLING).await
        };

        let failure = match status.await {
            Ok(OrderStatus::Ready) => return Ok(()),
            Ok(_) => Failure::rejected("the ACME server marked the order as invalid"),
            Err(error @ (instant_acme::Error::Api(_) | instant_acme::Error::Timeout(_))) => error.into(),
            Err(error) => return Err(error.into()),
        };

        challenge::check_result(order).await?;
        Err(failure)
    }

    /// Checks the server's certificate, so that an unusable one never replaces the one in service.
    fn accept(&self, pair: KeyedCertificate) -> Result<Issued, Failure> {
        let (issuer, expires_at) = inspect(&pair, &self.host)
            .map_err(|error| Failure::rejected(format!("the ACME server returned an unusable certificate: {error}")))?;
        let issued_at = now();
        if expires_at <= issued_at {
            return Err(Failure::rejected("the new certificate has already expired: check the leader's clock"));
        }
        Ok(Issued { pair, directory: Some(self.settings.directory_url().to_owned()), issuer, issued_at, expires_at })
    }
}

/// Looks up a stored order, and waits for a replica that lags. Returns `None` if the order is out of reach for good.
async fn find<T, F: Future<Output = Result<T, Failure>>>(
    lookup: impl Fn() -> F,
    pauses_seconds: &[u64],
) -> Result<Option<T>, Failure> {
    let mut pauses = pauses_seconds.iter().copied();
    loop {
        let pause = match lookup().await {
            Err(Failure::NotFound(_) | Failure::AccountNotFound) => pauses.next(),
            Err(Failure::AccountDeactivated) => None,
            found => return found.map(Some),
        };

        let Some(seconds) = pause else { return Ok(None) };
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }
}

fn signing_request(host: &str, key: &SecretData) -> Result<Vec<u8>, rcgen::Error> {
    let key = KeyPair::from_pem(&String::from_utf8_lossy(key.reveal()))?;
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params.serialize_request(&key)?.der().to_vec())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn order_is_given_up_only_if_it_stays_missing() {
        for (misses, expected) in [(6, Some(())), (7, None)] {
            let requests = Cell::new(0);
            let lookup = || async {
                requests.set(requests.get() + 1);
                if requests.get() > misses { Ok(()) } else { Err(Failure::NotFound(String::new())) }
            };
            assert_eq!(find(lookup, &[0; 6]).await.unwrap(), expected);
        }

        assert!(find(|| async { Err::<(), _>(Failure::unavailable("down")) }, &[0]).await.is_err());
    }
}

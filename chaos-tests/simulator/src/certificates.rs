//! A simulation of a year of ACME orders. The real planner and state machine run against a model of the server, while
//! leaders change, routes come and go, and the server fails. The invariants are checked against the server's records:
//!
//! - a host gets no second certificate in the first two thirds of a lifetime, unless the server has revoked the first
//! - a revoked certificate is replaced once the faults have ended
//! - no request is sent before a `Retry-After` has passed
//! - a host keeps its certificate in service until that expires
//! - every host has a valid certificate once the faults have ended
//! - no DNS record is left behind

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use manager::leader::certificates::advice::{Advice, Answer};
use manager::leader::certificates::plan::{FailureKind, after_failure, after_success, plan};
use manager::rules::apply::apply;
use manager::state::certificates::{AcmeOrder, CertificateChange, DnsRecord, HostCertificate, Issued};
use manager::state::{Command, Entry, IdSource, State, codec};
use model::proxy::KeyedCertificate;
use model::{ClusterId, NetworkId, RouteSpec, SecretData, ServiceKind, ServiceSpec, Timestamp};
use testkit::Random;

const STEP: Duration = Duration::from_secs(4 * 3600);
const FAULTY_STEPS: u32 = 6 * 365;
/// Longer than a lifetime, so that every certificate must be renewed.
const HEALTHY_STEPS: u32 = 6 * 31;
/// Two days.
const REVOCATION_STEPS: u32 = 12;
const LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);
const HOSTS: u32 = 12;

/// Deliberate bugs that the invariants must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// A new leader starts a new order.
    ForgetsOrders,
    IgnoresRetryAfter,
    /// A failed renewal deletes the certificate.
    DropsCertificate,
    /// A certificate is deleted with its route.
    DeletesUnused,
    NeverRenews,
    /// Only the certificate's lifetime decides when it is renewed.
    IgnoresRenewalInformation,
    /// A new leader does not know its predecessor's DNS records.
    ForgetsDnsRecords,
}

/// What the server knows about a host.
#[derive(Default)]
struct ServerRecord {
    /// The URL of the last finalized order, and the time of issue.
    finalized: Option<(String, Timestamp)>,
    /// The URL of the order whose certificate was revoked last.
    revoked: Option<String>,
    limited_until: Timestamp,
    /// The expiry time of the last downloaded certificate.
    valid_until: Timestamp,
}

struct Simulation {
    mutant: Option<Mutant>,
    random: Random,
    now: Timestamp,
    state: State,
    /// The hosts that the current leader is working on.
    active: BTreeSet<String>,
    advice: Advice,
    server: BTreeMap<String, ServerRecord>,
    /// The values of the TXT records in the zone.
    published: BTreeSet<String>,
}

/// Runs the simulation for one seed.
///
/// # Errors
/// Returns the first violated invariant.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = Simulation {
        mutant,
        random: Random::new(seed),
        now: Timestamp(1),
        state: State::default(),
        active: BTreeSet::new(),
        advice: Advice::default(),
        server: BTreeMap::new(),
        published: BTreeSet::new(),
    };
    world.commit(Command::Bootstrap { cluster: ClusterId::from_random(1), bridge: NetworkId::from_random(2) })?;
    world.commit(Command::SetLevel { level: manager::LEVEL })?;
    world.deploy()?;
    (0..FAULTY_STEPS + HEALTHY_STEPS).try_for_each(|step| world.step(step < FAULTY_STEPS))?;
    let expired = world.state.route_hosts().find(|host| world.expiry(host) <= world.now);
    expired.map_or(Ok(()), |host| Err(format!("{host} has no valid certificate")))?;

    world.check_revocation()?;

    world.active.clear();
    world.remove_dns_records()?;
    world.published.first().map_or(Ok(()), |value| Err(format!("the DNS record {value} was left behind")))
}

impl Simulation {
    fn step(&mut self, has_faults: bool) -> Result<(), String> {
        self.now = self.now.plus(STEP);
        if has_faults && self.random.chance(2) {
            self.deploy()?;
        }
        if has_faults && self.random.chance(10) {
            self.change_leader()?;
        }

        if has_faults && self.random.chance(1) {
            self.revoke_all();
        }

        self.remove_dns_records()?;
        let mut due = plan(&self.state, &self.active, &self.advice, self.now);
        let hosts = &self.state.certificates.hosts;
        match self.mutant {
            Some(Mutant::NeverRenews) => due.order.retain(|host| !self.expiry(host).is_set()),
            Some(Mutant::IgnoresRenewalInformation) => due.ask.clear(),
            Some(Mutant::DeletesUnused) => {
                due.delete =
                    hosts.keys().filter(|host| self.state.certificate_source(host).is_none()).cloned().collect();
            }
            _ => {}
        }

        due.ask.iter().for_each(|host| self.ask(host, has_faults));
        due.delete.iter().try_for_each(|host| self.put(host, None))?;
        self.active.extend(due.order);
        self.active.clone().iter().try_for_each(|host| self.request(host, has_faults))?;
        for host in self.state.route_hosts() {
            let is_due = self.server.get(host).is_some_and(|known| known.valid_until > self.now);
            if is_due && self.state.host_credentials(host).certificate.is_none() {
                return Err(format!("{host} lost its certificate"));
            }
        }
        Ok(())
    }

    /// Revokes the certificates that the hosts have now.
    fn revoke_all(&mut self) {
        for (host, record) in &self.state.certificates.hosts {
            if let Some(issued) = &record.issued {
                self.server.entry(host.clone()).or_default().revoked = Some(issued.pair.chain.clone());
            }
        }
    }

    /// Checks that a leader with a working server replaces revoked certificates in time.
    fn check_revocation(&mut self) -> Result<(), String> {
        self.revoke_all();
        (0..REVOCATION_STEPS).try_for_each(|_| self.step(false))?;

        let serves_revoked =
            |host: &&str| self.record(host).issued.is_some_and(|it| self.is_revoked(host, &it.pair.chain));
        let late = self.state.route_hosts().find(serves_revoked);
        late.map_or(Ok(()), |host| Err(format!("{host} still serves a revoked certificate")))
    }

    fn is_revoked(&self, host: &str, certificate: &str) -> bool {
        self.server.get(host).is_some_and(|known| known.revoked.as_deref() == Some(certificate))
    }

    /// Requests the renewal information of a host's certificate.
    fn ask(&mut self, host: &str, has_faults: bool) {
        let Some(issued) = self.record(host).issued else { return };
        let start = if self.is_revoked(host, &issued.pair.chain) { Timestamp(1) } else { issued.renew_at() };

        let answer = if has_faults && self.random.chance(15) {
            Answer::Failed { retry_after: Duration::ZERO }
        } else {
            Answer::Window { window: start..start.plus(STEP), retry_after: None }
        };
        self.advice.record(host, &issued, answer, self.now);
    }

    fn remove_dns_records(&mut self) -> Result<(), String> {
        while !self.published.is_empty()
            && let Some(host) = plan(&self.state, &self.active, &self.advice, self.now).clean.pop()
        {
            let mut record = self.record(&host);
            for removed in std::mem::take(&mut record.dns_records) {
                self.published.remove(&removed.value);
            }
            self.put(&host, Some(record))?;
        }
        Ok(())
    }

    /// Replaces the leader with one that has only a snapshot of the state.
    fn change_leader(&mut self) -> Result<(), String> {
        self.state = codec::decode_state(&codec::encode_state(&self.state)).map_err(|error| error.to_string())?;
        self.advice = Advice::default();
        for host in std::mem::take(&mut self.active) {
            if self.mutant == Some(Mutant::ForgetsDnsRecords) {
                self.put(&host, Some(HostCertificate { dns_records: Vec::new(), ..self.record(&host) }))?;
            }
            if self.mutant == Some(Mutant::ForgetsOrders) {
                self.put(&host, Some(HostCertificate { order: None, ..self.record(&host) }))?;
            }
        }
        Ok(())
    }

    /// Gives the only service a random set of routes.
    fn deploy(&mut self) -> Result<(), String> {
        let route = |number| RouteSpec { host: format!("h{number}.example.com"), target: 80, ..RouteSpec::default() };
        let routes = (0..HOSTS).filter(|_| self.random.chance(85)).map(route).collect();
        let spec = Box::new(ServiceSpec {
            name: "web".into(),
            routes,
            kind: ServiceKind::Swarm(Default::default()),
            ..Default::default()
        });

        self.commit(match self.state.service_named("web") {
            Some(web) => Command::UpdateService { service: web.id, spec, expected_version: web.meta.version },
            None => Command::CreateService { spec, ids: IdSource::new(3) },
        })
    }

    /// Sends the next request of an order, which creates it, finalizes it or downloads its certificate.
    fn request(&mut self, host: &str, has_faults: bool) -> Result<(), String> {
        let now = self.now;
        let mut record = self.record(host);
        let known = self.server.entry(host.into()).or_default();
        if now < known.limited_until {
            return Err(format!("a request for {host} was sent before Retry-After"));
        }

        if has_faults && self.random.chance(15) {
            let retry_after = if self.random.chance(50) { STEP * 5 } else { Duration::ZERO };
            known.limited_until = now.plus(retry_after);
            let retry_after = if self.mutant == Some(Mutant::IgnoresRetryAfter) { Duration::ZERO } else { retry_after };
            return self.fail(host, FailureKind::Unavailable { retry_after });
        }

        let Some(order) = &record.order else {
            let url = self.random.next_u64().to_string();
            record.dns_records.push(DnsRecord { value: url.clone(), ..DnsRecord::default() });
            self.published.insert(url.clone());

            let key = SecretData::default();
            let order = Some(AcmeOrder { account: String::new(), url, key, challenge: None });
            return self.put(host, Some(HostCertificate { order, ..record }));
        };

        match known.finalized.clone() {
            Some((url, at)) if url == order.url => {
                let expires_at = at.plus(LIFETIME);
                known.valid_until = expires_at;
                let pair = KeyedCertificate { chain: url, key: order.key.clone() };
                let directory = Some(self.state.certificates.acme.directory_url().into());
                let issued = Issued { pair, directory, issuer: String::new(), issued_at: now, expires_at };
                self.active.remove(host);
                self.put(host, Some(after_success(&record, issued)))
            }
            Some((url, at)) if now.since(at) < LIFETIME / 3 * 2 && known.revoked.as_ref() != Some(&url) => {
                Err(format!("{host} was certified twice"))
            }
            _ if has_faults && self.random.chance(20) => self.fail(host, FailureKind::Validation),
            _ => {
                known.finalized = Some((order.url.clone(), now));
                Ok(())
            }
        }
    }

    fn fail(&mut self, host: &str, kind: FailureKind) -> Result<(), String> {
        let mut record = after_failure(&self.record(host), kind, "injected fault", self.now);
        record.issued.take_if(|_| self.mutant == Some(Mutant::DropsCertificate));
        self.active.remove(host);
        self.put(host, Some(record))
    }

    fn expiry(&self, host: &str) -> Timestamp {
        self.state.certificate_status(host).unwrap_or_default().expires_at
    }

    fn record(&self, host: &str) -> HostCertificate {
        self.state.certificates.hosts.get(host).map(|record| HostCertificate::clone(record)).unwrap_or_default()
    }

    fn put(&mut self, host: &str, record: Option<HostCertificate>) -> Result<(), String> {
        let put =
            CertificateChange::Put { host: host.into(), record: record.map(Box::new), based_on: self.state.version };
        self.commit(Command::ChangeCertificates(put))
    }

    fn commit(&mut self, command: Command) -> Result<(), String> {
        apply(&mut self.state, &Entry::new(self.now, vec![command])).map(drop).map_err(|error| error.to_string())
    }
}

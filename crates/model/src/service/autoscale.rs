//! The settings of autoscaling, and the record of its changes.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{MemberRole, Resources, Service, ServiceMode, ServiceSpec, Timestamp};

/// The service label that holds the settings.
pub(crate) const AUTOSCALE_LABEL: &str = "io.orca.autoscale";

const ONE_CPU: u64 = 1_000_000_000;
const IDLE_MIN: Duration = Duration::from_secs(1);
const IDLE_MAX: Duration = Duration::from_secs(24 * 3600);

/// How the replica count follows the load (`deploy.x-orca-autoscale`). The targets are per replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Autoscale {
    pub min: u32,
    pub max: u32,
    /// The CPU use, in billionths of a CPU.
    pub cpu: Option<ScalingTarget>,
    /// The working set, in bytes.
    pub memory: Option<ScalingTarget>,
    /// The number of requests in progress.
    pub concurrency: Option<u32>,
    /// How long a replica must have been unneeded before it is removed.
    pub idle: Duration,
}

/// How much of a resource one replica should use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScalingTarget {
    pub amount: u64,
    /// Whether `amount` is a percentage of the reservation or, without one, of the limit.
    pub is_percent: bool,
}

/// What the managers record about an autoscaled service. The replica count itself is in [`ServiceSpec::mode`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scaling {
    /// Whether a user has stopped the service while it had no replicas, so that requests do not start one.
    pub is_stopped: bool,
    /// The latest changes, oldest first.
    pub changes: Vec<ScalingChange>,
}

/// One change of the replica count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScalingChange {
    pub at: Timestamp,
    pub from: u32,
    pub to: u32,
    pub reason: String,
}

impl Scaling {
    /// The number of changes that a service keeps.
    pub const CHANGES_MAX: usize = 10;
}

impl ScalingTarget {
    fn parse(text: &str, parse_amount: impl Fn(&str) -> Option<u64>) -> Option<Self> {
        match text.strip_suffix('%') {
            Some(percent) => Some(Self { amount: percent.parse().ok()?, is_percent: true }),
            None => Some(Self { amount: parse_amount(text)?, is_percent: false }),
        }
    }

    fn format(self, format_amount: fn(u64) -> String) -> String {
        if self.is_percent { format!("{}%", self.amount) } else { format_amount(self.amount) }
    }

    fn resolve(self, whole: u64) -> u64 {
        if self.is_percent { whole.saturating_mul(self.amount).div_ceil(100) } else { self.amount }
    }
}

fn parse_cpus(text: &str) -> Option<u64> {
    let cpus = text.parse::<f64>().ok().filter(|cpus| (0.0..=1e6).contains(cpus))?;
    Some((cpus * 1e9).round() as u64)
}

/// Formats a size so that it parses to the same number.
fn format_bytes(bytes: u64) -> String {
    if bytes.is_multiple_of(1 << 20) { format!("{}M", bytes >> 20) } else { bytes.to_string() }
}

impl Default for Autoscale {
    /// Returns settings that still lack their `max`.
    fn default() -> Self {
        Self { min: 1, max: 0, cpu: None, memory: None, concurrency: None, idle: Duration::from_secs(300) }
    }
}

impl Autoscale {
    /// The keys that [`Self::set`] accepts.
    pub const KEYS: [&str; 6] = ["min", "max", "cpu", "memory", "concurrency", "idle"];
    /// Lists those keys in an error.
    const KEYS_HINT: &str = "the keys are min, max, cpu, memory, concurrency and idle";

    /// Sets one key. The value `none` removes a target.
    ///
    /// # Errors
    /// Returns what was expected.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), &'static str> {
        let number = || value.parse::<u32>().map_err(|_| "expected a whole number");
        match (key, value) {
            ("min", _) => self.min = number()?,
            ("max", _) => self.max = number()?,
            ("cpu", "none") => self.cpu = None,
            ("cpu", _) => {
                let target = ScalingTarget::parse(value, parse_cpus);
                self.cpu = Some(target.ok_or("expected a number of CPUs or a percentage, such as 0.5 or 70%")?);
            }
            ("memory", "none") => self.memory = None,
            ("memory", _) => {
                let target = ScalingTarget::parse(value, |text| crate::size::parse(text).ok());
                self.memory = Some(target.ok_or("expected a size or a percentage, such as 256M or 80%")?);
            }
            ("concurrency", "none") => self.concurrency = None,
            ("concurrency", _) => self.concurrency = Some(number()?),
            ("idle", _) => self.idle = crate::duration::parse(value).map_err(|_| "expected a duration such as 5m")?,
            _ => return Err(Self::KEYS_HINT),
        }
        Ok(())
    }

    /// Applies settings such as `max=10,cpu=70%`. The other keys keep their values.
    ///
    /// # Errors
    /// Names the first setting that is malformed.
    pub fn edited(mut self, settings: &str) -> Result<Self, String> {
        for setting in settings.split(',') {
            let (key, value) = setting.split_once('=').ok_or("expected settings such as min=1,max=10,cpu=70%")?;
            self.set(key.trim(), value.trim()).map_err(|reason| format!("{key}: {reason}"))?;
        }
        Ok(self)
    }

    /// Formats [`Self::idle`] as a Go duration.
    pub fn idle_text(&self) -> String {
        crate::duration::format_duration(self.idle)
    }

    /// Returns why these settings are invalid for any service, if they are.
    pub fn violation(&self) -> Option<&'static str> {
        let targets = [self.cpu.map(|it| it.amount), self.memory.map(|it| it.amount), self.concurrency.map(u64::from)];
        if self.max < self.min.max(1) {
            Some("autoscaling needs a max of at least 1 that is not below min")
        } else if targets.contains(&Some(0)) {
            Some("an autoscaling target must be greater than 0")
        } else if targets == [None; 3] && (1..self.max).contains(&self.min) {
            Some("autoscaling needs a target: set cpu, memory or concurrency")
        } else if !(IDLE_MIN..=IDLE_MAX).contains(&self.idle) {
            Some("the idle time of autoscaling must be from 1s to 24h")
        } else {
            None
        }
    }
}

impl FromStr for Autoscale {
    type Err = String;

    fn from_str(settings: &str) -> Result<Self, String> {
        Self::default().edited(settings)
    }
}

impl fmt::Display for Autoscale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "min={},max={}", self.min, self.max)?;
        if let Some(cpu) = self.cpu {
            write!(f, ",cpu={}", cpu.format(crate::format_cpus))?;
        }
        if let Some(memory) = self.memory {
            write!(f, ",memory={}", memory.format(format_bytes))?;
        }
        if let Some(concurrency) = self.concurrency {
            write!(f, ",concurrency={concurrency}")?;
        }
        write!(f, ",idle={}", self.idle_text())
    }
}

impl ServiceSpec {
    /// Returns the most slots that the service can get without another request, or `None` for the global modes.
    pub fn max_slots(&self) -> Option<u32> {
        self.mode.slots().map(|slots| self.autoscale.map_or(slots, |autoscale| autoscale.max))
    }

    /// Returns the spec with the most replicas that it permits. Autoscaling never changes the result.
    pub fn at_max_scale(&self) -> Self {
        let mode = self.max_slots().and_then(|slots| self.mode.scaled(slots));
        Self { mode: mode.unwrap_or(self.mode), ..self.clone() }
    }

    /// Returns the spec as a user scales it to `mode`, which ends autoscaling.
    pub fn manually_scaled(&self, mode: ServiceMode) -> Self {
        let mut spec = Self { mode, autoscale: None, ..self.clone() };
        spec.labels.remove(AUTOSCALE_LABEL);
        spec
    }

    /// Ends autoscaling. The service keeps at least one replica, because no request would start one.
    pub fn end_autoscaling(&mut self) {
        if self.autoscale.take().is_some() && self.mode == (ServiceMode::Replicated { replicas: 0 }) {
            self.mode = ServiceMode::default();
        }
    }

    /// Returns the CPU target of one replica in billionths of a CPU.
    pub fn cpu_target(&self) -> Option<u64> {
        let whole = self.allotted(|it| (it.reservations.nano_cpus, it.limits.nano_cpus));
        Some(self.autoscale?.cpu?.resolve(if whole == 0 { ONE_CPU } else { whole }))
    }

    /// Returns the memory target of one replica in bytes.
    pub fn memory_target(&self) -> Option<u64> {
        Some(self.autoscale?.memory?.resolve(self.allotted(|it| (it.reservations.memory, it.limits.memory))))
    }

    /// Sums the reservation, or else the limit, of each container that keeps running.
    fn allotted(&self, reservation_and_limit: impl Fn(&Resources) -> (u64, Option<u64>)) -> u64 {
        let sidecars = self.group.members().filter(|it| it.role == MemberRole::Sidecar).map(|it| &it.container);
        let amounts = sidecars.chain([&self.container]).map(|it| match reservation_and_limit(&it.resources) {
            (0, limit) => limit.unwrap_or(0),
            (reservation, _) => reservation,
        });
        amounts.fold(0, u64::saturating_add)
    }

    /// Checks that the service can be autoscaled as it asks.
    ///
    /// # Errors
    /// Returns the reason, and what to change.
    pub fn validate_autoscale(&self) -> Result<(), &'static str> {
        let Some(autoscale) = self.autoscale else { return Ok(()) };
        let has_route = self.routes.iter().any(|route| route.redirect.is_none());
        let has_own_port = self.container_ports().unwrap_or_default().iter().any(|port| port.published.is_some());

        if let Some(reason) = autoscale.violation() {
            Err(reason)
        } else if !matches!(self.mode, ServiceMode::Replicated { .. }) {
            Err("autoscaling needs a replicated service, not a job or a global service")
        } else if !has_route && self.preview().is_none() && (autoscale.min == 0 || autoscale.concurrency.is_some()) {
            Err("autoscaling by concurrency or with min 0 counts the requests of HTTP routes: add a route")
        } else if autoscale.min == 0 && !self.ports.is_empty() {
            Err("a connection to a published port cannot start a replica: remove the ports, or set min to 1")
        } else if autoscale.max > 1 && has_own_port {
            Err("autoscaled containers cannot share a published port: use a route, or deploy a stack")
        } else if autoscale.max > 1 && self.singleton {
            Err("a singleton has one replica at most: set the max of autoscaling to 1")
        } else if self.memory_target() == Some(0) {
            Err("a memory target in percent needs a memory reservation or limit: set one, or give a size")
        } else {
            Ok(())
        }
    }
}

impl Service {
    /// Returns whether a request starts a replica when the service has none.
    pub fn wakes_on_request(&self) -> bool {
        self.spec.autoscale.is_some_and(|it| it.min == 0) && !self.scaling.is_stopped && !self.removing
    }

    /// Returns whether the service has no replicas until the next request.
    pub fn is_idle(&self) -> bool {
        self.wakes_on_request() && self.spec.mode.slots() == Some(0)
    }

    /// Returns whether this is a project's service that has scaled to zero. Its last containers stay, so that its
    /// volumes and images are in use and its logs are readable.
    pub fn keeps_idle_containers(&self) -> bool {
        self.spec.autoscale.is_some() && self.spec.mode.slots() == Some(0) && !self.spec.is_swarm() && !self.removing
    }

    /// Returns whether the service has containers, which may be stopped.
    pub fn has_containers(&self) -> bool {
        self.wants_containers() || self.keeps_idle_containers()
    }

    /// Returns whether the service should have containers, or gets one with the next request.
    pub fn may_have_containers(&self) -> bool {
        self.wants_containers() || self.wakes_on_request()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(settings: &str) -> ServiceSpec {
        ServiceSpec { autoscale: Some(settings.parse().unwrap()), ..ServiceSpec::default() }
    }

    #[test]
    fn settings_parse_from_their_own_text() {
        for text in ["min=0,max=3,cpu=0.5,memory=80%,idle=5s", "min=1,max=2,cpu=70%,memory=256M,concurrency=4,idle=1s"]
        {
            assert_eq!(text.parse::<Autoscale>().unwrap().to_string(), text);
        }
        for text in ["", "max", "max=-1", "cpu=NaN", "cpu=-1", "memory=%", "idle=5", "rate=1"] {
            assert!(text.parse::<Autoscale>().is_err(), "{text}");
        }
    }

    #[test]
    fn percentage_is_of_the_reservation_or_the_limit_or_one_cpu() {
        let mut spec = spec("max=2,cpu=50%");
        assert_eq!(spec.cpu_target(), Some(ONE_CPU / 2));

        spec.container.resources.limits.nano_cpus = Some(4 * ONE_CPU);
        assert_eq!(spec.cpu_target(), Some(2 * ONE_CPU));

        spec.container.resources.reservations.nano_cpus = 2 * ONE_CPU;
        assert_eq!(spec.cpu_target(), Some(ONE_CPU));
    }

    #[test]
    fn settings_that_cannot_work_are_refused() {
        for (settings, reason) in [
            ("cpu=1", "needs a max"),
            ("min=3,max=2,cpu=1", "needs a max"),
            ("max=2", "needs a target"),
            ("max=2,cpu=0%", "greater than 0"),
            ("max=2,cpu=1,idle=0s", "from 1s"),
            ("min=0,max=1", "add a route"),
            ("max=2,concurrency=5", "add a route"),
            ("max=2,memory=80%", "reservation or limit"),
        ] {
            assert!(spec(settings).validate_autoscale().unwrap_err().contains(reason), "{settings}");
        }
    }

    #[test]
    fn removing_the_label_of_an_idle_service_leaves_a_replica() {
        let mut before = ServiceSpec { mode: ServiceMode::Replicated { replicas: 0 }, ..ServiceSpec::default() };
        before.labels.insert(AUTOSCALE_LABEL.into(), "min=0,max=2".into());
        before.apply_labels().unwrap();

        let mut after = before.clone();
        after.update_from_labels(Some(&before)).unwrap();
        assert_eq!(after, before);

        after.labels.clear();
        after.update_from_labels(Some(&before)).unwrap();
        assert_eq!(after.max_slots(), Some(1));
    }
}

//! The settings of canary releases (`deploy.update_config.x-orca-canary`), and their validation.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{CanarySteps, PreviewValue};
use crate::{AttachmentSpec, Mount, MountSource, PublishMode, ServiceMode, ServiceSpec, string_enum};

/// The largest explicit number of canary tasks.
const MAX_REPLICAS: u32 = 1000;
/// One percent, in millionths.
const PERCENT: u32 = 10_000;

/// The settings of a service's canary releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CanaryConfig {
    /// The number of canary tasks. See [`ServiceSpec::canary_replicas`] for the default.
    pub replicas: Option<u32>,
    /// The percentage of routed requests that the canary receives. With steps, it is that of the last step.
    pub weight: u8,
    /// The percentages that the canary receives in turn. Each step is judged on its own requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub steps: Option<CanarySteps>,
    /// If set, a request with this value in its `Orca-Preview` header goes to the canary, and is not counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<PreviewValue>,
    /// How long the traffic is compared. See [`Self::observation`] for the default.
    pub duration: Option<Duration>,
    /// By how much the canary's fraction of failed requests may exceed the stable version's, in millionths.
    pub max_error_rate: u32,
    /// By how much the canary may be slower, in millionths of the stable version's latency.
    pub max_latency_increase: u32,
    /// The number of requests that each version must answer before the canary can pass.
    pub min_requests: u32,
    /// How long a starting canary task may make no progress.
    pub start_timeout: Duration,
    pub promote: Promotion,
}

impl Default for CanaryConfig {
    fn default() -> Self {
        Self {
            replicas: None,
            weight: 10,
            steps: None,
            preview: None,
            duration: None,
            max_error_rate: PERCENT,
            max_latency_increase: 25 * PERCENT,
            min_requests: 50,
            start_timeout: Duration::from_secs(300),
            promote: Promotion::Auto,
        }
    }
}

/// Who promotes a canary that has not failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Promotion {
    /// The leader, once the canary has passed.
    Auto,
    /// A user, with `orca service promote`.
    Manual,
}

string_enum!(Promotion, "auto or manual", Auto = "auto", Manual = "manual");

impl CanaryConfig {
    /// The names of the settings in a Compose file.
    pub const KEYS: [&str; 10] = [
        "replicas",
        "weight",
        "steps",
        "preview",
        "duration",
        "max_error_rate",
        "max_latency_increase",
        "min_requests",
        "start_timeout",
        "promote",
    ];

    /// Changes the setting `key`, which is one of [`Self::KEYS`].
    ///
    /// # Errors
    /// Returns a description of the expected key or value.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let duration = || crate::duration::parse(value).ok().filter(|it| !it.is_zero());
        let duration = || duration().ok_or("expected a positive duration, such as 5m");
        match key {
            "replicas" => self.replicas = Some(number(value, 1, MAX_REPLICAS)?),
            "weight" => {
                self.weight = number(value.strip_suffix('%').unwrap_or(value), 0, 100)? as u8;
                self.steps = None;
            }
            "steps" => {
                self.steps = Some(value.parse::<CanarySteps>()?);
                self.weight = self.weights().last().copied().unwrap_or(self.weight);
            }
            "preview" if ["none", "false"].contains(&value) => self.preview = None,
            "preview" => self.preview = Some(value.parse::<PreviewValue>()?),
            "duration" => self.duration = Some(duration()?),
            "max_error_rate" => self.max_error_rate = millionths(value, 100.0)?,
            "max_latency_increase" => self.max_latency_increase = millionths(value, 100_000.0)?,
            "min_requests" => self.min_requests = number(value, 1, u32::MAX)?,
            "start_timeout" => self.start_timeout = duration()?,
            "promote" => self.promote = value.parse().map_err(|_| "expected auto or manual")?,
            _ => return Err(format!("unknown setting: expected one of {}", Self::KEYS.join(", "))),
        }
        Ok(())
    }

    /// Changes the settings that comma-separated `KEY=VALUE` pairs name.
    ///
    /// # Errors
    /// Returns a description of the expected key or value.
    pub fn edited(mut self, settings: &str) -> Result<Self, String> {
        for setting in settings.split(',') {
            let (key, value) =
                setting.split_once('=').ok_or("expected KEY=VALUE pairs, such as steps=5/25,duration=5m")?;
            self.set(&key.trim().replace('-', "_"), value.trim()).map_err(|reason| format!("{key}: {reason}"))?;
        }
        Ok(self)
    }

    /// Returns the percentage of each step. A canary without `steps` has one.
    pub fn weights(&self) -> &[u8] {
        self.steps.as_ref().map_or(std::slice::from_ref(&self.weight), CanarySteps::weights)
    }

    /// Returns the percentage of a step, counted from 0.
    pub fn weight_at(&self, step: u8) -> u8 {
        self.weights().get(usize::from(step)).copied().unwrap_or(self.weight)
    }

    /// Returns whether no step follows `step`.
    pub fn is_last_step(&self, step: u8) -> bool {
        usize::from(step) + 1 >= self.weights().len()
    }

    /// Returns how long the traffic of each step is compared: by default five minutes, or `None` if promotion is manual
    /// and there are no steps.
    pub fn observation(&self) -> Option<Duration> {
        let is_judged = self.promote == Promotion::Auto || self.steps.is_some();
        self.duration.or(is_judged.then_some(Duration::from_secs(300)))
    }

    /// Returns whether the new version gets no traffic before its promotion, and all traffic afterwards.
    pub fn is_blue_green(&self) -> bool {
        self.weight == 0
    }
}

fn number(text: &str, min: u32, max: u32) -> Result<u32, String> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| format!("expected a whole number from {min} to {max}"))
}

/// Parses `2.5%` or `0.025`. A plain `1` is rejected, because it could mean 1% or 100%.
fn millionths(text: &str, max_percent: f64) -> Result<u32, String> {
    let percent = match text.strip_suffix('%') {
        Some(percent) => percent.parse::<f64>().ok(),
        None => text.parse::<f64>().ok().filter(|fraction| *fraction < 1.0).map(|fraction| fraction * 100.0),
    };
    match percent.filter(|percent| (0.0..=max_percent).contains(percent)) {
        Some(percent) => Ok((percent * f64::from(PERCENT)).round() as u32),
        None => Err(format!("expected a percentage up to {max_percent}%, such as 5%, or a fraction such as 0.05")),
    }
}

impl ServiceSpec {
    /// Returns the settings of the service's canary releases.
    pub fn canary(&self) -> Option<CanaryConfig> {
        self.update_config()?.canary
    }

    /// Returns the largest number of canary tasks. The default is one, the last step's share of the replicas, or a full
    /// set of replicas for a blue-green release.
    pub fn canary_replicas(&self) -> u32 {
        self.canary_replicas_at(u8::MAX)
    }

    /// Returns the number of canary tasks in a step, counted from 0.
    pub fn canary_replicas_at(&self, step: u8) -> u32 {
        let (Some(config), Some(replicas @ 1..)) = (self.canary(), self.mode.slots()) else { return 0 };
        match config.replicas {
            Some(fixed) => fixed,
            None if config.is_blue_green() => replicas,
            None if config.steps.is_some() => replicas.saturating_mul(config.weight_at(step).into()).div_ceil(100),
            None => 1,
        }
    }

    /// Checks that the service can have the canary releases that it asks for.
    ///
    /// # Errors
    /// Returns the reason why it cannot.
    pub fn validate_canary(&self) -> Result<(), &'static str> {
        if self.rollback.is_some_and(|config| config.canary.is_some()) {
            return Err("a rollback cannot have a canary");
        }

        let Some(config) = self.canary() else { return Ok(()) };
        if let Some(reason) = self.canary_blocker() {
            Err(reason)
        } else if config.weight > 100 || config.min_requests == 0 {
            Err("a canary needs a weight of at most 100, and min_requests of at least 1")
        } else if config.weights().last() != Some(&config.weight) {
            Err("the weight of a canary with steps must be that of its last step")
        } else if config.replicas.is_some_and(|replicas| !(1..=MAX_REPLICAS).contains(&replicas)) {
            Err("a canary can have from 1 to 1000 replicas")
        } else if config.promote == Promotion::Auto && !(1..100).contains(&config.weight) {
            Err("automatic promotion compares the requests of both versions: set a weight from 1 to 99, or set \
                 promote to manual")
        } else if config.weight > 0 && self.routes.iter().all(|route| route.redirect.is_some()) {
            Err("a canary receives requests only through HTTP routes: add a route, or set weight to 0 and promote to \
                 manual")
        } else if config.preview.is_some() && self.routes.iter().all(|route| route.redirect.is_some()) {
            Err("a preview works only through HTTP routes: add a route, or remove preview")
        } else {
            Ok(())
        }
    }

    /// Returns the reason why the service cannot run additional tasks of another version, if there is one.
    pub fn canary_blocker(&self) -> Option<&'static str> {
        let has_static_ip = |on: &AttachmentSpec| on.ipv4_address.is_some() || on.ipv6_address.is_some();
        if !matches!(self.mode, ServiceMode::Replicated { .. }) {
            Some("a canary needs a replicated service")
        } else if self.singleton {
            Some("a canary cannot run alongside a singleton")
        } else if self.network.attachments().iter().any(has_static_ip) {
            Some("a canary cannot share a static IP address with the stable task")
        } else if self.container_name.is_some() {
            Some("a canary cannot share a container_name with the stable task")
        } else if self.network == crate::NetworkMode::Host || self.container_ports().is_some() {
            Some("a canary cannot share the host's network or ports with the stable tasks")
        } else if self.ports.iter().any(|port| port.mode == PublishMode::Host) {
            Some("a canary cannot share a host-mode port with the stable tasks")
        } else if self.mounts().any(belongs_to_slot) {
            Some("a canary cannot use the data of another replica, in a node-local volume or a per-slot mount")
        } else {
            None
        }
    }
}

fn belongs_to_slot(mount: &Mount) -> bool {
    match &mount.source {
        MountSource::Volume { name: Some(name), spec, .. } => {
            spec.is_plain() || mount.exclusive_volume().is_some() || crate::depends_on_slot(name)
        }
        MountSource::Bind { path, .. } => crate::depends_on_slot(path) || mount.exclusive_path().is_some(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_percentages_or_unambiguous_fractions() {
        for text in ["2.5%", "0.025"] {
            assert_eq!(millionths(text, 100.0), Ok(25_000));
        }
        for text in ["1", "5", "101%", "-1%", "NaN", "NaN%", "inf%", "%", ""] {
            assert!(millionths(text, 100.0).is_err(), "{text}");
        }
    }
}

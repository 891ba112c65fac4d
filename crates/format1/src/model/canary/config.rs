//! The settings of canary releases (`deploy.update_config.x-orca-canary`), and their validation.

use std::time::Duration;

use super::{CanarySteps, PreviewValue};
use crate::model::cluster::string_enum;
use crate::model::{AttachmentSpec, Mount, MountSource, PublishMode, ServiceMode, ServiceSpec};

/// The largest explicit number of canary tasks.
const MAX_REPLICAS: u32 = 1000;

/// The settings of a service's canary releases.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CanaryConfig {
    /// The number of canary tasks. See [`ServiceSpec::canary_replicas`] for the default.
    pub replicas: Option<u32>,
    /// The percentage of routed requests that the canary receives. With steps, it is that of the last step.
    pub weight: u8,
    /// The percentages that the canary receives in turn. Each step is judged on its own requests.
    pub steps: Option<CanarySteps>,
    /// If set, a request with this value in its `Orca-Preview` header goes to the canary, and is not counted.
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

/// Who promotes a canary that has not failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Promotion {
    /// The leader, once the canary has passed.
    Auto,
    /// A user, with `orca service promote`.
    Manual,
}

string_enum!(Promotion, "auto or manual", Auto = "auto", Manual = "manual");

impl CanaryConfig {
    /// Returns the percentage of each step. A canary without `steps` has one.
    pub fn weights(&self) -> &[u8] {
        self.steps.as_ref().map_or(std::slice::from_ref(&self.weight), CanarySteps::weights)
    }

    /// Returns the percentage of a step, counted from 0.
    pub fn weight_at(&self, step: u8) -> u8 {
        self.weights().get(usize::from(step)).copied().unwrap_or(self.weight)
    }

    /// Returns whether the new version gets no traffic before its promotion, and all traffic afterwards.
    pub fn is_blue_green(&self) -> bool {
        self.weight == 0
    }
}

impl ServiceSpec {
    /// Returns the settings of the service's canary releases.
    pub fn canary(&self) -> Option<CanaryConfig> {
        self.update_config()?.canary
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
        } else if self.network == crate::model::NetworkMode::Host || self.container_ports().is_some() {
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
            spec.is_plain() || mount.exclusive_volume().is_some() || crate::model::depends_on_slot(name)
        }
        MountSource::Bind { path, .. } => crate::model::depends_on_slot(path),
        _ => false,
    }
}

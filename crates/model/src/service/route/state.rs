//! What the proxies need to know about a service's routes beyond their specs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::RouteError;
use super::validate::check_ranges;
use crate::{IpSubnet, ServiceId};

/// The facts about a service's routes that the managers supply.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteState {
    pub maintenance: Option<Maintenance>,
    /// The services that the routes may ask, keyed by [`ForwardAuth::service`](super::ForwardAuth::service). A route
    /// whose service is missing denies every request.
    pub auth_services: BTreeMap<String, ServiceId>,
    /// The spec versions whose tasks get no requests. A node that restarts without managers finds its own backends.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub withheld_versions: BTreeSet<u64>,
    /// The `HOST[/PATH]` of the routes whose requests another service has. Their targets stay reachable, for
    /// `forward_auth` and for requests that are in flight.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub yielded: BTreeSet<String>,
    /// Whether no revision has succeeded yet. An open route then takes no requests from another service until the
    /// service has a ready task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
    /// The hosts that a deployer has claimed without a grant for all their paths. Their routes have no effect on the
    /// hosts of a node's projects, which the managers may not have known.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ungranted_hosts: BTreeSet<String>,
    /// Whether the service is autoscaled, so that the proxies measure its load.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub counts_requests: bool,
    /// Whether the service scales to zero, so that requests wait for a task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub holds_requests: bool,
    /// The slots of an autoscaled service.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub slots: BTreeSet<u32>,
    /// Set for a new service, and during an update or a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_checks: Option<TlsChecks>,
    /// The revision whose tasks must listen on a published port, because it has yet to succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_test: Option<u64>,
}

/// The TLS handshakes that each task of a new target or a new service must complete before it serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsChecks {
    /// The target's spec version.
    pub spec_version: u64,
    pub targets: BTreeSet<TlsTarget>,
    /// The PEM certificates that the proxies will trust once the target has succeeded, keyed by [`TlsTarget::ca`].
    pub cas: BTreeMap<String, String>,
}

/// How the proxies connect to a container port with TLS.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TlsTarget {
    pub port: u16,
    /// The route's `backend_name`.
    pub name: Option<String>,
    /// The route's `backend_ca`. Without one, any certificate is accepted.
    pub ca: Option<String>,
}

impl RouteState {
    /// Returns whether autoscaling has removed the replica in `slot`.
    pub fn is_scaled_away(&self, slot: u32) -> bool {
        self.counts_requests && slot <= crate::CANARY_SLOT_BASE && !self.slots.contains(&slot)
    }

    /// Returns whether the specs alone describe the routes.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// An operator's order to answer a service's requests with the maintenance page.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// The source ranges that still reach the tasks.
    pub allow: Vec<IpSubnet>,
    /// Whether a deployer gave the order. Otherwise, only an admin may change it.
    pub by_deployer: bool,
}

impl Maintenance {
    /// Parses one value of `--allow`.
    ///
    /// # Errors
    /// Fails if `text` is neither an IP address nor a subnet.
    pub fn parse_range(text: &str) -> Result<IpSubnet, RouteError> {
        super::parse::parse_range(text).ok_or_else(|| RouteError::new("allow", "expected an IP address or a subnet"))
    }

    /// Checks the limits of the order.
    ///
    /// # Errors
    /// Fails if there are too many ranges.
    pub fn validate(&self) -> Result<(), RouteError> {
        check_ranges(&self.allow)
    }
}

//! Routes and published ports that a release moves from one service of a stack to another.

use crate::model::{PortSpec, RouteSpec, Service};

/// Routes and ingress ports.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Traffic {
    pub routes: Vec<RouteSpec>,
    pub ports: Vec<PortSpec>,
}

impl Traffic {
    /// Returns whether there are neither routes nor ports.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty() && self.ports.is_empty()
    }
}

/// What decides the protection of an outgoing route.
#[derive(Clone, PartialEq, Eq)]
pub struct HeldRoute {
    /// The revision that declared the route's rules.
    pub spec_version: u64,
    /// The route that will get the requests. It stays if its service is rolled back.
    pub destination: Option<RouteSpec>,
}

impl Service {
    /// Returns whether the service will take over traffic once it works.
    pub fn awaits_traffic(&self) -> bool {
        !self.incoming.is_empty() && !self.retiring && !self.removing
    }
}

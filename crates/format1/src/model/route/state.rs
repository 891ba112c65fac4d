//! What the proxies need to know about a service's routes beyond their specs.

use super::RouteError;
use super::validate::check_ranges;
use crate::model::IpSubnet;

/// How the proxies connect to a container port with TLS.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TlsTarget {
    pub port: u16,
    /// The route's `backend_name`.
    pub name: Option<String>,
    /// The route's `backend_ca`. Without one, any certificate is accepted.
    pub ca: Option<String>,
}

/// An operator's order to answer a service's requests with the maintenance page.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Maintenance {
    /// The source ranges that still reach the tasks.
    pub allow: Vec<IpSubnet>,
    /// Whether a deployer gave the order. Otherwise, only an admin may change it.
    pub by_deployer: bool,
}

impl Maintenance {
    /// Checks the limits of the order.
    ///
    /// # Errors
    /// Fails if there are too many ranges.
    pub fn validate(&self) -> Result<(), RouteError> {
        check_ranges(&self.allow)
    }
}

//! Looks up the routes and ports of one revision in a service's endpoint. Pure.

use std::collections::BTreeSet;

use model::{PortSpec, RevisionTraffic, RouteSpec, ServiceEndpoint};

/// Returns `None` if all revisions have the same traffic. One that is not listed has that of the stable revision.
fn traffic(service: &ServiceEndpoint, spec_version: u64) -> Option<&RevisionTraffic> {
    service.revisions.iter().find(|it| it.spec_version == spec_version).or(service.revisions.first())
}

/// Returns the ports that a revision publishes. A dynamic one may lack its number.
pub fn ports(service: &ServiceEndpoint, spec_version: u64) -> &[PortSpec] {
    traffic(service, spec_version).map_or(&service.ports, |own| &own.ports)
}

/// Returns the routes that a revision declares.
pub fn routes(service: &ServiceEndpoint, spec_version: u64) -> &[RouteSpec] {
    traffic(service, spec_version).map_or(&service.routes, |own| &own.routes)
}

/// Returns the container ports to which the published `port` leads in any revision.
pub fn all_targets(service: &ServiceEndpoint, port: &PortSpec) -> BTreeSet<u16> {
    let key = |it: &PortSpec| (it.protocol, it.published, it.host_ip);
    let declared = service.revisions.iter().flat_map(|it| &it.ports).filter(|own| key(own) == key(port));
    declared.chain([port]).map(|own| own.target).collect()
}

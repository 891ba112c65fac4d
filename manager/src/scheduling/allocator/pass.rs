//! What one pass of the allocator has given out, which is not in the state yet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{IpSubnet, Service};

use crate::scheduling::address_space::{FreeSpace, Layout};
use crate::state::{ServiceProperty, State};

/// The free addresses during one pass.
pub struct Pass<'a> {
    /// The static addresses that users have chosen for containers. They take precedence over allocated ones.
    pub fixed: BTreeSet<IpAddr>,
    /// The subnets in which the pass has looked for something free.
    spaces: BTreeMap<IpSubnet, FreeSpace<'a>>,
}

impl<'a> Pass<'a> {
    pub fn new(state: &'a State) -> Self {
        let of_services = state.services_with(ServiceProperty::StaticAddress).flat_map(Service::attachments);
        let of_services = of_services.flat_map(|on| on.ipv4_address.into_iter().chain(on.ipv6_address));
        let fixed = of_services.chain(state.claims().map(|claim| claim.address)).collect();
        Self { fixed, spaces: BTreeMap::new() }
    }

    /// Returns what is free in a subnet, together with [`fixed`](Self::fixed).
    pub fn space(&mut self, layout: Layout<'a>) -> (&mut FreeSpace<'a>, &BTreeSet<IpAddr>) {
        (self.spaces.entry(layout.subnet()).or_insert_with(|| FreeSpace::new(layout)), &self.fixed)
    }
}

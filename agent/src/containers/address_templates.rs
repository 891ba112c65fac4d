//! Finds the values of `{{.Task.IP}}` and `{{.Node.IP}}`.

use std::net::{IpAddr, Ipv4Addr};

use model::NetworkMode;

use super::ContainerManagerInner;
use crate::record::ContainerRecord;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

impl ContainerManagerInner {
    /// Returns the record for one run of a swarm task, with the current addresses in its environment.
    pub(super) fn with_addresses(&self, mut record: ContainerRecord) -> ContainerRecord {
        if !record.is_balanced() || !record.spec.has_address_templates() {
            return record;
        }

        let networks = self.executor.networks();
        let node = networks.advertise_addr().or_else(|| networks.host_gateways().first().copied()).unwrap_or(LOOPBACK);
        let task =
            if record.network == NetworkMode::Host { node } else { self.first_address(&record).unwrap_or(LOOPBACK) };

        record.spec.expand_addresses(task, node);
        record
    }

    /// Returns the address of a container's network namespace on its first network. Prefers IPv4.
    fn first_address(&self, record: &ContainerRecord) -> Option<IpAddr> {
        let state = self.state.lock();
        let owners = state.network_owners(record).ok()?;
        let owner = owners.first().map_or(record, |entry| &entry.record);
        owner.attachments.first()?.addresses.iter().copied().min_by_key(IpAddr::is_ipv6)
    }
}

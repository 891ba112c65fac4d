//! Removes invalid items from a plan, so that one conflicting address or port does not break networking for everything
//! else. Pure.

use std::net::IpAddr;

use model::{ContainerId, NetworkId, Protocol};

use super::validate::usable;
use super::{AttachmentPlan, Family, NodePlan, PortPlan};
use crate::Error;

/// Identifies one item of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Item {
    /// A network, including its attachments and VIPs.
    Network(NetworkId),
    /// The attachment of a container to a network.
    Attachment(ContainerId, NetworkId),
    Vip(IpAddr),
    /// A published port and its host address. `None` means all addresses.
    Port(Protocol, u16, Option<IpAddr>),
}

/// A plan item that cannot be applied, with the reason.
#[derive(Debug)]
pub struct Fault {
    pub item: Item,
    pub error: Error,
}

impl Item {
    pub(super) fn of(on: &AttachmentPlan) -> Self {
        Self::Attachment(on.container, on.network)
    }

    pub(super) fn of_port(port: &PortPlan) -> Self {
        Self::Port(port.protocol, port.published, port.host_ip)
    }

    pub(super) fn fails(self, error: Error) -> Box<Fault> {
        Box::new(Fault { item: self, error })
    }
}

/// Removes the last matching element and returns whether there was one.
fn remove_last<T>(all: &mut Vec<T>, is_meant: impl Fn(&T) -> bool) -> bool {
    let last = all.iter().rposition(is_meant);
    last.map(|at| all.remove(at)).is_some()
}

impl NodePlan {
    /// Removes and returns the items that cannot be applied. The remaining plan passes [`Self::validate`].
    pub fn sift(&mut self) -> Vec<Fault> {
        let mut faults = Vec::new();
        if self.check().is_ok() {
            return faults;
        }
        self.lead_to_networks();
        while let Err(fault) = self.check() {
            let is_gone = self.leave_out(fault.item);
            faults.push(*fault);
            if !is_gone {
                break;
            }
        }
        faults
    }

    fn leave_out(&mut self, item: Item) -> bool {
        match item {
            Item::Network(id) => {
                let is_gone = remove_last(&mut self.networks, |network| network.id == id);
                self.attachments.retain(|on| on.network != id);
                self.vips.retain(|vip| vip.network != id);
                self.lead_to_networks();
                is_gone
            }
            Item::Attachment(..) => remove_last(&mut self.attachments, |on| Item::of(on) == item),
            Item::Vip(address) => remove_last(&mut self.vips, |vip| vip.address == address),
            Item::Port(..) => remove_last(&mut self.ports, |port| Item::of_port(port) == item),
        }
    }

    /// Removes backends that are outside the plan's networks.
    ///
    /// A task may still have an address from its network's previous subnet, which must not invalidate the whole
    /// service.
    fn lead_to_networks(&mut self) {
        let Self { networks, vips, ports, mesh, .. } = self;
        for vip in vips {
            let (id, family) = (vip.network, Family::of(vip.address));
            let network = networks.iter().find(|network| network.id == id);
            let fits = |backend: &IpAddr| network.is_none_or(|network| usable(*backend, network, "a backend").is_ok());
            vip.backends.retain(|backend| Family::of(*backend) == family && fits(backend));
        }
        let sides = || networks.iter().flat_map(|network| &network.subnets);
        let is_inside = |address: IpAddr| sides().any(|side| side.subnet.contains(address));
        let is_away = |address: IpAddr| mesh.as_ref().is_some_and(|mesh| mesh.crossing.away.contains_key(&address));
        for port in ports {
            port.backends.retain(|backend| is_inside(backend.ip()) || is_away(backend.ip()));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::plan::VipPlan;
    use crate::plan::sample::{self, attachment, network};

    fn address(n: u8, c: u8) -> IpAddr {
        [10, n, 0, c].into()
    }

    #[test]
    fn what_is_at_fault_is_left_out_alone() {
        let sound = sample::plan();
        let mut plan = sound.clone();
        plan.attachments.push(AttachmentPlan { addresses: vec![address(3, 9)], ..attachment(9, 1, "eth0") });
        plan.attachments.push(attachment(7, 1, "eth0"));
        plan.vips.push(VipPlan { address: address(1, 5), ..sound.vips[0].clone() });
        plan.ports.push(PortPlan { host_ip: Some(Family::V4.unspecified()), ..sound.ports[0].clone() });
        plan.vips[0].backends.push(address(3, 9));
        plan.ports[0].backends.push((address(3, 9), 80).into());
        let faults: Vec<Item> = plan.sift().iter().map(|fault| fault.item).collect();
        let on = |c, n| Item::of(&attachment(c, n, "eth0"));
        let port = Item::Port(Protocol::Tcp, 8080, Some(Family::V4.unspecified()));
        assert_eq!(faults, [on(9, 1), Item::Vip(address(1, 5)), on(7, 1), port]);
        assert_eq!(plan, sound, "backends outside the plan's networks must be removed too");
    }

    proptest! {
        #[test]
        fn what_is_left_can_be_carried_out(more in proptest::collection::vec((0u8..5, 1u8..4, 0u8..9), 0..8)) {
            let mut plan = sample::plan();
            for (kind, n, c) in more {
                let id = NetworkId::from_random(n.into());
                let port = plan.ports[0].clone();
                match kind {
                    0 => plan.attachments.push(attachment(c, n, "eth0")),
                    1 => plan.vips.push(VipPlan { network: id, address: address(n, c), ..plan.vips[0].clone() }),
                    2 => plan.ports.push(PortPlan { published: c.into(), backends: vec![(address(n, c), 80).into()], ..port }),
                    3 => plan.networks.push(network(n, false)),
                    _ => plan.networks.retain(|network| network.id != id),
                }
            }
            let before = plan.clone();
            let faults = plan.sift();
            prop_assert!(plan.validate().is_ok(), "{faults:?}");
            prop_assert_eq!(before.validate().is_ok(), faults.is_empty() && plan == before);
        }
    }
}

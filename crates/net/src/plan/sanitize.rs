//! Removes invalid items from a plan, so that one conflicting address or port does not break networking for everything
//! else. Pure.

use std::net::IpAddr;

use super::validate::{PlanItem, Rejection, check_usable};
use super::{AttachmentPlan, Family, NodePlan, PortPlan};
use crate::Error;

impl PlanItem {
    pub(super) fn from_attachment(attachment: &AttachmentPlan) -> Self {
        Self::Attachment(attachment.container, attachment.network)
    }

    pub(super) fn from_port(port: &PortPlan) -> Self {
        Self::Port(port.protocol, port.published, port.host_ip)
    }

    pub(super) fn reject(self, error: Error) -> Box<Rejection> {
        Box::new(Rejection { item: self, error })
    }
}

/// Removes the last matching element and returns whether there was one.
fn remove_last<T>(all: &mut Vec<T>, predicate: impl Fn(&T) -> bool) -> bool {
    let last = all.iter().rposition(predicate);
    last.map(|at| all.remove(at)).is_some()
}

impl NodePlan {
    /// Removes and returns the items that cannot be applied. The remaining plan passes [`Self::validate`].
    pub fn sanitize(&mut self) -> Vec<Rejection> {
        let mut rejections = Vec::new();
        if self.check().is_ok() {
            return rejections;
        }

        self.remove_stray_backends();
        while let Err(rejection) = self.check() {
            let removed = self.remove_item(rejection.item);
            rejections.push(*rejection);
            if !removed {
                break;
            }
        }
        rejections
    }

    fn remove_item(&mut self, item: PlanItem) -> bool {
        match item {
            PlanItem::Network(id) => {
                let removed = remove_last(&mut self.networks, |network| network.id == id);
                self.attachments.retain(|attachment| attachment.network != id);
                self.vips.retain(|vip| vip.network != id);
                self.remove_stray_backends();
                removed
            }
            PlanItem::Attachment(..) => {
                remove_last(&mut self.attachments, |attachment| PlanItem::from_attachment(attachment) == item)
            }
            PlanItem::Vip(address) => remove_last(&mut self.vips, |vip| vip.address == address),
            PlanItem::Port(..) => remove_last(&mut self.ports, |port| PlanItem::from_port(port) == item),
        }
    }

    /// Removes backends that are outside the plan's networks.
    ///
    /// A task may still have an address from its network's previous subnet. Dropping only that backend keeps the rest
    /// of the service working.
    fn remove_stray_backends(&mut self) {
        let Self { networks, vips, ports, mesh, .. } = self;
        for vip in vips {
            let id = vip.network;
            let family = Family::of(vip.address);
            let network = networks.iter().find(|network| network.id == id);
            let is_usable =
                |backend: &IpAddr| network.is_none_or(|network| check_usable(*backend, network, "a backend").is_ok());
            vip.backends.retain(|backend| Family::of(*backend) == family && is_usable(backend));
            for port in &mut vip.ports {
                port.backends.retain(|backend| Family::of(backend.ip()) == family && is_usable(&backend.ip()));
            }
        }

        let subnets = || networks.iter().flat_map(|network| &network.subnets);
        let is_inside = |address: IpAddr| subnets().any(|entry| entry.subnet.contains(address));
        let is_remote =
            |address: IpAddr| mesh.as_ref().is_some_and(|mesh| mesh.ingress.remote_backends.contains_key(&address));
        for port in ports {
            port.backends.retain(|backend| is_inside(backend.ip()) || is_remote(backend.ip()));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use model::{NetworkId, Protocol};

    use super::*;
    use crate::plan::VipPlan;
    use crate::plan::fixtures::{self, attachment, network};

    fn address(n: u8, c: u8) -> IpAddr {
        [10, n, 0, c].into()
    }

    #[test]
    fn sanitize_removes_only_invalid_items() {
        let valid = fixtures::plan();
        let mut plan = valid.clone();
        plan.attachments.push(AttachmentPlan { addresses: vec![address(3, 9)], ..attachment(9, 1, "eth0") });
        plan.attachments.push(attachment(7, 1, "eth0"));
        plan.vips.push(VipPlan { address: address(1, 5), ..valid.vips[0].clone() });
        plan.ports.push(PortPlan { host_ip: Some(Family::V4.unspecified()), ..valid.ports[0].clone() });
        plan.vips[0].backends.push(address(3, 9));
        plan.ports[0].backends.push((address(3, 9), 80).into());

        let rejections: Vec<PlanItem> = plan.sanitize().iter().map(|rejection| rejection.item).collect();
        let on = |c, n| PlanItem::from_attachment(&attachment(c, n, "eth0"));
        let port = PlanItem::Port(Protocol::Tcp, 8080, Some(Family::V4.unspecified()));
        assert_eq!(rejections, [on(9, 1), PlanItem::Vip(address(1, 5)), on(7, 1), port]);
        assert_eq!(plan, valid, "backends outside the plan's networks must be removed too");
    }

    proptest! {
        #[test]
        fn sanitized_plan_is_valid(more in proptest::collection::vec((0u8..5, 1u8..4, 0u8..9), 0..8)) {
            let mut plan = fixtures::plan();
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
            let rejections = plan.sanitize();
            prop_assert!(plan.validate().is_ok(), "{rejections:?}");
            prop_assert_eq!(before.validate().is_ok(), rejections.is_empty() && plan == before);
        }
    }
}

//! Keeps the node in step with the host: IP forwarding, the host's firewall, and the re-injection that it needs.

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use super::{ItemError, Network, Report, uses_ipv6};
use crate::plan::{Family, NodePlan};
use crate::{Error, netlink, nft};

/// Returns the families that a plan needs the host to forward, and that it does not forward.
pub(super) fn missing_forwarding(plan: &NodePlan) -> Vec<Family> {
    let needed = Family::ALL.into_iter().filter(|family| *family == Family::V4 || uses_ipv6(plan));
    needed.filter(|family| netlink::disabled_forwarding_sysctl(*family).is_some()).collect()
}

impl Network {
    /// Turns forwarding on. The host's firewall is first made to deny other programs' traffic, so that the host does
    /// not become a router between its networks.
    pub(super) fn ensure_forwarding(&self, plan: &NodePlan, report: &mut Report) -> Result<(), Error> {
        let mut missing = missing_forwarding(plan);
        // If IPv6 was disabled while networks use it, still apply the rest of the plan.
        if uses_ipv6(plan) && !netlink::has_ipv6() {
            report.failures.push(ItemError { item: "IPv6 forwarding".into(), error: Error::NoIpv6 });
            missing.retain(|family| *family == Family::V4);
        }

        // A private namespace has no other traffic.
        if !missing.is_empty() && !self.netns.is_private() {
            missing.iter().try_for_each(|family| netlink::claim_forwarding(*family))?;
            report.forward_policy = Some(self.adjust_host_firewall(plan)?);
        }
        missing.into_iter().try_for_each(netlink::enable_forwarding)
    }

    /// Returns whether a plan publishes a port that the loaded rules do not.
    pub(super) fn adds_port(&self, plan: &NodePlan) -> bool {
        let loaded = self.loaded.lock();
        plan.ports
            .iter()
            .any(|port| loaded.as_ref().is_none_or(|it| !it.guards.publishes(port.protocol, port.published)))
    }

    /// Returns whether another process has committed an nftables transaction since the last drift check.
    pub(super) fn has_foreign_transaction(&self) -> bool {
        self.loaded.lock().as_ref().is_none_or(|loaded| loaded.generation != nft::generation().ok())
    }

    /// Reads the host's firewall, and adds the node's rules to it. A failure is added to `report` but is not fatal, so
    /// that containers still get a network.
    pub(super) fn check_host_firewall(&self, plan: &NodePlan, report: &mut Report) {
        match self.adjust_host_firewall(plan) {
            Ok(policy) => report.forward_policy = Some(policy),
            Err(error) => report.failures.push(ItemError { item: "host firewall rules".into(), error }),
        }
    }

    fn adjust_host_firewall(&self, plan: &NodePlan) -> Result<nft::ForwardPolicy, Error> {
        let named_bridges = plan.named_bridges();
        let first = nft::generation()?;
        let commits = nft::commits();
        let policy = nft::allow_forwarding(&self.node_key, &named_bridges)?;

        let can_reinject =
            || self.has_host_firewall.load(Ordering::Relaxed) || nft::supports_reinjection(&self.node_key.table());
        let applies_input =
            policy.filters_input && !matches!(policy.forward_rules, nft::ForwardRules::ReplacesInputRules(_));
        self.has_host_firewall.store(applies_input && can_reinject(), Ordering::Relaxed);
        self.firewall_generation.store(first.wrapping_add(nft::commits().wrapping_sub(commits)), Ordering::Relaxed);
        *self.named_bridges.lock() = named_bridges;
        *self.host_policy.lock() = policy.clone();
        Ok(policy)
    }

    /// Returns whether the host's `DOCKER-USER` chain keeps the public ports closed.
    pub(super) fn refuses_public_ports(&self) -> bool {
        self.host_policy.lock().forward_rules.conflict().is_some()
    }

    /// Returns the plan adjusted for this host's firewall, and with the host's addresses if the namespace is private.
    pub(super) fn effective_plan<'a>(&self, plan: &'a NodePlan) -> Cow<'a, NodePlan> {
        let mut plan = Cow::Borrowed(plan);
        if self.reinject_ready.load(Ordering::Relaxed) {
            plan.to_mut().host_has_input_rules = true;
        }
        if self.refuses_public_ports() {
            plan.to_mut().close_public_ports();
        }
        if let Some(addresses) = &*self.host_addresses.lock() {
            plan.to_mut().host_behind_uplink = Some(addresses.clone());
        }
        plan
    }

    /// Sets up packet re-injection if the host has input firewall rules and this process has not done so yet. Without
    /// it, published ports bypass those rules.
    pub(super) fn ensure_reinjection(&self, plan: &NodePlan, report: &mut Report) {
        if !self.has_host_firewall.load(Ordering::Relaxed) {
            return self.reinject_ready.store(false, Ordering::Relaxed);
        }
        if plan.ports.is_empty() || self.reinject_ready.load(Ordering::Relaxed) {
            return;
        }

        match netlink::ensure_reinject_veth(&self.node_key) {
            Ok(is_new) => {
                self.reinject_ready.store(true, Ordering::Relaxed);
                if is_new {
                    self.invalidate();
                }
            }
            Err(error) => {
                let item = "host firewall filtering of published ports".into();
                report.failures.push(ItemError { item, error });
            }
        }
    }
}

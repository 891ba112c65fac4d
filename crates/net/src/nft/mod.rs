//! nf_tables and conntrack over netlink. The encoding follows `linux/netfilter/nf_tables.h`.
//!
//! - [`replace`] replaces all rules of this node's tables in one transaction. At each hook a packet sees either the old
//!   or the new rules, and established connections keep their NAT mapping.
//! - [`allow_forwarding`] allows forwarded packets through other firewalls that would drop them.
//! - [`delete_stale_flows`] deletes conntrack entries that point to removed backends.
//! - [`TableDump`] is a table as read from the kernel, for comparison with the loaded rules.

mod conntrack;
mod dump;
mod encode;
mod expression;
mod firewalld;
mod forward_rules;
mod host_firewall;
mod host_rules;
mod iptables_forward;
mod iptables_legacy;
mod rule_summary;
mod set_types;
mod tcp_reset;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use crate::Error;
use crate::netlink::message::{Batch, HEADER_LEN, NLM_F_CREATE, NLM_F_EXCL, attribute, messages};
use crate::netlink::socket::Netlink;
use crate::plan::{Family, NodeKey, NodePlan};
use crate::ruleset::{Action, Chain, Rule, Ruleset, SetDelta, TableFamily};

pub use conntrack::{conntrack_usage, delete_stale_flows};
pub use dump::{ChainDigests, TableDump};
pub(crate) use dump::{chains, counted_packets, table_exists};
pub use forward_rules::{ForwardRules, RuleConflict, UplinkRule};
pub use host_firewall::{
    ForwardPolicy, allow_forwarding, forward_for_others, input_rules, inspect_firewall, inspect_legacy_firewall,
    remove_forwarding_rules,
};
pub(crate) use iptables_legacy::has_legacy_tables;
pub use rule_summary::InputRules;

/// `NFNL_SUBSYS_NFTABLES << 8`.
const SUBSYSTEM: u16 = 10 << 8;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
const NEWTABLE: u16 = SUBSYSTEM;
const DELTABLE: u16 = SUBSYSTEM | 2;
const GETGEN: u16 = SUBSYSTEM | 16;
const TABLE_NAME: u16 = 1;

thread_local! {
    /// Number of nftables transactions that this thread has committed.
    static COMMITS: std::cell::Cell<u32> = const { std::cell::Cell::new(0) };
}

/// Returns the netfilter family of a table: `NFPROTO_IPV4`, `NFPROTO_IPV6` or `NFPROTO_BRIDGE`.
const fn nfproto(kind: TableFamily) -> u8 {
    match kind {
        TableFamily::Host(Family::V4) => 2,
        TableFamily::Host(Family::V6) => 10,
        TableFamily::Bridge(_) => 7,
    }
}

/// Returns the family name that the `nft` tool uses for a table.
const fn family_name(kind: TableFamily) -> &'static str {
    match kind {
        TableFamily::Host(Family::V4) => "ip",
        TableFamily::Host(Family::V6) => "ip6",
        TableFamily::Bridge(_) => "bridge",
    }
}

/// Encodes a `struct nfgenmsg` for a family and resource ID.
const fn nfgenmsg(family: u8, resource: u16) -> [u8; 4] {
    let resource = resource.to_be_bytes();
    [family, 0, resource[0], resource[1]]
}

/// Replaces the contents of tables in one transaction, in the calling thread's network namespace. Each pair holds the
/// kernel's current ruleset, if known, and the new one.
///
/// Existing chains and, where possible, sets are updated instead of recreated. This matters because a transaction can
/// commit while a packet is halfway through the old rules. If a map had just been deleted, the packet's lookup would
/// fail and its connection would be refused.
pub fn replace(tables: &[(Option<&Ruleset>, &Ruleset)]) -> Result<(), Error> {
    let in_place = || {
        let mut batch = begin();
        for (known, ruleset) in tables {
            let retained = known.map(|known| known.reusable_sets(ruleset)).unwrap_or_default();
            encode::update_in_place(&mut batch, ruleset, &dump::names(ruleset)?, &retained);
        }
        commit(batch)
    };

    in_place().or_else(|error| {
        // Another process added something that cannot be changed in place, such as a chain with the same name on
        // another hook.
        tracing::debug!(%error, "failed to update the nftables tables in place; recreating them");
        recreate(tables.iter().map(|(_, ruleset)| *ruleset))
    })
}

/// Creates tables, first deleting any existing ones with the same name and family.
fn recreate<'a>(rulesets: impl IntoIterator<Item = &'a Ruleset>) -> Result<(), Error> {
    let mut batch = begin();
    for ruleset in rulesets {
        delete_table(&mut batch, ruleset.table_family, &ruleset.table);
        encode::table(&mut batch, ruleset, 0);
    }
    commit(batch)
}

/// Adds and removes set elements of existing tables in one transaction. The kernel rejects the whole transaction if the
/// tables are not in the expected state.
pub fn update_elements<'a>(tables: impl IntoIterator<Item = (&'a Ruleset, Vec<SetDelta<'a>>)>) -> Result<(), Error> {
    let mut batch = begin();
    for (ruleset, changes) in tables {
        encode::changes(&mut batch, ruleset, &changes);
    }
    // The batch always contains the message that begins the transaction.
    if batch.len() > 1 { commit(batch) } else { Ok(()) }
}

/// Adds a table, or falls back to [`replace`] if it exists. Adding is tried first because it is ten times faster: the
/// kernel does not have to wait for old rules to go out of use.
pub fn add_or_replace(ruleset: &Ruleset) -> Result<(), Error> {
    let mut batch = begin();
    encode::table(&mut batch, ruleset, NLM_F_EXCL);
    match commit(batch) {
        Err(Error::KernelRejected { source, .. }) if source.kind() == std::io::ErrorKind::AlreadyExists => {
            replace(&[(None, ruleset)])
        }
        result => result,
    }
}

/// Removes a table if it exists. Also succeeds if the kernel does not support the table's family.
pub fn remove(kind: TableFamily, table: &str) -> Result<(), Error> {
    let mut batch = begin();
    delete_table(&mut batch, kind, table);
    match commit(batch) {
        Err(Error::KernelRejected { source, .. })
            if matches!(source.raw_os_error(), Some(libc::EAFNOSUPPORT | libc::EOPNOTSUPP)) =>
        {
            Ok(())
        }
        result => result,
    }
}

/// Returns whether the kernel supports re-injecting packets ([`crate::ruleset::Action::Duplicate`]). Tests this by
/// creating and deleting a table in one transaction.
pub(crate) fn supports_reinjection(table: &str) -> bool {
    let reinject = Action::Duplicate { to: Family::V4.reinject_addresses()[0], device_index: 1 };
    let rules = [reinject, Action::Track].map(|action| Rule { comment: "try", matches: Vec::new(), action });
    let chain = Chain { name: "try".into(), hook: None, rules: rules.into() };
    let table_family = TableFamily::Host(Family::V4);
    let table = format!("{table}_try");
    kernel_accepts(&Ruleset { table_family, table, sets: Vec::new(), chains: vec![chain], comments: BTreeMap::new() })
}

/// Returns whether the kernel supports nftables filtering on bridge ports.
pub(crate) fn supports_bridge_filtering(key: &NodeKey) -> bool {
    static SUPPORTED: OnceLock<bool> = OnceLock::new();
    *SUPPORTED.get_or_init(|| {
        let ruleset = Ruleset::for_bridge_ports(Family::V4, None, &NodePlan::empty(key.clone()));
        let supported = kernel_accepts(&Ruleset { table: format!("{}_try", ruleset.table), ..ruleset });
        if !supported {
            tracing::warn!("the kernel does not support nftables for bridges: a container can use the access to cloud metadata and to the daemon's ports that extra_hosts grants to another container on its network");
        }
        supported
    })
}

fn kernel_accepts(trial: &Ruleset) -> bool {
    let mut batch = begin();
    encode::table(&mut batch, trial, 0);
    delete_table(&mut batch, trial.table_family, &trial.table);
    commit(batch).is_ok()
}

/// Returns the nftables generation ID of this network namespace. Every transaction by any process changes it, so an
/// unchanged ID means that no table has changed.
pub fn generation() -> Result<u32, Error> {
    let mut number = None;
    let each = |payload: &[u8]| {
        let value = payload.get(4..).and_then(|body| attribute(body, 1));
        number = value.and_then(|value| Some(u32::from_be_bytes(value.try_into().ok()?)));
    };
    Netlink::netfilter()?.query("the nftables generation", GETGEN, 0, &nfgenmsg(0, 0), |_| {}, each)?;
    number.ok_or(Error::Malformed { what: "the nftables generation" })
}

/// Returns the number of nftables transactions that this thread has committed.
pub(crate) fn commits() -> u32 {
    COMMITS.get()
}

fn begin() -> Batch {
    let mut batch = Batch::default();
    batch.message("begin an nftables transaction", BATCH_BEGIN, 0, &nfgenmsg(0, 10), |_| {});
    batch
}

/// Deletes a table. The table is added first, so that the deletion succeeds whether or not it existed.
fn delete_table(batch: &mut Batch, kind: TableFamily, table: &str) {
    let name = |a: &mut crate::netlink::message::Attributes| a.text(TABLE_NAME, table);
    let header = nfgenmsg(nfproto(kind), 0);
    let family = family_name(kind);
    batch.message(format!("add nftables table {family} {table}"), NEWTABLE, NLM_F_CREATE, &header, name);
    batch.message(format!("delete nftables table {family} {table}"), DELTABLE, 0, &header, name);
}

fn commit(batch: Batch) -> Result<(), Error> {
    const END_LEN: usize = HEADER_LEN + 4;

    let socket = Netlink::netfilter()?;
    let needed = batch.as_bytes().len() + END_LEN;
    let limit = socket.grow_buffers(needed)?;
    if needed <= limit {
        return send(&socket, batch);
    }

    let parts = split_off_slots(&batch);
    if parts.iter().any(|part| part.as_bytes().len() + END_LEN > limit) {
        return Err(Error::RulesTooLarge { bytes: needed });
    }
    parts.into_iter().try_for_each(|part| send(&socket, part))
}

/// Moves each change of load balancer slots to a separate, later transaction. Slots are most of a large table, and the
/// rules that isolate containers still change atomically.
fn split_off_slots(batch: &Batch) -> Vec<Batch> {
    let mut rules = Batch::default();
    let mut slots = Vec::new();
    for message in messages(batch.as_bytes()) {
        let copy_to = |part: &mut Batch| {
            part.message(batch.label(message.sequence), message.kind, message.flags, message.payload, |_| {});
        };

        if encode::changes_slots(message) {
            let mut part = begin();
            copy_to(&mut part);
            slots.push(part);
        } else {
            copy_to(&mut rules);
        }
    }
    std::iter::once(rules).chain(slots).collect()
}

fn send(socket: &Netlink, mut batch: Batch) -> Result<(), Error> {
    batch.message("commit an nftables transaction", BATCH_END, 0, &nfgenmsg(0, 10), |_| {});
    socket.send(batch.as_bytes())?;
    if let Some(error) = socket.pending_error(&batch)? {
        return Err(error.into());
    }
    COMMITS.set(COMMITS.get().wrapping_add(1));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeNetns;
    use crate::plan::{PortPlan, fixtures};

    #[test]
    fn rootless_table_with_a_port_range_loads_through_the_default_buffer() {
        let mut plan = fixtures::bridge_plan();
        let port = plan.ports.iter().find(|port| !port.backends.is_empty()).unwrap().clone();
        plan.ports = (10_000..10_200).map(|published| PortPlan { published, ..port.clone() }).collect();
        plan.host_behind_uplink = Some(["192.0.2.1".parse().unwrap()].into());
        let ruleset = Ruleset::new(Family::V4, &plan);

        let mut batch = begin();
        encode::table(&mut batch, &ruleset, 0);
        let parts = split_off_slots(&batch);
        assert!(batch.as_bytes().len() > 400_000);
        assert!(parts.iter().all(|part| part.as_bytes().len() < 200_000));

        let dir = tempfile::tempdir().unwrap();
        let netns = NodeNetns::private(dir.path()).unwrap();
        let differences = netns.run(|| {
            let socket = Netlink::netfilter()?;
            parts.into_iter().try_for_each(|part| send(&socket, part))?;
            let expected = TableDump::expected(&ruleset, chains(ruleset.table_family, &ruleset.table)?);
            Ok(Vec::from_iter(expected.differences(&TableDump::read(&ruleset)?, &ruleset)))
        });
        netns.remove().unwrap();
        assert_eq!(differences.unwrap(), Vec::<String>::new());
    }
}

//! nf_tables and conntrack over netlink. The encoding follows `linux/netfilter/nf_tables.h`.
//!
//! - [`replace`] replaces all rules of this node's tables in one transaction. At each hook a packet sees either the old
//!   or the new rules, and established connections keep their NAT mapping.
//! - [`open_passage`] allows forwarded packets through other firewalls that would drop them.
//! - [`cut_stale_flows`] deletes conntrack entries that point to removed backends.
//! - [`Listing`] is a table as read from the kernel, for comparison with the loaded rules.

mod challenge;
mod conntrack;
mod encode;
mod expression;
mod foreign;
mod legacy;
mod listing;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use crate::Error;
use crate::netlink::message::{Batch, NLM_F_CREATE, NLM_F_EXCL, attribute};
use crate::netlink::socket::Netlink;
use crate::plan::{Family, NodePlan};
use crate::ruleset::{Action, Chain, Rule, Ruleset, SetDelta, Sight};

pub use conntrack::{connections, cut_stale_flows};
pub use foreign::{Passage, close_passage, open_passage};
pub(crate) use legacy::has_legacy_tables;
pub use listing::{Chains, Listing};
pub(crate) use listing::{chains, is_there};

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
const fn number(sight: Sight) -> u8 {
    match sight {
        Sight::Host(Family::V4) => 2,
        Sight::Host(Family::V6) => 10,
        Sight::Link(_) => 7,
    }
}

/// Returns the family name that the `nft` tool uses for a table.
const fn word(sight: Sight) -> &'static str {
    match sight {
        Sight::Host(Family::V4) => "ip",
        Sight::Host(Family::V6) => "ip6",
        Sight::Link(_) => "bridge",
    }
}

/// Encodes a `struct nfgenmsg` for a family and resource ID.
const fn generic(family: u8, resource: u16) -> [u8; 4] {
    let resource = resource.to_be_bytes();
    [family, 0, resource[0], resource[1]]
}

/// Replaces the contents of tables in one transaction, in the calling thread's network namespace. Each pair holds the
/// kernel's current ruleset, if known, and the new one.
///
/// Chains are kept, and so are known sets where possible. A transaction is atomic, but the evaluation of a packet is
/// not. A packet halfway through the old rules would find nothing in a map that was just deleted, and its connection
/// would be refused.
pub fn replace(tables: &[(Option<&Ruleset>, &Ruleset)]) -> Result<(), Error> {
    let in_place = || {
        let mut batch = begin();
        for (known, ruleset) in tables {
            let staying = known.map(|known| known.staying(ruleset)).unwrap_or_default();
            encode::within(&mut batch, ruleset, &listing::names(ruleset)?, &staying);
        }
        commit(batch)
    };
    in_place().or_else(|error| {
        // Another process added something that cannot be changed in place, such as a chain with the same name on
        // another hook.
        tracing::debug!(%error, "failed to update the nftables tables in place; recreating them");
        make_anew(tables.iter().map(|(_, ruleset)| *ruleset))
    })
}

/// Creates tables, first deleting any existing ones with the same name and family.
fn make_anew<'a>(rulesets: impl IntoIterator<Item = &'a Ruleset>) -> Result<(), Error> {
    let mut batch = begin();
    for ruleset in rulesets {
        clear(&mut batch, ruleset.sight, &ruleset.table);
        encode::table(&mut batch, ruleset, 0);
    }
    commit(batch)
}

/// Adds and removes set elements of existing tables in one transaction. The kernel rejects the whole transaction if the
/// tables are not in the expected state.
pub fn change<'a>(tables: impl IntoIterator<Item = (&'a Ruleset, Vec<SetDelta<'a>>)>) -> Result<(), Error> {
    let mut batch = begin();
    for (ruleset, changes) in tables {
        encode::changes(&mut batch, ruleset, &changes);
    }
    // The batch always contains the message that begins the transaction.
    if batch.len() > 1 { commit(batch) } else { Ok(()) }
}

/// Adds a table, or falls back to [`replace`] if it exists. Adding takes a tenth of the time, because the kernel has
/// nothing to wait for.
pub fn add_or_replace(ruleset: &Ruleset) -> Result<(), Error> {
    let mut batch = begin();
    encode::table(&mut batch, ruleset, NLM_F_EXCL);
    match commit(batch) {
        Err(Error::Refused { source, .. }) if source.kind() == std::io::ErrorKind::AlreadyExists => {
            replace(&[(None, ruleset)])
        }
        done => done,
    }
}

/// Removes a table if it exists. Also succeeds if the kernel does not support the table's family.
pub fn remove(sight: Sight, table: &str) -> Result<(), Error> {
    let mut batch = begin();
    clear(&mut batch, sight, table);
    match commit(batch) {
        Err(Error::Refused { source, .. })
            if matches!(source.raw_os_error(), Some(libc::EAFNOSUPPORT | libc::EOPNOTSUPP)) =>
        {
            Ok(())
        }
        done => done,
    }
}

/// Returns whether the kernel supports re-injecting packets ([`crate::ruleset::Action::Again`]). Tests this by creating
/// and deleting a table in one transaction.
pub(crate) fn can_send_again(table: &str) -> bool {
    let again = Action::Again { to: Family::V4.back()[0], device: "lo".into() };
    let rules = [again, Action::Track].map(|action| Rule { comment: "try", matches: Vec::new(), action });
    let chain = Chain { name: "try".into(), hook: None, rules: rules.into() };
    let (sight, table) = (Sight::Host(Family::V4), format!("{table}_try"));
    takes(&Ruleset { sight, table, sets: Vec::new(), chains: vec![chain], comments: BTreeMap::new() })
}

/// Returns whether the kernel supports nftables filtering on bridge ports.
pub(crate) fn sees_links(plan: &NodePlan) -> bool {
    static SEES: OnceLock<bool> = OnceLock::new();
    *SEES.get_or_init(|| {
        let ruleset = Ruleset::of_links(Family::V4, None, &NodePlan::empty(plan.node_key.clone()));
        let sees = takes(&Ruleset { table: format!("{}_try", ruleset.table), ..ruleset });
        if !sees {
            tracing::warn!("the kernel does not support nftables for bridges: containers on the same bridge can spoof each other's addresses");
        }
        sees
    })
}

fn takes(trial: &Ruleset) -> bool {
    let mut batch = begin();
    encode::table(&mut batch, trial, 0);
    clear(&mut batch, trial.sight, &trial.table);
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
    Netlink::netfilter()?.query("the nftables generation", GETGEN, 0, &generic(0, 0), |_| {}, each)?;
    number.ok_or(Error::Malformed { what: "the nftables generation" })
}

/// Returns the number of nftables transactions that this thread has committed.
pub(crate) fn commits() -> u32 {
    COMMITS.get()
}

fn begin() -> Batch {
    let mut batch = Batch::default();
    batch.message("begin an nftables transaction", BATCH_BEGIN, 0, &generic(0, 10), |_| {});
    batch
}

/// Deletes a table. The table is added first, so that the deletion succeeds whether or not it existed.
fn clear(batch: &mut Batch, sight: Sight, table: &str) {
    let name = |a: &mut crate::netlink::message::Attributes| a.text(TABLE_NAME, table);
    let (header, word) = (generic(number(sight), 0), word(sight));
    batch.message(format!("add nftables table {word} {table}"), NEWTABLE, NLM_F_CREATE, &header, name);
    batch.message(format!("delete nftables table {word} {table}"), DELTABLE, 0, &header, name);
}

fn commit(mut batch: Batch) -> Result<(), Error> {
    batch.message("commit an nftables transaction", BATCH_END, 0, &generic(0, 10), |_| {});
    let socket = Netlink::netfilter()?;
    socket.enlarge(batch.as_bytes().len())?;
    socket.send(batch.as_bytes())?;
    if let Some(refusal) = socket.pending_refusal(&batch)? {
        return Err(refusal.into());
    }
    COMMITS.set(COMMITS.get().wrapping_add(1));
    Ok(())
}

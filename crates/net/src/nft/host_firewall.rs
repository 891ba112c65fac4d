//! Lets Orca's forwarded traffic through host firewall tables that would drop it.
//!
//! A forward base chain with a drop policy, such as Docker's or ufw's, passes only packets that one of its rules
//! accepts. Orca appends two accept rules to such a chain, and two for each bridge with a custom name, so they see only
//! packets that no host rule has matched.
//! Explicit host denials still apply, and Orca's own table decides which traffic is allowed.
//!
//! Appending does not work if the chain ends with an unconditional reject, either directly or in a chain that all
//! packets jump to. Such a chain is reported, with two exceptions:
//! - ufw with a default policy of reject uses a dedicated chain after all user rules. Orca inserts its rules before the
//!   jump to that chain.
//! - firewalld dispatches packets to the zone of their interface. Orca inserts its rules before the dispatch, which has
//!   the same effect as the `trusted` zone. If only firewalld may modify its table, or Orca's interfaces have been
//!   assigned to a zone, Orca leaves the decision to firewalld.
//!
//! iptables-legacy tables are only inspected, never modified.
//!
//! Re-injected packets (ADR 30) pass the output hook although they are incoming traffic. An output chain that denies by
//! default gets one rule at its start that accepts them.

use std::collections::BTreeSet;

use super::expression::{Direction, accept_devices};
use super::iptables_legacy::LegacyTable;
use super::{begin, commit, nfgenmsg};
use crate::Error;
use crate::netlink::message::{
    Attributes, Batch, NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP, attribute, attributes, read_text,
};
use crate::netlink::socket::Netlink;
use crate::plan::{Family, NodeKey};
use crate::ruleset::TableFamily;

const GETTABLE: u16 = super::SUBSYSTEM | 1;
/// `NFT_TABLE_F_OWNER`.
const OWNED: u32 = 2;
const GETCHAIN: u16 = super::SUBSYSTEM | 4;
const NEWRULE: u16 = super::SUBSYSTEM | 6;
const GETRULE: u16 = super::SUBSYSTEM | 7;
const DELRULE: u16 = super::SUBSYSTEM | 8;
/// `NFPROTO_INET`: a table for both IPv4 and IPv6.
const INET: u8 = 1;
pub(super) const FORWARD: u32 = 2;
const INPUT: u32 = 1;
const OUTPUT: u32 = 3;
/// The name suffix of firewalld chains that dispatch packets to zones.
const ZONES_SUFFIX: &str = "_ZONES";
/// The chains in which ufw applies its default reject policy to forwarded packets.
pub(super) const UFW_REJECT_CHAINS: [&str; 2] = ["ufw-reject-forward", "ufw6-reject-forward"];
/// The maximum number of nested jumps that are followed from a base chain.
const MAX_JUMP_DEPTH: u8 = 4;
const DROP: u32 = 0;
/// `NFT_RETURN`.
const RETURN: u32 = -5i32 as u32;

/// A filter chain in a table that belongs to another program.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HostChain {
    family: u8,
    table: String,
    name: String,
    drops: bool,
}

/// A rule in another program's chain.
#[derive(Debug)]
struct HostRule {
    handle: Vec<u8>,
    comment: String,
    /// Whether the rule rejects or drops every packet that reaches it.
    rejects_all: bool,
    /// The chain that the rule unconditionally jumps to.
    jump_target: Option<String>,
    /// Whether the rule returns packets to the calling chain.
    returns: bool,
    /// Whether the rule mentions this node's interfaces.
    mentions_our_devices: bool,
}

impl HostRule {
    /// Returns whether the rule was added by the node whose comments start with `mark`.
    fn is_marked(&self, mark: &str) -> bool {
        self.comment.starts_with(mark)
    }
}

/// How the host firewall treats forwarded and incoming packets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForwardPolicy {
    /// Chains to which Orca has just added accept rules, as `TABLE CHAIN`.
    pub opened: BTreeSet<String>,
    /// Chains that reject forwarded packets and cannot take Orca's accept rules, as `TABLE CHAIN`, or `PROGRAM CHAIN`
    /// for iptables-legacy.
    pub blocking: BTreeSet<String>,
    /// Whether the host has rules for incoming packets.
    pub filters_input: bool,
    /// Input chains that deny packets by default.
    pub default_deny_input: BTreeSet<String>,
}

/// Returns the comment that identifies this node's rules in host firewall chains.
fn rule_comment(devices: &str) -> String {
    format!("orca {devices}")
}

/// Adds rules that accept this node's traffic to host firewall chains that would drop it, without overriding explicit
/// denials.
///
/// If other rules were appended after Orca's, moves Orca's rules back to the end. The result also lists the chains that
/// block traffic and to which the rules cannot be added. `named_bridges` are the bridges whose names lack the node's
/// prefix.
pub fn allow_forwarding(key: &NodeKey, named_bridges: &[String]) -> Result<ForwardPolicy, Error> {
    let (policy, batch) = plan_forwarding(key, named_bridges)?;

    // The batch always contains the begin message.
    if batch.len() > 1 {
        commit(batch)?;
    }
    Ok(policy)
}

/// Returns what [`allow_forwarding`] would report, without changing any rule.
///
/// # Errors
/// Fails if the rules cannot be read, which requires `CAP_NET_ADMIN`.
pub fn inspect_firewall(key: &NodeKey) -> Result<ForwardPolicy, Error> {
    Ok(plan_forwarding(key, &[])?.0)
}

/// Returns the part of [`inspect_firewall`] that concerns iptables-legacy. It does not make the kernel load nftables.
pub fn inspect_legacy_firewall(key: &NodeKey) -> ForwardPolicy {
    let devices = &key.device_prefix();
    let mut policy = ForwardPolicy::default();
    for table in LegacyTable::all() {
        policy.filters_input = true;
        policy.blocking.extend(table.blocking_chain(devices).map(|chain| format!("{} {chain}", table.program)));
        if table.drops(INPUT) {
            policy.default_deny_input.insert(format!("{} INPUT", table.program));
        }
    }

    policy
}

/// Reads the host firewall. Returns its policy, and the uncommitted transaction that adds this node's rules.
fn plan_forwarding(key: &NodeKey, named_bridges: &[String]) -> Result<(ForwardPolicy, Batch), Error> {
    let own_table = &key.table();
    let devices = &key.device_prefix();
    let mark = rule_comment(devices);

    // The terminating NUL turns a prefix into an exact name.
    let named = named_bridges.iter().map(|name| (format!("{name}\0"), format!("{mark} {name}")));
    let patterns = [(devices.clone(), mark.clone())].into_iter().chain(named);
    let wanted: Vec<_> = patterns.flat_map(|it| [(Direction::From, it.clone()), (Direction::To, it)]).collect();
    let mut policy = inspect_legacy_firewall(key);
    let mut batch = begin();
    for chain in chains(INPUT, own_table)? {
        let rules = rules_following_jumps(&chain, devices, MAX_JUMP_DEPTH)?;
        policy.filters_input |= chain.drops || !rules.is_empty();
        if chain.drops || rules.iter().any(|rule| rule.rejects_all) {
            policy.default_deny_input.insert(format!("{} {}", chain.table, chain.name));
        }
    }

    for chain in chains(FORWARD, own_table)? {
        let rules = rules_following_jumps(&chain, devices, MAX_JUMP_DEPTH)?;
        let label = format!("{} {}", chain.table, chain.name);
        let end = match rules.iter().position(|rule| rule.rejects_all) {
            Some(index) => match insert_position(&chain, &rules, index, &mark)? {
                InsertPosition::Before(index) => index,
                InsertPosition::NotNeeded => continue,
                InsertPosition::None => {
                    policy.blocking.insert(label);
                    continue;
                }
            },
            None if chain.drops => rules.len(),
            None => continue,
        };

        let (before, after) = rules.split_at(end);
        let ours = || rules.iter().filter(|rule| rule.is_marked(&mark));
        let last = before.iter().rev().take(wanted.len()).map(|rule| &rule.comment);
        if ours().count() == wanted.len() && last.eq(wanted.iter().rev().map(|(_, (_, comment))| comment)) {
            continue;
        }

        ours().for_each(|rule| delete(&mut batch, &chain, rule));
        let flags = if after.is_empty() { NLM_F_APPEND } else { 0 };
        for (direction, (pattern, comment)) in &wanted {
            add(&mut batch, &chain, (flags, after.first()), (*direction, pattern), comment);
        }
        policy.opened.insert(label);
    }

    for chain in chains(OUTPUT, own_table)? {
        let rules = rules_following_jumps(&chain, devices, MAX_JUMP_DEPTH)?;
        let denies = chain.drops || rules.iter().any(|rule| rule.rejects_all);
        if policy.filters_input && denies && !rules.iter().any(|rule| rule.comment == mark) && !is_owned(&chain)? {
            add(&mut batch, &chain, (0, None), (Direction::To, &key.reinject_tx_device()), &mark);
        }
    }

    Ok((policy, batch))
}

/// Where to insert Orca's accept rules into a chain that has an unconditional reject.
enum InsertPosition {
    /// Before the rule at this index.
    Before(usize),
    /// No rules are needed: the chain already has rules for this node's interfaces.
    NotNeeded,
    None,
}

/// Finds where to insert the accept rules into a chain whose rule at index `last` rejects everything.
///
/// The position is before ufw's default reject, or before firewalld dispatches packets to zones.
fn insert_position(chain: &HostChain, all: &[HostRule], last: usize, mark: &str) -> Result<InsertPosition, Error> {
    let jumps_to = |to: fn(&str) -> bool| move |rule: &HostRule| rule.jump_target.as_deref().is_some_and(to);
    if all.get(last).is_some_and(jumps_to(|name| UFW_REJECT_CHAINS.contains(&name))) {
        return Ok(InsertPosition::Before(last));
    }

    let zones = all.iter().position(jumps_to(|name| name.ends_with(ZONES_SUFFIX)));
    let decides = all.get(zones.map_or(0..=last, |index| index..=index)).unwrap_or_default();
    if decides.iter().any(|rule| rule.mentions_our_devices && !rule.is_marked(mark)) {
        return Ok(InsertPosition::NotNeeded);
    }

    // The reject rule may have been appended after this node's accept rules, which then keep their position.
    let own = decides.iter().rposition(|rule| rule.is_marked(mark));
    Ok(match (zones, own) {
        (Some(index), _) if !is_owned(chain)? => InsertPosition::Before(index),
        (None, Some(own)) => InsertPosition::Before(own + 1),
        _ => InsertPosition::None,
    })
}

/// Returns whether only the program that created the chain's table may modify it.
fn is_owned(chain: &HostChain) -> Result<bool, Error> {
    let mut flags = 0;
    let each = |payload: &[u8]| {
        flags = payload.get(4..).and_then(|body| attribute(body, 2)).and_then(be32).unwrap_or_default();
    };
    let name = |a: &mut Attributes| a.text(1, &chain.table);
    Netlink::netfilter()?.query("a table", GETTABLE, 0, &nfgenmsg(chain.family, 0), name, each)?;
    Ok(flags & OWNED != 0)
}

/// Removes this node's accept rules from the host firewall's chains.
pub fn remove_forwarding_rules(key: &NodeKey) -> Result<(), Error> {
    let own_table = &key.table();
    let devices = &key.device_prefix();
    let mark = rule_comment(devices);
    let mut batch = begin();
    for chain in [chains(FORWARD, own_table)?, chains(OUTPUT, own_table)?].concat() {
        let rules = rules(&chain, devices)?;
        rules.iter().filter(|rule| rule.is_marked(&mark)).for_each(|rule| delete(&mut batch, &chain, rule));
    }
    if batch.len() > 1 { commit(batch) } else { Ok(()) }
}

/// Returns the filter base chains at `hook`, except this node's own. For the input hook, also skips the tables of other
/// Orca daemons.
fn chains(hook: u32, own_table: &str) -> Result<Vec<HostChain>, Error> {
    let mut chains = Vec::new();
    let is_orcas = |chain: &HostChain| chain.table == own_table || hook == INPUT && chain.table.starts_with("orca_");
    let each = |payload: &[u8]| chains.extend(base_chain(hook, payload).filter(|chain| !is_orcas(chain)));
    Netlink::netfilter()?.query("chains", GETCHAIN, NLM_F_DUMP, &nfgenmsg(0, 0), |_| {}, each)?;
    Ok(chains)
}

fn base_chain(wanted: u32, payload: &[u8]) -> Option<HostChain> {
    let family = *payload.first()?;
    let body = payload.get(4..)?;
    let text = |kind| attribute(body, kind).map(read_text);
    let hook = attribute(body, 4).and_then(|hook| attribute(hook, 1)).and_then(be32)?;
    let is_filter = text(7)? == "filter";
    let drops = attribute(body, 5).and_then(be32) == Some(DROP);
    let ip = Family::ALL.map(|family| super::nfproto(TableFamily::Host(family)));
    let ours = (family == INET || ip.contains(&family)) && hook == wanted && is_filter;
    ours.then_some(HostChain { family, table: text(1)?, name: text(3)?, drops })
}

fn rules(chain: &HostChain, devices: &str) -> Result<Vec<HostRule>, Error> {
    let mut rules = Vec::new();
    let names = |a: &mut Attributes| {
        a.text(1, &chain.table);
        a.text(2, &chain.name);
    };
    let each = |payload: &[u8]| rules.extend(payload.get(4..).and_then(|body| parse_rule(chain, devices, body)));
    Netlink::netfilter()?.query("rules", GETRULE, NLM_F_DUMP, &nfgenmsg(chain.family, 0), names, each)?;
    Ok(rules)
}

/// Returns the rules of a chain, following unconditional jumps up to `depth` levels.
///
/// A rule also counts as rejecting everything if it jumps to a chain that rejects everything before any `return`.
fn rules_following_jumps(chain: &HostChain, devices: &str, depth: u8) -> Result<Vec<HostRule>, Error> {
    let mut all = rules(chain, devices)?;
    for rule in &mut all {
        let Some(name) = rule.jump_target.clone().filter(|_| depth > 0) else { continue };
        let next = rules_following_jumps(&HostChain { name, ..chain.clone() }, devices, depth - 1)?;
        rule.rejects_all = next.iter().take_while(|rule| !rule.returns).any(|rule| rule.rejects_all);
        rule.mentions_our_devices |= next.iter().any(|rule| rule.mentions_our_devices);
    }
    Ok(all)
}

fn parse_rule(chain: &HostChain, devices: &str, body: &[u8]) -> Option<HostRule> {
    // Old kernels ignore the filter and dump the rules of every table.
    let is = |kind, name: &str| attribute(body, kind).map(read_text).is_some_and(|found| found == name);
    if !is(1, &chain.table) || !is(2, &chain.name) {
        return None;
    }

    let expressions: Vec<&[u8]> = attribute(body, 4).map(|list| attributes(list).map(|(_, e)| e).collect())?;
    Some(HostRule {
        handle: attribute(body, 3)?.to_vec(),
        comment: attribute(body, 7).and_then(comment).unwrap_or_default(),
        rejects_all: always_rejects(&expressions),
        jump_target: first_significant(&expressions)
            .and_then(verdict)
            .and_then(|verdict| attribute(verdict, 2))
            .map(read_text),
        returns: expressions.iter().any(|expression| verdict_code(expression) == Some(RETURN)),
        mentions_our_devices: contains_bytes(body, devices.as_bytes()),
    })
}

/// Returns whether `bytes` contains the non-empty sequence `wanted`.
pub(super) fn contains_bytes(bytes: &[u8], wanted: &[u8]) -> bool {
    !wanted.is_empty() && bytes.windows(wanted.len()).any(|window| window == wanted)
}

fn name(expression: &[u8]) -> String {
    attribute(expression, 1).map(read_text).unwrap_or_default()
}

/// Returns the first expression that is neither `counter` nor `log`. A `limit` is not skipped, because packets over the
/// limit continue with the next rule.
fn first_significant<'a>(expressions: &[&'a [u8]]) -> Option<&'a [u8]> {
    let is_silent = |expression: &&&[u8]| matches!(name(expression).as_str(), "counter" | "log");
    expressions.iter().find(|expression| !is_silent(expression)).copied()
}

fn verdict(immediate: &[u8]) -> Option<&[u8]> {
    let data = (name(immediate) == "immediate").then(|| attribute(immediate, 2))??;
    attribute(attribute(data, 2)?, 2)
}

fn verdict_code(immediate: &[u8]) -> Option<u32> {
    attribute(verdict(immediate)?, 1).and_then(be32)
}

/// Returns whether a rule unconditionally rejects or drops: only `counter` and `log` may precede the verdict.
fn always_rejects(expressions: &[&[u8]]) -> bool {
    let Some(first) = first_significant(expressions) else { return false };
    let target = || attribute(attribute(first, 2)?, 1).map(read_text);
    match name(first).as_str() {
        "reject" => true,
        "immediate" => verdict_code(first) == Some(DROP),
        // The form that iptables-nft writes.
        "target" => matches!(target().as_deref(), Some("REJECT" | "DROP")),
        _ => false,
    }
}

/// Extracts the comment from a rule's user data, a list of type-length-value fields. Type 0 is the comment that `nft`
/// shows.
fn comment(mut data: &[u8]) -> Option<String> {
    while let [kind, length, rest @ ..] = data {
        let value = rest.get(..usize::from(*length))?;
        if *kind == 0 {
            return Some(read_text(value));
        }
        data = rest.get(usize::from(*length)..)?;
    }
    None
}

fn be32(value: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(value.try_into().ok()?))
}

fn delete(batch: &mut Batch, chain: &HostChain, rule: &HostRule) {
    let label = format!("delete a rule of chain {} {}", chain.table, chain.name);
    batch.message(label, DELRULE, 0, &nfgenmsg(chain.family, 0), |a| {
        a.text(1, &chain.table);
        a.text(2, &chain.name);
        a.bytes(3, &rule.handle);
    });
}

/// Adds a rule that accepts packets from or to `devices`.
///
/// The rule is inserted before `next` if given. Otherwise it goes to the end of the chain with `NLM_F_APPEND`, and to
/// the start without that flag.
fn add(
    batch: &mut Batch,
    chain: &HostChain,
    (flags, next): (u16, Option<&HostRule>),
    (direction, devices): (Direction, &str),
    mark: &str,
) {
    let label = format!("add a rule to chain {} {}", chain.table, chain.name);
    batch.message(label, NEWRULE, NLM_F_CREATE | flags, &nfgenmsg(chain.family, 0), |a| {
        a.text(1, &chain.table);
        a.text(2, &chain.name);
        a.nest(4, |a| accept_devices(a, direction, devices));
        next.iter().for_each(|next| a.bytes(6, &next.handle));
        a.bytes(7, &super::encode::user_data(super::encode::RULE_COMMENT, mark));
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn comment_is_parsed_from_user_data() {
        assert_eq!(comment(b"\x01\x02ab\x00\x05orca\0"), Some("orca".into()));
        assert_eq!(comment(b"\x01\x02ab"), None);
        assert_eq!(comment(b"\x00\x09short"), None);
    }

    #[test]
    fn missing_accept_rule_is_reinserted_before_host_reject_rule() {
        let chain = HostChain { family: 2, table: "filter".into(), name: "FORWARD".into(), drops: true };
        let place = |comments: &[&str]| {
            let rule = |comment: &&str| HostRule {
                handle: Vec::new(),
                comment: (*comment).into(),
                rejects_all: *comment == "refuses",
                jump_target: None,
                returns: false,
                mentions_our_devices: matches!(*comment, "ours" | "names ours"),
            };
            insert_position(&chain, &comments.iter().map(rule).collect::<Vec<_>>(), comments.len() - 1, "ours").unwrap()
        };
        assert!(matches!(place(&["", "ours", "ours", "refuses"]), InsertPosition::Before(3)));
        assert!(matches!(place(&["", "ours", "", "refuses"]), InsertPosition::Before(2)));
        assert!(matches!(place(&["", "refuses"]), InsertPosition::None));
        assert!(matches!(place(&["names ours", "refuses"]), InsertPosition::NotNeeded));
    }

    proptest! {
        #[test]
        fn parsing_host_rules_from_arbitrary_bytes_does_not_panic(bytes: Vec<u8>) {
            let _ = base_chain(FORWARD, &bytes);
            let _ = comment(&bytes);
            let chain = HostChain { family: 2, table: String::new(), name: String::new(), drops: true };
            let _ = parse_rule(&chain, "o", &bytes);
            let _ = always_rejects(&[&bytes]);
        }
    }
}

//! Reads the nftables chains of other programs, and adds and deletes single rules there.

use super::expression::{CMP_EQ, CMP_NEQ, CT_STATUS, META_IIFNAME, META_OIFNAME, Target, host_rule_expressions};
use super::nfgenmsg;
use super::rule_summary::{InterfaceMatch, RuleSummary, Sources, Verdict, reachable};
use crate::Error;
use crate::netlink::message::{
    Attributes, Batch, NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP, attribute, attributes, read_text, read_u16, read_u32,
};
use crate::netlink::socket::Netlink;
use crate::plan::Family;
use crate::ruleset::{Match, TableFamily};

const GETTABLE: u16 = super::SUBSYSTEM | 1;
const GETCHAIN: u16 = super::SUBSYSTEM | 4;
const NEWRULE: u16 = super::SUBSYSTEM | 6;
const GETRULE: u16 = super::SUBSYSTEM | 7;
const DELRULE: u16 = super::SUBSYSTEM | 8;
/// `NFT_TABLE_F_OWNER`.
const OWNED: u32 = 2;
/// `NFPROTO_INET`: a table for both IPv4 and IPv6.
const INET: u8 = 1;

pub(super) const INPUT: u32 = 1;
pub(super) const FORWARD: u32 = 2;
pub(super) const OUTPUT: u32 = 3;

pub(super) const DROP: u32 = 0;
pub(super) const ACCEPT: u32 = 1;
/// `NFT_RETURN`.
const RETURN: u32 = (-5i32).cast_unsigned();

/// The maximum number of nested jumps that are followed from a base chain.
const MAX_JUMP_DEPTH: u8 = 4;

/// A chain for IP packets in a table that belongs to another program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HostChain {
    pub family: u8,
    pub table: String,
    pub name: String,
    /// The hook, if this is a base chain of the type `filter`.
    pub hook: Option<u32>,
    /// Whether the policy is `drop`.
    pub drops: bool,
    pub comment: String,
}

/// A rule in another program's chain.
#[derive(Debug, Default)]
pub(super) struct HostRule {
    pub handle: Vec<u8>,
    pub comment: String,
    pub summary: RuleSummary,
    /// Whether the rule matches every packet.
    pub is_unconditional: bool,
    /// Whether the rule rejects or drops every packet that reaches it, itself or in the chain that it jumps to.
    pub rejects_all: bool,
    /// The encoding of the rule, and of the chains that every packet jumps to from there.
    pub encoded: Vec<u8>,
}

impl HostRule {
    /// Returns the chain that every packet jumps to.
    pub fn jump_target(&self) -> Option<&str> {
        match &self.summary.verdict {
            Verdict::Jump(chain) if self.is_unconditional => Some(chain),
            _ => None,
        }
    }

    /// Returns whether the rule contains the name, or the name prefix, of an interface.
    pub fn mentions(&self, devices: &str) -> bool {
        contains_bytes(&self.encoded, devices.as_bytes())
    }
}

/// Where to add a rule.
#[derive(Clone, Copy)]
pub(super) enum Position<'a> {
    First,
    Before(&'a HostRule),
    Last,
}

/// Returns the chains of all tables for IPv4 and IPv6.
pub(super) fn host_chains() -> Result<Vec<HostChain>, Error> {
    let mut chains = Vec::new();
    let each = |payload: &[u8]| chains.extend(parse_chain(payload));
    Netlink::netfilter()?.query("chains", GETCHAIN, NLM_F_DUMP, &nfgenmsg(0, 0), |_| {}, each)?;
    Ok(chains)
}

impl HostChain {
    /// Returns `TABLE CHAIN`, for messages.
    pub fn label(&self) -> String {
        format!("{} {}", self.table, self.name)
    }

    /// Returns whether only the program that created the chain's table may modify it.
    pub fn is_owned(&self) -> Result<bool, Error> {
        let mut flags = 0;
        let each = |payload: &[u8]| {
            flags = payload.get(4..).and_then(|body| attribute(body, 2)).and_then(be32).unwrap_or_default();
        };
        let name = |a: &mut Attributes| a.text(1, &self.table);
        let found = Netlink::netfilter()?.query("a table", GETTABLE, 0, &nfgenmsg(self.family, 0), name, each);
        Ok(super::dump::none_if_absent(found)?.is_some() && flags & OWNED != 0)
    }

    /// Returns the rules of the chain.
    pub fn rules(&self) -> Result<Vec<HostRule>, Error> {
        self.rules_of(&self.name)
    }

    /// Returns the rules of the chain, with the effects of the chains that every packet jumps to.
    pub fn rules_following_jumps(&self) -> Result<Vec<HostRule>, Error> {
        self.follow_jumps(&self.name, MAX_JUMP_DEPTH)
    }

    /// Returns the rules of all chains that a packet can reach from this one.
    pub fn reachable_rules(&self) -> Result<Vec<RuleSummary>, Error> {
        self.reachable_from(&self.name)
    }

    /// Returns the rules that a packet can reach from the chain `start` of the same table.
    pub fn reachable_from(&self, start: &str) -> Result<Vec<RuleSummary>, Error> {
        reachable(start, |name| Ok(self.rules_of(name)?.into_iter().map(|rule| rule.summary).collect()))
    }

    fn rules_of(&self, name: &str) -> Result<Vec<HostRule>, Error> {
        let mut rules = Vec::new();
        let names = |a: &mut Attributes| {
            a.text(1, &self.table);
            a.text(2, name);
        };
        let each = |payload: &[u8]| rules.extend(payload.get(4..).and_then(|body| parse_rule(&self.table, name, body)));
        Netlink::netfilter()?.query("rules", GETRULE, NLM_F_DUMP, &nfgenmsg(self.family, 0), names, each)?;
        Ok(rules)
    }

    fn follow_jumps(&self, name: &str, depth: u8) -> Result<Vec<HostRule>, Error> {
        let mut all = self.rules_of(name)?;
        for rule in &mut all {
            let Some(target) = rule.jump_target().filter(|_| depth > 0) else { continue };
            let next = self.follow_jumps(target, depth - 1)?;
            let mut before_return = next.iter().take_while(|rule| rule.summary.verdict != Verdict::Return);
            rule.rejects_all = before_return.any(|rule| rule.rejects_all);
            rule.encoded.extend(next.into_iter().flat_map(|rule| rule.encoded));
        }
        Ok(all)
    }

    /// Adds a rule for the packets of some interfaces.
    pub fn add(&self, batch: &mut Batch, at: Position<'_>, matches: &[Match], target: Target<'_>, comment: &str) {
        let flags = NLM_F_CREATE | if matches!(at, Position::Last) { NLM_F_APPEND } else { 0 };
        batch.message(
            format!("add a rule to chain {}", self.label()),
            NEWRULE,
            flags,
            &nfgenmsg(self.family, 0),
            |a| {
                a.text(1, &self.table);
                a.text(2, &self.name);
                a.nest(4, |a| host_rule_expressions(a, matches, target));
                if let Position::Before(next) = at {
                    a.bytes(6, &next.handle);
                }
                a.bytes(7, &super::encode::user_data(super::encode::RULE_COMMENT, comment));
            },
        );
    }

    /// Deletes a rule of the chain.
    pub fn delete(&self, batch: &mut Batch, rule: &HostRule) {
        batch.message(format!("delete a rule of chain {}", self.label()), DELRULE, 0, &nfgenmsg(self.family, 0), |a| {
            a.text(1, &self.table);
            a.text(2, &self.name);
            a.bytes(3, &rule.handle);
        });
    }
}

fn parse_chain(payload: &[u8]) -> Option<HostChain> {
    let ip = Family::ALL.map(|family| super::nfproto(TableFamily::Host(family)));
    let family = payload.first().copied().filter(|family| *family == INET || ip.contains(family))?;
    let body = payload.get(4..)?;
    let text = |kind| attribute(body, kind).map(read_text);
    let hook = attribute(body, 4).and_then(|hook| attribute(hook, 1)).and_then(be32);

    Some(HostChain {
        family,
        table: text(1)?,
        name: text(3)?,
        hook: hook.filter(|_| text(7).is_some_and(|kind| kind == "filter")),
        drops: attribute(body, 5).and_then(be32) == Some(DROP),
        comment: attribute(body, 12).and_then(comment).unwrap_or_default(),
    })
}

/// One expression of a rule.
struct Expression<'a> {
    name: String,
    data: &'a [u8],
}

impl<'a> Expression<'a> {
    fn parse(bytes: &'a [u8]) -> Self {
        Self { name: attribute(bytes, 1).map(read_text).unwrap_or_default(), data: attribute(bytes, 2).unwrap_or(&[]) }
    }

    fn number(&self, kind: u16) -> Option<u32> {
        attribute(self.data, kind).and_then(be32)
    }

    /// Returns the name of a match or a target that iptables-nft has written.
    fn extension(&self, kind: &str) -> Option<String> {
        attribute(self.data, 1).filter(|_| self.name == kind).map(read_text)
    }

    /// Returns whether the expression leaves every packet to the next one. A `limit` does not.
    fn is_silent(&self) -> bool {
        matches!(self.name.as_str(), "counter" | "log") || self.extension("match").is_some_and(|it| it == "comment")
    }

    fn verdict(&self) -> Option<Verdict> {
        if self.name == "reject" || matches!(self.extension("target").as_deref(), Some("REJECT" | "DROP")) {
            return Some(Verdict::Deny);
        }

        let verdict = attribute(attribute(self.data, 2).filter(|_| self.name == "immediate")?, 2)?;
        match attribute(verdict, 1).and_then(be32)? {
            DROP => Some(Verdict::Deny),
            ACCEPT => Some(Verdict::Accept),
            RETURN => Some(Verdict::Return),
            _ => attribute(verdict, 2).map(read_text).map(Verdict::Jump),
        }
    }

    /// Returns whether the expression loads the conntrack status, or is iptables' `--ctstate DNAT`.
    fn tests_dnat(&self) -> bool {
        // `struct xt_conntrack_mtinfo3` has its states at this offset. The lower byte is the same in revision 2.
        const STATES_AT: usize = 150;
        const DNAT: u16 = 1 << 7;

        let info = attribute(self.data, 3).filter(|_| self.extension("match").is_some_and(|it| it == "conntrack"));
        let states = info.and_then(|info| read_u16(info, STATES_AT)).unwrap_or_default();
        states & DNAT != 0 || self.name == "ct" && self.number(2) == Some(CT_STATUS)
    }

    /// Returns the value of a comparison.
    fn compared(&self) -> Option<&'a [u8]> {
        attribute(attribute(self.data, 3).filter(|_| self.name == "cmp")?, 1)
    }
}

fn parse_rule(table: &str, chain: &str, body: &[u8]) -> Option<HostRule> {
    // Old kernels ignore the filter and dump the rules of every table.
    let is = |kind, name: &str| attribute(body, kind).map(read_text).is_some_and(|found| found == name);
    if !is(1, table) || !is(2, chain) {
        return None;
    }

    let encoded = attribute(body, 4)?;
    let expressions: Vec<_> = attributes(encoded).map(|(_, bytes)| Expression::parse(bytes)).collect();
    let summary = RuleSummary {
        input: interface_match(&expressions, META_IIFNAME, META_IIF),
        output: interface_match(&expressions, META_OIFNAME, META_OIF),
        port: destination_port(&expressions),
        sources: sources(&expressions),
        tests_dnat: expressions.iter().any(Expression::tests_dnat),
        verdict: expressions.iter().find_map(Expression::verdict).unwrap_or_default(),
    };
    let is_unconditional = expressions.iter().find(|it| !it.is_silent()).is_some_and(|it| it.verdict().is_some());

    Some(HostRule {
        handle: attribute(body, 3)?.to_vec(),
        comment: attribute(body, 7).and_then(comment).unwrap_or_default(),
        is_unconditional,
        rejects_all: is_unconditional && summary.verdict == Verdict::Deny,
        summary,
        encoded: encoded.to_vec(),
    })
}

const META_IIF: u32 = 4;
const META_OIF: u32 = 5;

/// Finds the condition on the interface that the `meta` keys `by_name` and `by_index` load.
fn interface_match(expressions: &[Expression<'_>], by_name: u32, by_index: u32) -> Option<InterfaceMatch> {
    let (key, test) = expressions.windows(2).find_map(|pair| {
        let key = pair[0].number(2).filter(|key| pair[0].name == "meta" && [by_name, by_index].contains(key))?;
        Some((key, &pair[1]))
    })?;

    // A set can hold any interface.
    let Some(value) = test.compared() else { return Some(InterfaceMatch { pattern: "+".into(), is_negated: false }) };
    let pattern = if key == by_index {
        nix::net::if_::if_indextoname(read_u32(value, 0)?).ok()?.to_string_lossy().into_owned()
    } else if value.contains(&0) {
        read_text(value)
    } else {
        format!("{}+", read_text(value))
    };
    Some(InterfaceMatch { pattern, is_negated: test.number(2) == Some(CMP_NEQ) })
}

/// Finds the prefix or the set in which the source address must be.
fn sources(expressions: &[Expression<'_>]) -> Option<Sources> {
    // In the flags of `struct xt_set_info`, 1 negates the match, and 2 selects the source.
    if let Some(ipset) = expressions.iter().find(|it| it.extension("match").is_some_and(|name| name == "set")) {
        return (attribute(ipset.data, 3)?.get(3)? & 3 == 2).then_some(Sources::Set);
    }

    // The address starts at offset 12 of an IPv4 header, and at offset 8 of an IPv6 header, where IPv4 has the TTL.
    let address_len = |it: &Expression<'_>| match (it.name.as_str(), [2, 3, 4].map(|kind| it.number(kind))) {
        ("payload", [Some(1), Some(12), _]) => Some(4),
        ("payload", [Some(1), Some(8), Some(2..)]) => Some(16),
        _ => None,
    };
    let (load, length) = expressions.iter().enumerate().find_map(|(index, it)| Some((index, address_len(it)?)))?;
    let test = expressions.iter().skip(load + 1).find(|it| it.name != "bitwise")?;
    match test.name.as_str() {
        "cmp" if test.number(2) == Some(CMP_EQ) => Sources::from_prefix(test.compared()?, length),
        // `NFTA_LOOKUP_FLAGS` has the negation.
        "lookup" if test.number(5).unwrap_or_default() == 0 => Some(Sources::Set),
        _ => None,
    }
}

fn destination_port(expressions: &[Expression<'_>]) -> Option<u16> {
    // Two bytes at offset 2 of the transport header.
    let loads_port =
        |it: &Expression<'_>| it.name == "payload" && [2, 3, 4].map(|kind| it.number(kind)) == [Some(2); 3];
    let compared = expressions.windows(2).find(|pair| loads_port(&pair[0])).and_then(|pair| pair[1].compared());
    let native = compared.and_then(|value| Some(u16::from_be_bytes(value.try_into().ok()?)));

    // `struct xt_tcp` and `struct xt_udp` have the range of destination ports at offset 4.
    let is_port_match = |it: &&Expression<'_>| matches!(it.extension("match").as_deref(), Some("tcp" | "udp"));
    let info = expressions.iter().find(is_port_match).and_then(|it| attribute(it.data, 3));
    native.or_else(|| read_u16(info?, 4).filter(|first| info.and_then(|info| read_u16(info, 6)) == Some(*first)))
}

/// Returns whether `bytes` contains the non-empty sequence `wanted`.
pub(super) fn contains_bytes(bytes: &[u8], wanted: &[u8]) -> bool {
    !wanted.is_empty() && bytes.windows(wanted.len()).any(|window| window == wanted)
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

    proptest! {
        #[test]
        fn parsing_host_rules_from_arbitrary_bytes_does_not_panic(bytes: Vec<u8>) {
            let _ = parse_chain(&bytes);
            let _ = comment(&bytes);
            let _ = parse_rule("", "", &bytes);

            let expressions = ["meta", "cmp", "payload", "cmp", "match", "immediate"];
            let expressions = expressions.map(|name| Expression { name: name.into(), data: &bytes });
            let _ = interface_match(&expressions, META_IIFNAME, META_IIF);
            let _ = destination_port(&expressions);
            let _ = sources(&expressions);
            let _ = expressions.iter().find_map(Expression::verdict);
        }
    }
}

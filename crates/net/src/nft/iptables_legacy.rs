//! Reads iptables-legacy tables, which are not visible through nftables.
//!
//! The kernel returns the tables in the binary format in which iptables-legacy wrote them. See
//! `linux/netfilter_ipv4/ip_tables.h` and `linux/netfilter_ipv6/ip6_tables.h`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::net::{AddressFamily, SocketType, socket};

use super::host_rules::{FORWARD, INPUT, contains_bytes};
use super::rule_summary::{InterfaceMatch, RuleSummary, Sources, Verdict, reachable};
use crate::netlink::message::{read_text, read_u32};

/// `IPT_SO_GET_INFO` and `IPT_SO_GET_ENTRIES`. IPv6 uses the same numbers.
const GET_INFO: libc::c_int = 64;
const GET_ENTRIES: libc::c_int = 65;
const INFO_LEN: usize = 84;
/// Byte offset of the entries in an `IPT_SO_GET_ENTRIES` response.
const ENTRIES_OFFSET: usize = 40;
/// Byte offset of the name within a target.
const NAME_OFFSET: usize = 2;
/// Byte offset of the verdict within a target. A target that starts a chain has the chain's name there instead.
const VERDICT_OFFSET: usize = 32;
/// The name of the target that marks the start of a user-defined chain.
const CHAIN_START_TARGET: &str = "ERROR";
/// The kernel's encodings of verdicts. A jump is the offset of the chain's first rule.
const DROP: i32 = -1;
const ACCEPT: i32 = -2;
const RETURN: i32 = -5;
/// `IPT_INV_SRCIP`.
const NOT_SOURCE: u8 = 8;
/// Byte offset of the offsets of the built-in chains in an `IPT_SO_GET_INFO` response. Their policies' offsets follow.
const HOOKS_OFFSET: usize = 32 + 4;
/// The chains in which ufw applies its default reject policy to forwarded packets.
pub(super) const UFW_REJECT_CHAINS: [&str; 2] = ["ufw-reject-forward", "ufw6-reject-forward"];

struct LegacyFamily {
    program: &'static str,
    /// The file that lists the existing tables. Querying a table that is not listed would create it.
    names_path: &'static str,
    family: AddressFamily,
    level: libc::c_int,
    /// The offsets of the fields `iniface`, `invflags` and `target_offset` in an entry.
    interfaces_at: usize,
    negations_at: usize,
    target_at: usize,
}

static FAMILIES: [LegacyFamily; 2] = [
    LegacyFamily {
        program: "iptables-legacy",
        names_path: "/proc/thread-self/net/ip_tables_names",
        family: AddressFamily::INET,
        level: libc::SOL_IP,
        interfaces_at: 16,
        negations_at: 83,
        target_at: 88,
    },
    LegacyFamily {
        program: "ip6tables-legacy",
        names_path: "/proc/thread-self/net/ip6_tables_names",
        family: AddressFamily::INET6,
        level: libc::SOL_IPV6,
        interfaces_at: 64,
        negations_at: 132,
        target_at: 140,
    },
];

/// The iptables-legacy `filter` table of one address family.
pub(super) struct LegacyTable {
    /// The command that manages the table.
    pub program: &'static str,
    /// The raw `IPT_SO_GET_INFO` response.
    info: Vec<u8>,
    entries: Vec<u8>,
    layout: &'static LegacyFamily,
}

impl LegacyTable {
    /// Returns the existing tables. Skips a table that cannot be read, for example because it is being modified.
    pub fn all() -> impl Iterator<Item = Self> {
        FAMILIES.iter().filter_map(Self::read)
    }

    fn read(kind: &'static LegacyFamily) -> Option<Self> {
        let names = std::fs::read_to_string(kind.names_path).ok()?;
        names.lines().find(|name| *name == "filter")?;
        let socket = socket(kind.family, SocketType::DGRAM, None).ok()?;
        let info = query_table(&socket, kind.level, GET_INFO, INFO_LEN, None)?;
        let size = read_u32(&info, INFO_LEN - 4)?;
        let entries =
            query_table(&socket, kind.level, GET_ENTRIES, ENTRIES_OFFSET + usize::try_from(size).ok()?, Some(size))?;
        let entries = entries.get(ENTRIES_OFFSET..)?.to_vec();
        Some(Self { program: kind.program, info, entries, layout: kind })
    }

    /// Returns whether the built-in chain at `hook` has a drop policy.
    pub fn drops(&self, hook: u32) -> bool {
        let verdict = || {
            let policy = read_u32(&self.info, HOOKS_OFFSET + 20 + 4 * usize::try_from(hook).ok()?)?;
            let policy = self.entries.get(usize::try_from(policy).ok()?..)?;
            let target = u16::from_ne_bytes(policy.get(self.layout.target_at..)?.first_chunk().copied()?);
            read_u32(policy, usize::from(target) + VERDICT_OFFSET)
        };
        verdict().map(u32::cast_signed) == Some(DROP)
    }

    /// Returns the chain, if any, that blocks forwarded packets of interfaces with the name prefix `devices`.
    ///
    /// This is ufw's default reject chain, or `FORWARD` if its policy is drop and no rule mentions the interfaces.
    pub fn blocking_chain(&self, devices: &str) -> Option<&'static str> {
        let drops = || self.drops(FORWARD) && !contains_bytes(&self.entries, devices.as_bytes());
        UFW_REJECT_CHAINS
            .into_iter()
            .find(|chain| self.rejects(chain, devices))
            .or_else(|| drops().then_some("FORWARD"))
    }

    /// Returns whether a user-defined chain has a `REJECT` rule before any rule that mentions `devices`.
    fn rejects(&self, chain: &str, devices: &str) -> bool {
        let is = |target: &[u8], at: usize, name: &str| text_at(target, at) == name;
        let starts_chain = |target: &[u8]| is(target, NAME_OFFSET, CHAIN_START_TARGET);
        let remaining =
            self.rules().skip_while(|(_, target)| !(starts_chain(target) && is(target, VERDICT_OFFSET, chain))).skip(1);
        let mut own = remaining.take_while(|(_, target)| !starts_chain(target));
        let names = |rule: &[u8]| contains_bytes(rule, devices.as_bytes());
        own.find(|(rule, target)| names(rule) || is(target, NAME_OFFSET, "REJECT"))
            .is_some_and(|(rule, _)| !names(rule))
    }

    /// Returns the rules that a packet can reach from a chain. A policy counts as its chain's last rule.
    pub fn reachable_rules(&self, start: &str) -> Vec<RuleSummary> {
        let starts = self.chain_starts();
        let mut chains: BTreeMap<&str, Vec<RuleSummary>> = BTreeMap::new();
        let mut offset = 0;
        for (rule, target) in self.rules() {
            if let Some((_, chain)) = starts.range(..=offset).next_back() {
                chains.entry(chain).or_default().push(self.summarize(rule, target, &starts));
            }
            offset += rule.len();
        }

        let Ok(rules) = reachable(start, |chain| Ok::<_, Infallible>(chains.remove(chain).unwrap_or_default()));
        rules
    }

    /// Returns the name of each chain by the offset of its first rule.
    fn chain_starts(&self) -> BTreeMap<usize, String> {
        let built_in = [(INPUT, "INPUT"), (FORWARD, "FORWARD"), (super::host_rules::OUTPUT, "OUTPUT")];
        let start = |(hook, name): (u32, &str)| {
            Some((read_u32(&self.info, HOOKS_OFFSET + 4 * hook as usize)? as usize, name.to_owned()))
        };
        let mut starts: BTreeMap<usize, String> = built_in.into_iter().filter_map(start).collect();

        let mut offset = 0;
        for (rule, target) in self.rules() {
            offset += rule.len();
            if text_at(target, NAME_OFFSET) == CHAIN_START_TARGET {
                starts.insert(offset, text_at(target, VERDICT_OFFSET));
            }
        }
        starts
    }

    fn summarize(&self, rule: &[u8], target: &[u8], starts: &BTreeMap<usize, String>) -> RuleSummary {
        // The names of the input and the output interface are followed by their masks. A mask that includes the
        // terminating NUL is for an exact name.
        let interface = |index: usize| {
            let at = self.layout.interfaces_at + 16 * index;
            let name = Some(text_at(rule, at)).filter(|name| !name.is_empty())?;
            let is_exact = *rule.get(at + 32 + name.len())? != 0;
            let is_negated = rule.get(self.layout.negations_at)? & (1 << index) != 0;
            Some(InterfaceMatch { pattern: if is_exact { name } else { name + "+" }, is_negated })
        };

        let code = read_u32(target, VERDICT_OFFSET).map(u32::cast_signed);
        let verdict = match (text_at(target, NAME_OFFSET).as_str(), code) {
            ("REJECT", _) | ("", Some(DROP)) => Verdict::Deny,
            ("", Some(ACCEPT)) => Verdict::Accept,
            ("", Some(RETURN)) => Verdict::Return,
            ("", Some(to)) => {
                let chain = usize::try_from(to).ok().and_then(|to| starts.get(&to));
                chain.cloned().map_or(Verdict::Continue, Verdict::Jump)
            }
            _ => Verdict::Continue,
        };

        // The source and the destination address are followed by their masks, and those by the interfaces.
        let length = self.layout.interfaces_at / 4;
        let has_mask = rule.get(2 * length).is_some_and(|first| *first != 0);
        let is_listed = has_mask && rule.get(self.layout.negations_at).is_some_and(|it| it & NOT_SOURCE == 0);
        let sources = rule.get(..length).filter(|_| is_listed).and_then(|bytes| Sources::from_prefix(bytes, length));
        RuleSummary { input: interface(0), output: interface(1), sources, verdict, ..RuleSummary::default() }
    }

    /// Returns the rules of all chains, each with its target.
    fn rules(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = self.entries.as_slice();
        std::iter::from_fn(move || {
            let length = |at: usize| Some(usize::from(u16::from_ne_bytes(rest.get(at..)?.first_chunk().copied()?)));
            let target = length(self.layout.target_at)?;
            let entry_len = length(self.layout.target_at + 2)?;
            let (rule, remaining) = rest.split_at_checked(entry_len.max(1))?;
            rest = remaining;
            Some((rule, rule.get(target..)?))
        })
    }
}

fn text_at(bytes: &[u8], at: usize) -> String {
    bytes.get(at..).map(read_text).unwrap_or_default()
}

/// Returns whether the host has an iptables-legacy `filter` table.
pub(crate) fn has_legacy_tables() -> bool {
    LegacyTable::all().next().is_some()
}

/// Queries the `filter` table with `getsockopt` and returns a response of `length` bytes. `size` is the size of the
/// table's entries.
fn query_table(
    socket: &OwnedFd,
    level: libc::c_int,
    option: libc::c_int,
    length: usize,
    size: Option<u32>,
) -> Option<Vec<u8>> {
    let mut response = vec![0u8; length];
    response.get_mut(..6)?.copy_from_slice(b"filter");
    response.get_mut(32..36)?.copy_from_slice(&size.unwrap_or_default().to_ne_bytes());
    let mut length = libc::socklen_t::try_from(length).ok()?;
    // SAFETY: the kernel writes at most `length` bytes into the buffer, which has that length. Both outlive the call.
    let result =
        unsafe { libc::getsockopt(socket.as_raw_fd(), level, option, response.as_mut_ptr().cast(), &raw mut length) };
    (result == 0).then_some(response)
}

//! Dumps a table from the kernel for drift detection.

use std::collections::{BTreeMap, BTreeSet};

use super::encode::{self, ObjectNames};
use super::{family_name, nfgenmsg, nfproto};
use crate::Error;
use crate::hash::stable_hash;
use crate::netlink::message::{Attributes, NLM_F_DUMP, attribute, attributes, read_text};
use crate::netlink::socket::Netlink;
use crate::ruleset::{Ruleset, Set, TableFamily};

const GETTABLE: u16 = super::SUBSYSTEM | 1;
const GETCHAIN: u16 = super::SUBSYSTEM | 4;
const GETRULE: u16 = super::SUBSYSTEM | 7;
const GETSET: u16 = super::SUBSYSTEM | 10;
const GETSETELEM: u16 = super::SUBSYSTEM | 13;

/// The chains of a table, each with a hash of its hook and rules.
///
/// Kernels differ in how they encode rules, so only hashes from the same kernel are comparable.
pub type ChainDigests = BTreeMap<String, u64>;

/// Set elements, each encoded as its interval-end flag, key and value.
type Elements = BTreeSet<Vec<u8>>;

/// The chains and set elements of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableDump {
    chains: ChainDigests,
    sets: BTreeMap<String, Elements>,
}

impl TableDump {
    /// Builds the expected dump from a ruleset and the chain hashes that were read back after loading it.
    pub fn expected(ruleset: &Ruleset, chains: ChainDigests) -> Self {
        let sets = ruleset.sets.iter().map(|set| (set.name.clone(), encoded(set))).collect();
        Self { chains, sets }
    }

    /// Dumps the table of `ruleset` from the calling thread's network namespace.
    pub fn read(ruleset: &Ruleset) -> Result<Self, Error> {
        let table_family = ruleset.table_family;
        let table = ruleset.table.as_str();
        let chains = chains(table_family, table)?;
        let mut sets = BTreeMap::new();
        if !chains.is_empty() {
            for set in &ruleset.sets {
                sets.extend(elements(table_family, table, &set.name)?.map(|elements| (set.name.clone(), elements)));
            }
        }
        Ok(Self { chains, sets })
    }

    /// Returns one message for each difference between this expected dump and `found`.
    pub fn differences(&self, found: &Self, ruleset: &Ruleset) -> Vec<String> {
        let table = format!("table {} {}", family_name(ruleset.table_family), ruleset.table);
        if found.chains.is_empty() && !self.chains.is_empty() {
            return vec![format!("{table} is missing")];
        }

        let mut all = Vec::new();
        for (name, digest) in &self.chains {
            match found.chains.get(name) {
                None => all.push(format!("chain {name} of {table} is missing")),
                Some(other) if other != digest => all.push(format!("chain {name} of {table} was modified")),
                Some(_) => {}
            }
        }

        for (name, elements) in &self.sets {
            let Some(found) = found.sets.get(name) else {
                all.push(format!("set {name} of {table} is missing"));
                continue;
            };
            let missing = elements.difference(found).count();
            let unexpected = found.difference(elements).count();
            if (missing, unexpected) != (0, 0) {
                all.push(format!("set {name} of {table} has {missing} missing and {unexpected} unexpected elements"));
            }
        }
        all
    }
}

/// Returns whether the table of `ruleset` exists in the calling thread's network namespace.
pub(crate) fn table_exists(ruleset: &Ruleset) -> Result<bool, Error> {
    let header = nfgenmsg(nfproto(ruleset.table_family), 0);
    let name = |a: &mut Attributes| a.text(1, &ruleset.table);
    let result = Netlink::netfilter()?.query("tables", GETTABLE, 0, &header, name, |_| {});
    Ok(none_if_absent(result)?.is_some())
}

/// Returns the chain and set names in the table of `ruleset`. Both lists are empty if the table does not exist.
pub(super) fn names(ruleset: &Ruleset) -> Result<ObjectNames, Error> {
    let socket = Netlink::netfilter()?;
    let header = nfgenmsg(nfproto(ruleset.table_family), 0);
    let list = |what, kind, name| {
        let mut names = Vec::new();
        let each = |payload: &[u8]| {
            let text = |kind| attribute(payload.get(4..)?, kind).map(read_text);
            names.extend(text(name).filter(|_| text(1).as_ref() == Some(&ruleset.table)));
        };
        let listed = socket.query(what, kind, NLM_F_DUMP, &header, |_| {}, each);
        listed.map(|()| names)
    };
    Ok(ObjectNames { chains: list("chains", GETCHAIN, 3)?, sets: list("sets", GETSET, 2)? })
}

/// Returns the chain hashes of a table, or an empty map if the table does not exist.
pub(crate) fn chains(table_family: TableFamily, table: &str) -> Result<ChainDigests, Error> {
    let socket = Netlink::netfilter()?;
    let header = nfgenmsg(nfproto(table_family), 0);
    let mut found: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    let of_table = |payload: &[u8], name: u16| {
        let body = payload.get(4..)?;
        let text = |kind| attribute(body, kind).map(read_text);
        (text(1)? == table).then_some((text(name)?, body.to_vec()))
    };

    socket.query(
        "chains",
        GETCHAIN,
        NLM_F_DUMP,
        &header,
        |_| {},
        |payload| {
            // Attribute 3 is the chain's name. Hash the hook, policy and type, but not the reference count.
            let Some((name, body)) = of_table(payload, 3) else { return };
            let parts = [4, 5, 7].map(|kind| attribute(&body, kind).unwrap_or_default());
            found.insert(name, parts.concat());
        },
    )?;

    let request = |a: &mut Attributes| a.text(1, table);
    let rules = socket.query("rules", GETRULE, NLM_F_DUMP, &header, request, |payload| {
        let Some((chain, body)) = of_table(payload, 2) else { return };
        if let (Some(chain), Some(expressions)) = (found.get_mut(&chain), attribute(&body, 4)) {
            let fixed = attributes(expressions).filter(|(_, expression)| counter_packets(expression).is_none());
            chain.extend(fixed.flat_map(|(_, expression)| expression));
        }
    });

    none_if_absent(rules)?;
    Ok(found.into_iter().map(|(name, content)| (name, stable_hash(&[&content]))).collect())
}

/// Returns the number of packets that each counter in a chain has seen since the rules were last replaced. A chain that
/// does not exist has no counters.
pub(crate) fn counted_packets(table_family: TableFamily, table: &str, chain: &str) -> Result<Vec<u64>, Error> {
    let mut packets = Vec::new();
    let request = |a: &mut Attributes| {
        a.text(1, table);
        a.text(2, chain);
    };
    let header = nfgenmsg(nfproto(table_family), 0);
    let listed = Netlink::netfilter()?.query("rules", GETRULE, NLM_F_DUMP, &header, request, |payload| {
        let expressions = payload.get(4..).and_then(|body| attribute(body, 4)).unwrap_or_default();
        packets.extend(attributes(expressions).filter_map(|(_, expression)| counter_packets(expression)));
    });
    none_if_absent(listed).map(|_| packets)
}

/// Returns the packet count of an expression, or `None` if it is not a counter.
fn counter_packets(expression: &[u8]) -> Option<u64> {
    let data = attribute(expression, 2).filter(|_| attribute(expression, 1) == Some(b"counter\0"))?;
    Some(u64::from_be_bytes(attribute(data, 2)?.try_into().ok()?))
}

fn elements(table_family: TableFamily, table: &str, set: &str) -> Result<Option<Elements>, Error> {
    let mut found = Elements::new();
    let request = |a: &mut Attributes| {
        a.text(1, table);
        a.text(2, set);
    };
    let header = nfgenmsg(nfproto(table_family), 0);
    let listed = Netlink::netfilter()?.query("elements", GETSETELEM, NLM_F_DUMP, &header, request, |payload| {
        let list = payload.get(4..).and_then(|body| attribute(body, 3)).unwrap_or_default();
        found.extend(attributes(list).map(|(_, element)| normalize_element(element)));
    });
    Ok(none_if_absent(listed)?.map(|()| found))
}

/// Maps `ENOENT` to `Ok(None)`.
pub(super) fn none_if_absent<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::KernelRejected { source, .. }) if source.raw_os_error() == Some(libc::ENOENT) => Ok(None),
        other => other.map(Some),
    }
}

/// Encodes the elements of a set as they are sent to the kernel, and normalizes them.
fn encoded(set: &Set) -> Elements {
    let mut sent = Attributes::default();
    set.elements.iter().for_each(|element| encode::add_element(&mut sent, element));
    attributes(sent.as_bytes()).map(|(_, element)| normalize_element(element)).collect()
}

/// Reduces an element to its flags, key and value, without the netlink framing.
fn normalize_element(element: &[u8]) -> Vec<u8> {
    let value = |data: &[u8]| attribute(data, 1).map(<[u8]>::to_vec);
    // A verdict consists of a code and a chain name. Only the name is compared.
    let verdict = |data: &[u8]| Some(attribute(attribute(data, 2)?, 2)?.to_vec());
    let mut bytes = vec![attribute(element, 3).and_then(|flags| flags.last().copied()).unwrap_or_default()];
    bytes.extend(attribute(element, 1).and_then(value).unwrap_or_default());
    bytes.extend(attribute(element, 2).and_then(|data| value(data).or_else(|| verdict(data))).unwrap_or_default());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Family, fixtures};

    #[test]
    fn table_differences_name_the_changed_chain_or_set() {
        let ruleset = Ruleset { table: "orca_x".into(), ..Ruleset::new(Family::V4, &fixtures::plan()) };
        let chains: ChainDigests = ruleset.chains.iter().map(|chain| (chain.name.clone(), 1)).collect();
        let wanted = TableDump::expected(&ruleset, chains);
        let diff_after = |change: fn(&mut TableDump)| {
            let mut found = wanted.clone();
            change(&mut found);
            wanted.differences(&found, &ruleset)
        };
        assert_eq!(diff_after(|_| {}), [""; 0]);
        assert_eq!(diff_after(|found| found.chains.clear()), ["table ip orca_x is missing"]);
        assert_eq!(
            diff_after(|found| {
                found.chains.insert("forward".into(), 2);
                found.chains.remove("input");
            }),
            ["chain forward of table ip orca_x was modified", "chain input of table ip orca_x is missing"]
        );
        assert_eq!(
            diff_after(|found| {
                found.sets.get_mut("members").unwrap().clear();
                found.sets.get_mut("subnets").unwrap().insert(vec![1]);
                found.sets.remove("hairpin");
            }),
            [
                "set hairpin of table ip orca_x is missing",
                "set members of table ip orca_x has 4 missing and 0 unexpected elements",
                "set subnets of table ip orca_x has 0 missing and 1 unexpected elements"
            ]
        );
    }
}

//! Creates and removes the `FORWARD` chain of iptables-nft.
//!
//! Docker, libvirt and VPNs add their accept rules to that chain. Its policy can therefore deny all other forwarding,
//! whereas a denial in Orca's own table would override those rules.

use super::encode::{CHAIN_COMMENT, DELCHAIN, NEWCHAIN, user_data};
use super::host_rules::{ACCEPT, DROP, FORWARD, HostChain};
use super::{DELTABLE, NEWTABLE, TABLE_NAME, begin, commit, nfgenmsg, nfproto};
use crate::Error;
use crate::netlink::message::{Batch, NLM_F_CREATE};
use crate::plan::Family;
use crate::ruleset::TableFamily;

const TABLE: &str = "filter";
const CHAIN: &str = "FORWARD";
/// The comment of a chain that Orca has created.
const CREATED: &str = "created by orca";
/// Makes a deletion fail unless the object is empty.
const NLM_F_NONREC: u16 = 0x100;

/// Returns whether `chain` is the chain `name` of the `filter` table that iptables-nft uses for `family`.
pub(super) fn is_iptables_chain(chain: &HostChain, family: Family, name: &str) -> bool {
    chain.family == nfproto(TableFamily::Host(family)) && chain.table == TABLE && chain.name == name
}

/// Returns the `FORWARD` chain of a family.
pub(super) fn find(chains: &[HostChain], family: Family) -> Option<&HostChain> {
    chains.iter().find(|chain| is_iptables_chain(chain, family, CHAIN))
}

/// Returns the `FORWARD` chain of a family. Adds it to `batch` and to `chains` if it does not exist.
pub(super) fn ensure<'a>(batch: &mut Batch, chains: &'a mut Vec<HostChain>, family: Family) -> &'a mut HostChain {
    let index = chains.iter().position(|chain| is_iptables_chain(chain, family, CHAIN)).unwrap_or_else(|| {
        chains.push(create(batch, family));
        chains.len() - 1
    });
    &mut chains[index]
}

fn create(batch: &mut Batch, family: Family) -> HostChain {
    let family = nfproto(TableFamily::Host(family));
    let header = nfgenmsg(family, 0);
    batch.message("add table filter", NEWTABLE, NLM_F_CREATE, &header, |a| a.text(TABLE_NAME, TABLE));
    batch.message("add chain filter FORWARD", NEWCHAIN, NLM_F_CREATE, &header, |a| {
        a.text(1, TABLE);
        a.text(3, CHAIN);
        a.nest(4, |a| {
            a.be32(1, FORWARD);
            a.be32(2, 0); // priority
        });
        a.be32(5, ACCEPT);
        a.text(7, "filter");
        a.bytes(12, &user_data(CHAIN_COMMENT, CREATED));
    });

    let comment = CREATED.into();
    HostChain { family, table: TABLE.into(), name: CHAIN.into(), hook: Some(FORWARD), drops: false, comment }
}

/// Sets the policy of a chain to `drop`.
pub(super) fn deny_by_default(batch: &mut Batch, chain: &mut HostChain) {
    set_policy(batch, chain, DROP);
}

/// Sets the policy of a chain to `accept`.
pub(super) fn accept_by_default(batch: &mut Batch, chain: &mut HostChain) {
    set_policy(batch, chain, ACCEPT);
}

fn set_policy(batch: &mut Batch, chain: &mut HostChain, policy: u32) {
    chain.drops = policy == DROP;
    batch.message(format!("set the policy of chain {}", chain.label()), NEWCHAIN, 0, &nfgenmsg(chain.family, 0), |a| {
        a.text(1, &chain.table);
        a.text(3, &chain.name);
        a.be32(5, policy);
    });
}

/// Removes an empty chain if Orca has created it, and its table if nothing else is left there.
pub(super) fn remove_if_created(chain: &HostChain) -> Result<(), Error> {
    if chain.comment != CREATED {
        return Ok(());
    }

    let header = nfgenmsg(chain.family, 0);
    let mut batch = begin();
    batch.message("delete chain filter FORWARD", DELCHAIN, NLM_F_NONREC, &header, |a| {
        a.text(1, TABLE);
        a.text(3, CHAIN);
    });
    commit(batch)?;

    let mut batch = begin();
    batch.message("delete table filter", DELTABLE, NLM_F_NONREC, &header, |a| a.text(TABLE_NAME, TABLE));
    commit(batch).or_else(|error| if error.errno() == Some(libc::EBUSY) { Ok(()) } else { Err(error) })
}

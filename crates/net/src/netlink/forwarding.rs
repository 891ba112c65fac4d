//! Turns IP forwarding on, and remembers whether Orca or the host's administrator did so.
//!
//! The record is the `tag` of `lo`, a number that the kernel stores for any use. Like the setting itself, it belongs to
//! the network namespace, outlasts the daemon and a reload of the firewall, and ends with a reboot.

use std::collections::BTreeSet;

use super::{has_ipv6, read_sysctl, sysctl, sysctl_if_present};
use crate::Error;
use crate::plan::Family;

const TAG: &str = "net/ipv4/conf/lo/tag";
/// The upper half of a tag that Orca has written: "or" in ASCII. The lower half has one bit for each family.
const TAG_OWNER: u32 = 0x6f72_0000;

const fn forwarding_sysctl(family: Family) -> &'static str {
    match family {
        Family::V4 => "net/ipv4/ip_forward",
        Family::V6 => "net/ipv6/conf/all/forwarding",
    }
}

const fn tag_bit(family: Family) -> u32 {
    match family {
        Family::V4 => 1,
        Family::V6 => 2,
    }
}

/// Returns the name of the forwarding sysctl for an address family if forwarding is disabled.
pub fn disabled_forwarding_sysctl(family: Family) -> Option<&'static str> {
    Some(forwarding_sysctl(family)).filter(|name| read_sysctl(name) == Some(0))
}

/// Returns the families for which Orca has turned forwarding on since the host booted.
pub fn claimed_forwarding() -> BTreeSet<Family> {
    let tag = read_sysctl(TAG).filter(|tag| tag & !0xffff == TAG_OWNER).unwrap_or_default();
    Family::ALL.into_iter().filter(|family| tag & tag_bit(*family) != 0).collect()
}

/// Records that Orca is about to turn forwarding on.
pub fn claim_forwarding(family: Family) -> Result<(), Error> {
    write_claims(claimed_forwarding().into_iter().chain([family]))
}

/// Turns forwarding off again, and deletes the record.
pub fn release_forwarding(family: Family) -> Result<(), Error> {
    sysctl_if_present(forwarding_sysctl(family), "0")?;
    disown_forwarding(family)
}

/// Deletes the record, and leaves forwarding as it is.
pub fn disown_forwarding(family: Family) -> Result<(), Error> {
    write_claims(claimed_forwarding().into_iter().filter(|claimed| *claimed != family))
}

fn write_claims(families: impl Iterator<Item = Family>) -> Result<(), Error> {
    let tag = families.fold(0, |tag, family| tag | TAG_OWNER | tag_bit(family));
    sysctl(TAG, &tag.to_string())
}

/// Enables IP forwarding for an address family.
///
/// For IPv6, also sets `accept_ra` to 2 on the interfaces that currently accept router advertisements, because a
/// forwarding host would otherwise ignore them (see the kernel's ip-sysctl documentation).
pub fn enable_forwarding(family: Family) -> Result<(), Error> {
    if family == Family::V6 {
        keep_router_advertisements()?;
    }
    sysctl(forwarding_sysctl(family), "1")
}

fn keep_router_advertisements() -> Result<(), Error> {
    if !has_ipv6() {
        return Err(Error::NoIpv6);
    }

    for entry in std::fs::read_dir("/proc/sys/net/ipv6/conf").into_iter().flatten().flatten() {
        let device = entry.file_name().to_string_lossy().into_owned();
        let name = format!("net/ipv6/conf/{device}/accept_ra");
        // Change only existing interfaces. An interface created later must not accept advertisements from a container.
        if read_sysctl(&name) == Some(1) && device != "all" && device != "default" {
            sysctl_if_present(&name, "2")?;
        }
    }
    Ok(())
}

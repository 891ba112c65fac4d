//! The user and group IDs in a file's owner, ACLs and capabilities.
//!
//! A user namespace has only some IDs, and the kernel rejects the others with a bare `EINVAL`.

use std::io;

use sys::userns::{self, Range};

use crate::xattr::Attribute;

const CAPABILITY: &[u8] = b"security.capability";
/// The position of the version in a file's capabilities.
const VERSION_OFFSET: usize = 3;
/// The size of version 2. Version 3 appends the root user of the namespace in which the capabilities apply.
const VERSION_2_BYTES: usize = 20;

const ACL_HEADER_BYTES: usize = 4;
const ACL_USER: u8 = 2;
const ACL_GROUP: u8 = 8;

/// Checks that a file can have this owner. The error says how to get more IDs.
pub fn check_owner(uid: u32, gid: u32) -> io::Result<()> {
    check_uid(uid).and_then(|()| check_gid(gid))
}

/// Replaces the host's IDs of the namespace's creator with root, if they do not exist inside. A user with a high ID, as
/// from LDAP, could otherwise not copy their own files into a container.
pub fn creator_as_root(uid: u32, gid: u32) -> (u32, u32) {
    (as_root(uid, userns::uid_ranges()), as_root(gid, userns::gid_ranges()))
}

fn as_root(id: u32, ranges: &[Range]) -> u32 {
    let is_creator = userns::outside(ranges, 0) == Some(id);
    if is_creator && userns::outside(ranges, id).is_none() { 0 } else { id }
}

/// Like [`check_owner`], for the users and groups of an xattr that is an ACL.
pub fn check_acl((name, value): &Attribute) -> io::Result<()> {
    if !name.starts_with(b"system.posix_acl_") {
        return Ok(());
    }

    let (entries, _) = value.get(ACL_HEADER_BYTES..).unwrap_or_default().as_chunks::<8>();
    entries.iter().try_for_each(|entry| match *entry {
        [ACL_USER, 0, _, _, id @ ..] => check_uid(u32::from_le_bytes(id)),
        [ACL_GROUP, 0, _, _, id @ ..] => check_gid(u32::from_le_bytes(id)),
        _ => Ok(()),
    })
}

fn check_uid(uid: u32) -> io::Result<()> {
    check("user", uid, userns::uid_ranges(), "/etc/subuid")
}

fn check_gid(gid: u32) -> io::Result<()> {
    check("group", gid, userns::gid_ranges(), "/etc/subgid")
}

fn check(kind: &str, id: u32, ranges: &[Range], file: &str) -> io::Result<()> {
    if userns::outside(ranges, id).is_some() {
        return Ok(());
    }

    let count: u64 = ranges.iter().map(|range| u64::from(range.count)).sum();
    let missing = u64::from(id).saturating_sub(count) + 1;
    Err(io::Error::other(format!(
        "{kind} ID {id} is beyond the {count} IDs of the user namespace; use a lower ID, or {}",
        userns::more_ids_remedy(missing, file)
    )))
}

/// Returns the root user of version 3 capabilities (capabilities(7)).
fn capability_root((name, value): &Attribute) -> Option<u32> {
    let root: [u8; 4] = value.get(VERSION_2_BYTES..)?.try_into().ok()?;
    (name == CAPABILITY && value[VERSION_OFFSET] == 3).then_some(u32::from_le_bytes(root))
}

/// Returns whether an xattr has capabilities for a user namespace that cannot exist within this one. They would have no
/// effect, and cannot be stored.
pub fn is_foreign_capability(xattr: &Attribute) -> bool {
    capability_root(xattr).is_some_and(|root| !userns::maps_uid(root))
}

/// Makes the capabilities that a container's `root` has set apply on any host. The kernel does the same for the root of
/// the reader's own namespace.
pub fn make_capability_portable(xattr: &mut Attribute, root: u32) {
    if capability_root(xattr) == Some(root) {
        let (_, value) = xattr;
        value.truncate(VERSION_2_BYTES);
        value[VERSION_OFFSET] = 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn xattr(name: &[u8], words: &[u32]) -> Attribute {
        (name.to_vec(), words.iter().flat_map(|word| word.to_le_bytes()).collect())
    }

    #[test]
    fn error_says_how_many_ids_are_missing() {
        let ranges = userns::parse("0 1000 1\n1 100000 65536\n");
        check("user", 65_536, &ranges, "/etc/subuid").unwrap();

        let error = check("user", 65_546, &ranges, "/etc/subuid").unwrap_err().to_string();
        assert!(error.contains("of 10 unused IDs"), "{error}");
    }

    #[test]
    fn creator_becomes_root_only_if_its_id_is_not_mapped() {
        let high = userns::parse("0 1234567 1\n1 100000 65536\n");
        assert_eq!(as_root(1_234_567, &high), 0);
        assert_eq!(as_root(1_234_568, &high), 1_234_568);
        assert_eq!(as_root(1000, &userns::parse("0 1000 1\n1 100000 65536\n")), 1000);
    }

    #[test]
    fn only_named_acl_entries_have_ids() {
        let acl = |tag: u32| check_acl(&xattr(b"system.posix_acl_access", &[2, tag, u32::MAX]));
        acl(1).unwrap();
        assert!(acl(2).unwrap_err().to_string().contains("/etc/subuid"));
        assert!(acl(8).unwrap_err().to_string().contains("/etc/subgid"));
    }

    #[test]
    fn only_capabilities_of_the_container_root_become_portable() {
        let original = xattr(CAPABILITY, &[0x0300_0001, 0x2000, 0, 0, 0, 100_000]);
        let mut converted = original.clone();
        make_capability_portable(&mut converted, 0);
        assert_eq!(converted, original);

        make_capability_portable(&mut converted, 100_000);
        assert_eq!(converted, xattr(CAPABILITY, &[0x0200_0001, 0x2000, 0, 0, 0]));
    }
}

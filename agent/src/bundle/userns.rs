//! User namespace remapping (`--userns-remap`). Selects the subordinate IDs for containers. Also moves host paths into
//! a staging directory, where the container's unprivileged init process can reach them. Pure.

use std::path::{Path, PathBuf};

use model::shim::{IdMap, IdRange, StagedBind};
use model::{ContainerSpec, IpcMode, MountSource, NetworkMode, PidMode, Propagation, Setting, UsernsMode};
use oci_spec::runtime::{LinuxIdMapping, LinuxIdMappingBuilder, LinuxNamespaceType, Spec};

use super::{HostInfo, KeepId, invalid_spec};
use crate::{Error, Result};

/// The user whose subordinate IDs `--userns-remap default` uses, as in Docker.
pub const DEFAULT_USER: &str = "dockremap";
/// The size of the subordinate ID range that Orca reserves, and the lowest ID at which the range may start. Both match
/// useradd(8).
const SUBID_COUNT: u32 = 65_536;
const SUBID_MIN: u32 = 100_000;
/// The maximum number of lines that the kernel accepts in an ID map (user_namespaces(7)).
const RANGES_MAX: usize = 340;

/// The contents of the files that define users, groups and their subordinate IDs.
#[derive(Debug, Clone, Copy, Default)]
pub struct IdFiles<'a> {
    /// The contents of `/etc/passwd` (passwd(5)).
    pub passwd: &'a str,
    /// The contents of `/etc/group` (group(5)).
    pub group: &'a str,
    /// The contents of `/etc/subuid` (subuid(5)).
    pub subuid: &'a str,
    /// The contents of `/etc/subgid` (subgid(5)).
    pub subgid: &'a str,
}

/// Returns the ID mappings for `--userns-remap default|USER[:GROUP]|UID[:GID]`.
///
/// # Errors
/// Returns an error that names the file in which an entry is missing or invalid.
pub fn remap(wanted: &str, from: IdFiles<'_>) -> Result<IdMap> {
    let bad = |reason: String| invalid_spec(Setting::UsernsRemap, wanted, reason);
    let (user, group) = match wanted {
        "default" => (DEFAULT_USER, DEFAULT_USER),
        _ => wanted.split_once(':').unwrap_or((wanted, wanted)),
    };
    if user.is_empty() || group.is_empty() {
        return Err(bad("expected default, USER[:GROUP] or UID[:GID]".into()));
    }

    let (user, group) = if wanted == "default" {
        (vec![user.to_owned()], vec![group.to_owned()])
    } else {
        let user = name_and_id(user, from.passwd).ok_or_else(|| bad(format!("/etc/passwd has no user {user}")))?;
        let group = name_and_id(group, from.group).ok_or_else(|| bad(format!("/etc/group has no group {group}")))?;
        (user, group)
    };

    let map = IdMap {
        uids: ranges(&user, from.subuid).map_err(|reason| bad(format!("/etc/subuid {reason}")))?,
        gids: ranges(&group, from.subgid).map_err(|reason| bad(format!("/etc/subgid {reason}")))?,
    };
    Ok(map)
}

/// Looks up a user or group and returns `[name, numeric ID]`, because a subuid(5) entry may use either form.
fn name_and_id(wanted: &str, text: &str) -> Option<Vec<String>> {
    text.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let id = fields.nth(1)?;
        (name == wanted || id == wanted).then(|| vec![name.to_owned(), id.to_owned()])
    })
}

struct SubordinateRange<'a> {
    owner: &'a str,
    first: u32,
    count: u32,
}

/// Parses lines of the form `OWNER:SUBID_MIN:SUBID_COUNT`, skipping malformed lines.
fn parse_subordinate_ranges(text: &str) -> impl Iterator<Item = SubordinateRange<'_>> {
    text.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let owner = fields.next()?;
        let first = fields.next()?.trim().parse().ok()?;
        let count = fields.next()?.trim().parse().ok()?;
        Some(SubordinateRange { owner, first, count })
    })
}

/// Maps the owner's subordinate ranges to consecutive container IDs starting at 0, as Docker does.
fn ranges(owner: &[String], text: &str) -> Result<Vec<IdRange>, String> {
    let mut next = 0u32;
    let mut found = Vec::new();
    for range in
        parse_subordinate_ranges(text).filter(|range| owner.iter().any(|name| name == range.owner) && range.count > 0)
    {
        if range.first == 0 {
            return Err(format!(
                "gives {} a range that includes the host's root ID, which containers must not have",
                range.owner
            ));
        }
        let too_many = || format!("gives {} a range that exceeds the maximum ID", range.owner);
        range.first.checked_add(range.count).ok_or_else(too_many)?;
        found.push(IdRange { container: next, host: range.first, count: range.count });
        next = next.checked_add(range.count).ok_or_else(too_many)?;
    }

    match found.len() {
        0 => Err(format!(
            "has no ids for {}: add the line {0}:{SUBID_MIN}:{SUBID_COUNT}",
            owner.first().map_or("", String::as_str)
        )),
        count if count > RANGES_MAX => Err(format!("has {count} ranges, but the kernel allows at most {RANGES_MAX}")),
        _ => Ok(found),
    }
}

/// Returns the ranges that the subuid(5) text grants to any of the names in `owner`.
#[must_use]
pub fn granted_ids(owner: &[String], text: &str) -> Vec<std::ops::Range<u32>> {
    let owned = parse_subordinate_ranges(text).filter(|range| owner.iter().any(|name| name == range.owner));
    owned.map(|range| range.first..range.first.saturating_add(range.count)).collect()
}

/// Returns the ID at which a new range can start, above all ranges in the subuid(5) text.
#[must_use]
pub fn first_free_id(text: &str) -> u32 {
    parse_subordinate_ranges(text).map(|range| range.first.saturating_add(range.count)).fold(SUBID_MIN, u32::max)
}

/// Returns a subuid or subgid line that reserves IDs for [`DEFAULT_USER`] above all existing ranges. Returns `None` if
/// that user already has a range or no IDs are left.
#[must_use]
pub fn reservation(text: &str) -> Option<String> {
    if parse_subordinate_ranges(text).any(|range| range.owner == DEFAULT_USER) {
        return None;
    }
    let first = first_free_id(text);
    first.checked_add(SUBID_COUNT)?;
    let before = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    Some(format!("{before}{DEFAULT_USER}:{first}:{SUBID_COUNT}\n"))
}

/// Returns the container's ID mappings, or `None` if it uses the host's user namespace.
#[must_use]
pub fn id_map(spec: &ContainerSpec, host: &HostInfo) -> Option<IdMap> {
    let remapped = || host.users.clone().filter(|_| spec.userns != UsernsMode::Host);
    KeepId::of(spec, host).map(|kept| kept.map).or_else(remapped)
}

/// Rejects options that are incompatible with user namespace remapping. Uses Docker's messages for the options that
/// Docker also rejects.
pub fn check(spec: &ContainerSpec, network: &NetworkMode, host: &HostInfo) -> Result<()> {
    if id_map(spec, host).is_none() {
        return Ok(());
    }

    let host_users = "run the container with --userns host";
    for mount in &spec.mounts {
        if let MountSource::Bind { path, propagation: Propagation::Shared | Propagation::Rshared, .. } = &mount.source {
            let reason = format!("mounts cannot propagate from a user namespace to the host: {host_users}");
            return Err(invalid_spec(Setting::SharedBindMount, path, reason));
        }
    }

    // With `keep-id`, the remaining options work as in any other rootless container.
    if KeepId::of(spec, host).is_some() {
        return Ok(());
    }

    if spec.privileged {
        let reason = format!("privileged mode is incompatible with user namespaces: {host_users}");
        return Err(invalid_spec(Setting::Privileged, true, reason));
    }

    if *network == NetworkMode::Host {
        let reason =
            format!("cannot share the host's network namespace when user namespaces are enabled: {host_users}");
        return Err(invalid_spec(Setting::Network, "host", reason));
    }

    if spec.pid == PidMode::Host {
        let reason = format!("cannot share the host PID namespace when user namespaces are enabled: {host_users}");
        return Err(invalid_spec(Setting::Pid, "host", reason));
    }

    if spec.ipc == IpcMode::Host {
        let reason = format!("cannot share the host's IPC namespace when user namespaces are enabled: {host_users}");
        return Err(invalid_spec(Setting::Ipc, "host", reason));
    }

    for mount in &spec.mounts {
        if let MountSource::Image { image, .. } = &mount.source {
            let reason =
                format!("the image's files would have unmapped owners in the container's user namespace: {host_users}");
            return Err(invalid_spec(Setting::ImageMount, image, reason));
        }
    }
    Ok(())
}

/// Checks that `map` covers `uid` and all of `gids`.
pub fn check_ids(map: &IdMap, uid: u32, gids: impl IntoIterator<Item = u32>) -> Result<()> {
    let reason = "the ID is not mapped in the container's user namespace: extend the remapped user's ranges in /etc/subuid and /etc/subgid, or use --userns host";
    if map.uid(uid).is_none() {
        return Err(invalid_spec(Setting::User, uid, reason));
    }
    match gids.into_iter().find(|gid| map.gid(*gid).is_none()) {
        Some(gid) => Err(invalid_spec(Setting::Group, gid, reason)),
        None => Ok(()),
    }
}

/// Converts ID ranges to OCI ID mappings.
pub(super) fn mappings(ranges: &[IdRange]) -> Result<Vec<LinuxIdMapping>> {
    let one = |range: &IdRange| {
        let builder = LinuxIdMappingBuilder::default().container_id(range.container).host_id(range.host);
        Ok::<_, Error>(builder.size(range.count).build()?)
    };
    ranges.iter().map(one).collect()
}

/// Returns the rootfs path of a container with a user namespace, inside the staging directory.
#[must_use]
pub fn staged_root(stage: &Path) -> PathBuf {
    stage.join("rootfs")
}

/// Whether the files of a mount source are owned by host IDs or container IDs, which decides whether the mount is
/// idmapped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ownership {
    /// The files have host IDs and are mounted without an ID mapping.
    Host,
    /// The source is a host path whose files have container IDs. The mount is idmapped.
    Bind,
    /// The source is a volume whose files have container IDs. The mount is idmapped.
    Volume,
}

/// Rewrites the host paths in `config` to paths in the staging directory, and returns the bind mounts that the shim
/// must create there. `ids` returns the [`Ownership`] of each mount source.
///
/// # Errors
/// Never fails for a configuration built by [`super::runtime_spec`].
pub fn stage_host_paths(config: &mut Spec, stage: &Path, ids: impl Fn(&Path) -> Ownership) -> Result<Vec<StagedBind>> {
    let mut binds = Vec::new();
    let mut mounts = config.mounts().clone().unwrap_or_default();
    for mount in &mut mounts {
        let source = mount.source().clone().filter(|_| mount.typ().as_deref() == Some("bind"));
        if let Some(source) = source {
            let target = stage.join("binds").join(binds.len().to_string());
            mount.set_source(Some(target.clone()));
            let ids = ids(&source);
            let idmapped = ids != Ownership::Host;
            let volume = ids == Ownership::Volume;
            binds.push(StagedBind { source, target, idmapped, volume, namespace: false });
        }
    }

    config.set_mounts(Some(mounts));
    let mut linux = config.linux().clone().ok_or(Error::NamespaceOwnerNotRunning)?;
    let mut namespaces = linux.namespaces().clone().unwrap_or_default();
    for namespace in &mut namespaces {
        // The user namespace needs no staging, because it is entered first, with host privileges.
        let path = namespace.path().clone().filter(|_| namespace.typ() != LinuxNamespaceType::User);
        if let Some(source) = path {
            let target = stage.join("namespaces").join(namespace.typ().to_string());
            namespace.set_path(Some(target.clone()));
            binds.push(StagedBind { source, target, idmapped: false, volume: false, namespace: true });
        }
    }

    linux.set_namespaces(Some(namespaces));
    config.set_linux(Some(linux));
    Ok(binds)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FROM: IdFiles<'_> = IdFiles {
        passwd: "root:x:0:0::/:\nalice:x:1000:1000::/home/alice:/bin/sh\nbob:x:1001:1001::/:\n",
        group: "root:x:0:\nalice:x:1000:\nstaff:x:50:\n",
        subuid: "alice:100000:65536\nalice:300000:10\n1001:400000:5\nroot:0:9\n",
        subgid: "staff:200000:65536\nalice:500000:65536\nalice:5:0\n",
    };

    fn range(container: u32, host: u32, count: u32) -> IdRange {
        IdRange { container, host, count }
    }

    #[test]
    fn id_map_is_read_from_subuid_and_subgid() {
        let map = remap("alice:staff", FROM).unwrap();
        assert_eq!(map.uids, [range(0, 100_000, 65_536), range(65_536, 300_000, 10)]);
        assert_eq!(map.gids, [range(0, 200_000, 65_536)]);
        assert_eq!(remap("1000:50", FROM).unwrap(), map);
        assert_eq!(remap("alice", FROM).unwrap().gids, [range(0, 500_000, 65_536)]);
        assert_eq!(
            remap("bob:staff", FROM).unwrap().uids,
            [range(0, 400_000, 5)],
            "ranges can be listed under the numeric ID"
        );

        for (wanted, why) in [
            ("nobody", "/etc/passwd has no user nobody"),
            ("alice:wheel", "/etc/group has no group wheel"),
            ("bob:root", "/etc/subgid has no ids for root"),
            ("root:staff", "the host's root"),
            ("default", "/etc/subuid has no ids for dockremap"),
            (":", "expected default"),
            ("", "expected default"),
        ] {
            let error = remap(wanted, FROM).unwrap_err().to_string();
            assert!(error.contains(why), "{wanted}: {error}");
            assert!(error.contains("--userns-remap"), "{wanted}: {error}");
        }

        let subuid = "alice:4294967295:2\n";
        assert!(remap("alice", IdFiles { subuid, ..FROM }).unwrap_err().to_string().contains("exceeds the maximum ID"));
    }

    #[test]
    fn default_user_gets_unused_id_range() {
        assert_eq!(reservation("").unwrap(), "dockremap:100000:65536\n");
        assert_eq!(reservation("alice:100000:65536\nbob:165536:65536").unwrap(), "\ndockremap:231072:65536\n");
        assert_eq!(reservation("dockremap:500000:65536\n"), None);
        assert_eq!(reservation("alice:4294900000:65536\n"), None, "no IDs are left");
        let line = reservation("junk\n#:x:y\n").unwrap();
        let map = remap("default", IdFiles { subuid: &line, subgid: &line, ..FROM }).unwrap();
        assert_eq!(map.root(), Some((100_000, 100_000)));
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_id_files_do_not_panic(wanted in "[a-z0-9:]{0,9}", subuid in "[a-c0-9:\n]{0,60}") {
            let from = IdFiles { passwd: &subuid, group: &subuid, subuid: &subuid, subgid: &subuid };
            let _ = remap(&wanted, from);
            let _ = reservation(&subuid);
        }
    }
}

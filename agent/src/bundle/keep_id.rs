//! `--userns keep-id`: the user of a rootless daemon is an ordinary user in the container, instead of its root. Pure.
//!
//! The user and root swap their IDs. Podman shifts all lower IDs instead, so its containers with and without `keep-id`
//! disagree about the owners of more files in a shared volume.

use model::shim::{IdMap, IdRange};
use model::user::UserDatabase;
use model::{ContainerSpec, UsernsMode};
use oci::manifest::RunConfig;

use super::HostInfo;

/// The IDs of a container with `keep-id`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeepId {
    /// The user's UID in the container.
    pub uid: u32,
    /// The user's GID in the container.
    pub gid: u32,
    /// The mapping from the container's IDs to those of the daemon's user namespace.
    pub map: IdMap,
}

impl KeepId {
    /// Returns the container's IDs, or `None` if it has another mode or the daemon runs as root.
    pub fn of(spec: &ContainerSpec, host: &HostInfo) -> Option<Self> {
        let UsernsMode::KeepId { uid, gid } = spec.userns else { return None };
        let user = host.rootless?;
        let available = &host.unprivileged.as_ref()?.ids;

        let uid = uid.unwrap_or(user.uid);
        let gid = gid.unwrap_or(user.gid);
        let map = IdMap { uids: swap_with_root(uid, &available.uids), gids: swap_with_root(gid, &available.gids) };
        Some(Self { uid, gid, map })
    }

    /// Returns the name and new content of each file in `/etc` that lacks an entry for the user.
    pub fn account_files(&self, image: &UserDatabase, name: &str, home: &str) -> Vec<(&'static str, String)> {
        let Self { uid, gid, .. } = *self;
        let home = if home.contains([':', '\n']) { "/" } else { home };
        let append = |text: &str, entry: String| {
            let separator = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
            format!("{text}{separator}{entry}\n")
        };

        let mut files = Vec::new();
        if image.user_name(uid).is_none() {
            files.push(("passwd", append(&image.passwd, format!("{name}:*:{uid}:{gid}::{home}:/bin/sh"))));
        }
        if image.group_name(gid).is_none() {
            files.push(("group", append(&image.group, format!("{name}:x:{gid}:"))));
        }
        files
    }
}

/// Returns the container's user, as `name|uid[:group|gid]`. The user of `keep-id` replaces that of the image.
pub fn user(spec: &ContainerSpec, image: &RunConfig, host: &HostInfo) -> String {
    let kept = || KeepId::of(spec, host).map(|kept| format!("{}:{}", kept.uid, kept.gid));
    spec.user.clone().or_else(kept).unwrap_or_else(|| image.user.clone())
}

/// Maps `id` to 0, 0 to `id`, and the other `available` IDs to themselves. If `id` is beyond them, as is common with
/// LDAP, root gets the last one.
fn swap_with_root(id: u32, available: &[IdRange]) -> Vec<IdRange> {
    let end = |range: &IdRange| range.container.saturating_add(range.count);
    let root = id.min(available.iter().map(end).max().unwrap_or(0).saturating_sub(1));

    let mut ranges = vec![IdRange { container: id, host: 0, count: 1 }];
    if root != 0 {
        ranges.push(IdRange { container: 0, host: root, count: 1 });
    }

    // The kernel rejects a range that spans two ranges of the parent namespace.
    for range in available {
        let below = range.container.max(1)..end(range).min(root);
        let above = range.container.max(root + 1)..end(range);
        let parts = [below, above].into_iter().filter(|part| part.start < part.end);
        ranges.extend(parts.map(|it| IdRange { container: it.start, host: it.start, count: it.end - it.start }));
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    fn swapped(id: u32) -> Vec<(u32, u32, u32)> {
        let available = [(0, 1), (1, 10), (11, 10)].map(|(container, count)| IdRange { container, host: 0, count });
        swap_with_root(id, &available).into_iter().map(|it| (it.container, it.host, it.count)).collect()
    }

    #[test]
    fn only_the_user_and_root_change_their_ids() {
        assert_eq!(swapped(5), [(5, 0, 1), (0, 5, 1), (1, 1, 4), (6, 6, 5), (11, 11, 10)]);
        assert_eq!(swapped(900), [(900, 0, 1), (0, 20, 1), (1, 1, 10), (11, 11, 9)]);
        assert_eq!(swapped(0), [(0, 0, 1), (1, 1, 10), (11, 11, 10)]);
    }

    #[test]
    fn only_missing_accounts_are_added() {
        let image = UserDatabase { passwd: "root:x:0:0::/:".into(), group: "staff:x:8:\n".into() };
        let files = KeepId { uid: 7, gid: 8, map: IdMap::default() }.account_files(&image, "ann", "/a\nb");
        assert_eq!(files, [("passwd", "root:x:0:0::/:\nann:*:7:8::/:/bin/sh\n".to_owned())]);
    }
}

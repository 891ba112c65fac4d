//! Resolves `name|uid[:group|gid]` against a container's passwd(5) and group(5) files, by Docker's rules.
//!
//! This is the only user resolver: `run`, `exec`, health checks, hooks, builds and secret owners all use it.
//! getpwnam(3) is never called, because it would read the host's files or load the image's NSS modules.

/// The largest user or group id that Docker accepts. The limit matters because setresuid(2) treats 2^32-1 as
/// "unchanged", which would leave a process running as root (CVE-2024-40635).
pub const MAX_ID: u32 = i32::MAX as u32;

/// The largest passwd or group file that is read, in bytes.
pub const MAX_DATABASE_BYTES: u64 = 8 << 20;

/// The numeric identity of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecUser {
    /// User id, at most [`MAX_ID`].
    pub uid: u32,
    /// Primary group id, at most [`MAX_ID`].
    pub gid: u32,
    /// Supplementary groups: the primary group and, unless a group was named, the groups that list the user. The
    /// primary group is included so that a setgid program cannot drop a group that files deny access to
    /// (CVE-2022-36109).
    pub additional_gids: Vec<u32>,
}

/// A user or group that cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid user {spec:?}: {reason}")]
pub struct UserError {
    /// The user or group as it was given.
    pub spec: String,
    /// Why it was rejected.
    pub reason: String,
}

/// The contents of a container's `/etc/passwd` and `/etc/group`. A missing file is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserDatabase {
    /// The text of `/etc/passwd`.
    pub passwd: String,
    /// The text of `/etc/group`.
    pub group: String,
}

struct PasswdEntry<'a> {
    name: &'a str,
    uid: Id,
    gid: Id,
    home: &'a str,
}

struct GroupEntry<'a> {
    name: &'a str,
    gid: Id,
    members: &'a str,
}

impl UserDatabase {
    /// Resolves `spec`, given as `name|uid[:group|gid]`. An empty `spec` means root.
    ///
    /// A number is always used as the id, even if an entry has that number as its name. A uid without a passwd entry
    /// gets gid 0.
    ///
    /// # Errors
    /// Returns [`UserError`] if a name has no entry, or if `spec` or a matching entry contains an id above [`MAX_ID`].
    pub fn resolve(&self, spec: &str) -> Result<ExecUser, UserError> {
        self.find_user(spec).map_err(|reason| UserError { spec: spec.to_owned(), reason })
    }

    /// Resolves a group name or number, as `--group-add` takes it.
    ///
    /// # Errors
    /// Returns [`UserError`] for a name without an entry, and for an id above [`MAX_ID`].
    pub fn resolve_group(&self, spec: &str) -> Result<u32, UserError> {
        self.find_group(spec).map_err(|reason| UserError { spec: spec.to_owned(), reason })
    }

    /// Returns the home directory of `uid`, or `/` if it has none.
    #[must_use]
    pub fn home(&self, uid: u32) -> &str {
        let entry = self.users().find(|entry| entry.uid == Id::Valid(uid));
        entry.map(|entry| entry.home).filter(|home| !home.is_empty()).unwrap_or("/")
    }

    /// Returns the name of `uid`, if it has an entry.
    #[must_use]
    pub fn user_name(&self, uid: u32) -> Option<&str> {
        self.users().find(|entry| entry.uid == Id::Valid(uid)).map(|entry| entry.name)
    }

    /// Returns the name of `gid`, if it has an entry.
    #[must_use]
    pub fn group_name(&self, gid: u32) -> Option<&str> {
        self.groups().find(|entry| entry.gid == Id::Valid(gid)).map(|entry| entry.name)
    }

    fn find_user(&self, spec: &str) -> Result<ExecUser, String> {
        let (user, group) = spec.split_once(':').unwrap_or((spec, ""));
        let user = if user.is_empty() { "0" } else { user };
        let (uid, entry) = match Id::parse(user) {
            Some(id) => (id.checked()?, self.users().find(|entry| entry.uid == id)),
            None => {
                let missing = || format!("unable to find user {user}: no matching entries in passwd file");
                let entry = self.users().find(|entry| entry.name == user).ok_or_else(missing)?;
                (entry.uid.checked()?, Some(entry))
            }
        };

        if !group.is_empty() {
            let gid = self.find_group(group)?;
            return Ok(ExecUser { uid, gid, additional_gids: vec![gid] });
        }

        let Some(entry) = entry else { return Ok(ExecUser { uid, gid: 0, additional_gids: vec![0] }) };
        let gid = entry.gid.checked()?;
        let mut additional_gids = vec![gid];
        let lists_user =
            |group: &GroupEntry<'_>| group.members.split(',').any(|member| !member.is_empty() && member == entry.name);
        for group in self.groups().filter(lists_user).filter(|group| group.gid != entry.gid) {
            additional_gids.push(group.gid.checked()?);
        }
        Ok(ExecUser { uid, gid, additional_gids })
    }

    fn find_group(&self, spec: &str) -> Result<u32, String> {
        let id = Id::parse(spec).or_else(|| self.groups().find(|entry| entry.name == spec).map(|entry| entry.gid));
        id.ok_or_else(|| format!("unable to find group {spec}: no matching entries in group file"))?.checked()
    }

    /// Returns the entries of the passwd file. Skips malformed lines, as libc does.
    fn users(&self) -> impl Iterator<Item = PasswdEntry<'_>> {
        self.passwd.lines().filter_map(|line| {
            let mut fields = line.trim().split(':');
            let name = fields.next()?;
            let uid = Id::parse(fields.nth(1)?)?;
            let gid = Id::parse(fields.next()?)?;
            Some(PasswdEntry { name, uid, gid, home: fields.nth(1).unwrap_or("") })
        })
    }

    fn groups(&self) -> impl Iterator<Item = GroupEntry<'_>> {
        self.group.lines().filter_map(|line| {
            let mut fields = line.trim().split(':');
            let name = fields.next()?;
            let gid = Id::parse(fields.nth(1)?)?;
            Some(GroupEntry { name, gid, members: fields.next().unwrap_or("") })
        })
    }
}

/// Checks the range of the numbers in `name|uid[:group|gid]`, which needs no database.
pub(crate) fn check_ids(spec: &str) -> Result<(), String> {
    spec.splitn(2, ':').filter_map(Id::parse).try_for_each(|id| id.checked().map(drop))
}

/// A numeric user or group id, which may be out of range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Id {
    Valid(u32),
    OutOfRange,
}

impl Id {
    /// Parses a numeric id, or returns `None` if `text` is a name. A leading sign counts as part of a number, as in
    /// Go's `strconv.Atoi`.
    fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Some(text.parse().ok().filter(|id| *id <= MAX_ID).map_or(Self::OutOfRange, Self::Valid))
    }

    fn checked(self) -> Result<u32, String> {
        match self {
            Self::Valid(id) => Ok(id),
            Self::OutOfRange => Err(format!("uids and gids must be in range 0-{MAX_ID}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn database() -> UserDatabase {
        let passwd = "root:x:0:0:root:/root:/bin/sh\n# comment\nbad line\nwww:x:33:34:www:/var/www:/bin/false\n\
            nohome:x:40:40::\n1000:x:0:0::/:\n-1:x:0:0::/:\nbig:x:4294967295:1::/:\nbiggid:x:50:4294967296::/:\n\
            member:x:51:51::/:\n";
        let group = "root:x:0:root\nwww:x:34:\nadm:x:4:root,www\nvideo:x:44:www\nbad\n1001:x:0:\n\
            huge:x:2147483648:member\n";
        UserDatabase { passwd: passwd.into(), group: group.into() }
    }

    fn resolved(spec: &str) -> (u32, u32, Vec<u32>) {
        let user = database().resolve(spec).unwrap();
        (user.uid, user.gid, user.additional_gids)
    }

    #[test]
    fn users_resolve_as_in_docker() {
        assert_eq!(resolved(""), (0, 0, vec![0, 4]));
        assert_eq!(resolved("www"), (33, 34, vec![34, 4, 44]));
        assert_eq!(resolved("33"), (33, 34, vec![34, 4, 44]));
        assert_eq!(resolved("www:adm"), (33, 4, vec![4]));
        assert_eq!(resolved(":video"), (0, 44, vec![44]));
        assert_eq!(["adm", "77"].map(|spec| database().resolve_group(spec).unwrap()), [4, 77]);
        assert_eq!([33, 40, 7].map(|uid| database().home(uid).to_owned()), ["/var/www", "/", "/"]);
    }

    #[test]
    fn numeric_user_is_never_looked_up_as_a_name() {
        assert_eq!(resolved("1000"), (1000, 0, vec![0]));
        assert_eq!(resolved("+1000"), (1000, 0, vec![0]));
        assert_eq!(resolved("1000:1001"), (1000, 1001, vec![1001]));
    }

    #[test]
    fn unknown_names_and_ids_out_of_range_are_rejected() {
        let message = |spec| database().resolve(spec).unwrap_err().to_string();
        assert!(message("nobody").contains("unable to find user nobody"));
        assert!(message("www:nogroup").contains("unable to find group nogroup"));
        for spec in ["2147483648", "4294967295", "-1", "0:99999999999", "big", "biggid", "50", "0:huge", "member"] {
            assert!(message(spec).contains("must be in range 0-2147483647"), "{spec}");
        }
        assert_eq!(resolved("2147483647").0, MAX_ID);
    }

    proptest! {
        #[test]
        fn numeric_user_ignores_passwd_contents(uid in 0..20u32, passwd in "([0-9]{1,2}:x:[0-9]{1,11}:[0-9]\n){0,20}") {
            let user = UserDatabase { passwd, group: String::new() }.resolve(&uid.to_string()).unwrap();
            prop_assert_eq!(user.uid, uid);
        }

        #[test]
        fn arbitrary_input_never_panics(spec in ".{0,20}", passwd in "[a-z0-9:\n]{0,80}", group in "[a-z0-9:,\n]{0,80}") {
            let _ = UserDatabase { passwd, group }.resolve(&spec);
        }
    }
}

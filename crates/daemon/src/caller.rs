//! Identifies the caller of a request: a local user, or the subject of a client certificate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::listener::Caller;
use parking_lot::Mutex;
use tokio::net::UnixStream;

/// How long a user name is cached. The cache avoids reading `/etc/passwd` for each of possibly thousands of requests
/// per second.
const CACHE_TTL: Duration = Duration::from_secs(10);

/// A cache of user names and their lookup times, by UID. Clones share the cache.
#[derive(Debug, Clone, Default)]
pub struct UserNameCache(Arc<Mutex<BTreeMap<u32, (Instant, String)>>>);

impl UserNameCache {
    /// Returns the name of a local client for the audit log, such as `root@host1`.
    pub fn peer_name(&self, stream: &UnixStream) -> String {
        let Ok(user) = stream.peer_cred().map(|credentials| credentials.uid()) else { return "unknown".into() };
        let user = match crate::rootless::user() {
            Some(owner) if user == 0 => owner.uid,
            // The namespace does not map the host's other users.
            Some(_) => return "unknown".into(),
            None => user,
        };

        self.get_or_look_up(user, Instant::now(), || {
            let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
            let host = rustix::system::uname();
            format!("{}@{}", user_name(&passwd, user), host.nodename().to_string_lossy())
        })
    }

    fn get_or_look_up(&self, user: u32, now: Instant, look_up: impl FnOnce() -> String) -> String {
        let mut names = self.0.lock();
        let cached = names.get(&user).filter(|(at, _)| now.duration_since(*at) < CACHE_TTL);
        if let Some((_, name)) = cached {
            return name.clone();
        }
        let name = look_up();
        names.insert(user, (now, name.clone()));
        name
    }
}

/// Returns the name of a TLS client for the audit log, which is the common name of its certificate.
pub fn certificate_name(Caller { certificate, address }: &Caller) -> String {
    let name = certificate.as_ref().and_then(api::identity::common_name);
    name.unwrap_or_else(|| format!("unnamed certificate from {}", address.ip()))
}

/// Returns the name of a UID from passwd(5) text, or the UID itself if it has no entry.
fn user_name(passwd: &str, user: u32) -> String {
    let found = passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(user)).then(|| name.to_owned())
    });
    found.unwrap_or_else(|| user.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_name_falls_back_to_uid() {
        let passwd = "root:x:0:0:root:/root:/bin/sh\nbroken\nann:x:1000:1000::/home/ann:/bin/sh\n";
        assert_eq!(
            (user_name(passwd, 0), user_name(passwd, 1000), user_name(passwd, 7)),
            ("root".into(), "ann".into(), "7".into())
        );
    }

    #[test]
    fn user_names_are_cached_until_ttl() {
        let names = UserNameCache::default();
        let now = Instant::now();
        let after = |time, found: &str| names.get_or_look_up(7, now + time, || found.to_owned());
        assert_eq!(
            [after(Duration::ZERO, "ann"), after(CACHE_TTL / 2, "bob"), after(CACHE_TTL, "bob")],
            ["ann", "ann", "bob"]
        );
    }
}

//! Identifies the caller of a request: a local user, or the subject of a client certificate.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use api::listener::Caller;
use http::Extensions;
use tonic::transport::server::UdsConnectInfo;

/// How long a user name is cached. Clients may send thousands of requests per second.
const KEPT: Duration = Duration::from_secs(10);

/// A cache of user names and their lookup times, by UID. Clones share the cache.
#[derive(Debug, Clone, Default)]
pub struct Names(Arc<Mutex<BTreeMap<u32, (Instant, String)>>>);

impl Names {
    /// Returns the caller's name for the audit log: for example `root@host1` on the Unix socket, or the certificate's
    /// common name over TLS.
    pub fn asks(&self, connection: &Extensions) -> String {
        if let Some(Caller { certificate, address }) = connection.get() {
            let name = certificate.as_ref().and_then(api::identity::common_name);
            return name.unwrap_or_else(|| format!("unnamed certificate from {}", address.ip()));
        }
        let credentials = connection.get::<UdsConnectInfo>().and_then(|socket| socket.peer_cred);
        let Some(user) = credentials.map(|credentials| credentials.uid()) else { return "unknown".into() };
        self.of(user, Instant::now(), || {
            let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
            let host = rustix::system::uname();
            format!("{}@{}", name(&passwd, user), host.nodename().to_string_lossy())
        })
    }

    fn of(&self, user: u32, now: Instant, look_up: impl FnOnce() -> String) -> String {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = names.get(&user).filter(|(at, _)| now.duration_since(*at) < KEPT);
        if let Some((_, name)) = known {
            return name.clone();
        }
        let name = look_up();
        names.insert(user, (now, name.clone()));
        name
    }
}

/// Returns the name of a UID from passwd(5) text, or the UID itself if it has no entry.
fn name(passwd: &str, user: u32) -> String {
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
    fn users_have_names_where_there_are_any() {
        let passwd = "root:x:0:0:root:/root:/bin/sh\nbroken\nann:x:1000:1000::/home/ann:/bin/sh\n";
        assert_eq!((name(passwd, 0), name(passwd, 1000), name(passwd, 7)), ("root".into(), "ann".into(), "7".into()));
    }

    #[test]
    fn a_name_is_looked_up_once_in_a_while() {
        let (names, now) = (Names::default(), Instant::now());
        let after = |time, found: &str| names.of(7, now + time, || found.to_owned());
        assert_eq!([after(Duration::ZERO, "ann"), after(KEPT / 2, "bob"), after(KEPT, "bob")], ["ann", "ann", "bob"]);
    }
}

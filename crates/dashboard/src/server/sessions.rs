//! One-time tokens, and the sessions that they are exchanged for. Both exist only in memory.

use std::collections::VecDeque;
use std::time::Instant;

use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use tokio::sync::watch;

use crate::error::Error;
use crate::socket::SessionEnd;

/// The maximum number of unused tokens, and of sessions. Another one replaces the least recently used.
const ENTRIES_MAX: usize = 64;

/// Returns 128 random bits in hexadecimal.
pub fn random_secret() -> Result<String, Error> {
    let mut bytes = [0; 16];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::Random)?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}

/// The digest of a secret. The time that comparing digests takes reveals nothing about the secret.
#[derive(PartialEq)]
struct Hashed(Vec<u8>);

fn hash(secret: impl AsRef<[u8]>) -> Hashed {
    Hashed(digest(&SHA256, secret.as_ref()).as_ref().to_vec())
}

struct Token {
    value: Hashed,
    expires: Instant,
    /// The only local user who may use the token, if it is restricted.
    uid: Option<u32>,
}

struct Session {
    cookie: Hashed,
    key: Hashed,
    /// Dropping this closes the session's WebSockets.
    alive: watch::Sender<()>,
}

/// The secrets of a new session. See [`super::credentials`].
pub struct Secrets {
    pub cookie: String,
    pub key: String,
}

/// The tokens and sessions of one dashboard.
#[derive(Default)]
pub struct Sessions {
    tokens: Mutex<VecDeque<Token>>,
    sessions: Mutex<VecDeque<Session>>,
}

impl Sessions {
    /// Creates a token, which is restricted to the local user `uid` if one is given.
    pub fn issue_token(&self, expires: Instant, uid: Option<u32>) -> Result<String, Error> {
        let token = random_secret()?;
        push(&mut self.tokens.lock(), Token { value: hash(&token), expires, uid });
        Ok(token)
    }

    /// Uses up a token, and returns whether it was valid. An attempt by the wrong user leaves the token valid.
    pub fn redeem_token(&self, token: &str, now: Instant, peer_uid: impl Fn() -> Option<u32>) -> bool {
        let (value, mut tokens) = (hash(token), self.tokens.lock());
        let is_valid = |it: &Token| it.value == value && now < it.expires && (it.uid.is_none() || it.uid == peer_uid());
        tokens.iter().position(is_valid).and_then(|index| tokens.remove(index)).is_some()
    }

    /// Starts a session.
    pub fn start(&self) -> Result<Secrets, Error> {
        let cookie = random_secret()?;
        let key = random_secret()?;
        let session = Session { cookie: hash(&cookie), key: hash(&key), alive: watch::Sender::new(()) };
        push(&mut self.sessions.lock(), session);
        Ok(Secrets { cookie, key })
    }

    /// Finds the session that has `key` and one of `cookies`.
    pub fn authenticate(&self, key: &[u8], cookies: &[&[u8]]) -> Option<SessionEnd> {
        let (key, mut sessions) = (hash(key), self.sessions.lock());
        let matches = |it: &Session| it.key == key && cookies.iter().any(|cookie| hash(cookie) == it.cookie);
        let session = sessions.iter().position(matches).and_then(|index| sessions.remove(index))?;
        let end = SessionEnd(session.alive.subscribe());
        push(&mut sessions, session);
        Some(end)
    }

    /// Ends the session that has `key`.
    pub fn end(&self, key: &[u8]) {
        let key = hash(key);
        self.sessions.lock().retain(|session| session.key != key);
    }
}

fn push<T>(entries: &mut VecDeque<T>, entry: T) {
    entries.push_front(entry);
    entries.truncate(ENTRIES_MAX);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn token_expires() {
        let sessions = Sessions::default();
        let now = Instant::now();
        let expires = now + Duration::from_secs(1);
        let token = sessions.issue_token(expires, None).unwrap();
        assert!(!sessions.redeem_token(&token, expires, || None));
        assert!(sessions.redeem_token(&token, now, || None));
    }

    #[test]
    fn other_users_cannot_use_or_invalidate_a_restricted_token() {
        let sessions = Sessions::default();
        let now = Instant::now();
        let token = sessions.issue_token(now + Duration::from_secs(1), Some(1000)).unwrap();
        let attempts = [None, Some(0), Some(1000), Some(1000)].map(|uid| sessions.redeem_token(&token, now, || uid));
        assert_eq!(attempts, [false, false, true, false]);
    }

    #[test]
    fn full_table_ends_the_least_recently_used_session() {
        let sessions = Sessions::default();
        let is_valid = |it: &Secrets| sessions.authenticate(it.key.as_bytes(), &[it.cookie.as_bytes()]).is_some();
        let all: Vec<Secrets> = (0..ENTRIES_MAX).map(|_| sessions.start().unwrap()).collect();
        assert!(is_valid(&all[0]));
        sessions.start().unwrap();
        assert_eq!([0, 1, 2].map(|index| is_valid(&all[index])), [true, false, true]);
    }
}

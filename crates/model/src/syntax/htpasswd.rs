//! The htpasswd files of the registry and of routes with basic authentication.

use std::collections::BTreeMap;

/// The users of an htpasswd file and their bcrypt hashes. There is at least one user.
#[derive(Clone, PartialEq, Eq)]
pub struct Htpasswd(BTreeMap<String, String>);

/// An invalid htpasswd file. Line numbers start at 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HtpasswdError {
    #[error("line {0}: expected USER:HASH")]
    Malformed(usize),
    #[error("line {0}: the hash is not a bcrypt hash: generate it with `htpasswd -B`")]
    NotBcrypt(usize),
    #[error("the file contains no users")]
    Empty,
}

impl Htpasswd {
    /// Parses `USER:HASH` lines. Empty lines and comments are ignored.
    ///
    /// # Errors
    /// Returns [`HtpasswdError`] for a malformed line, a hash that is not bcrypt, or a file without users.
    pub fn parse(text: &str) -> Result<Self, HtpasswdError> {
        let mut hashes = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (user, hash) = line.split_once(':').ok_or(HtpasswdError::Malformed(number))?;
            if !["$2a$", "$2b$", "$2y$"].iter().any(|kind| hash.starts_with(kind)) || hash.len() != 60 {
                return Err(HtpasswdError::NotBcrypt(number));
            }
            hashes.insert(user.to_owned(), hash.to_owned());
        }
        if hashes.is_empty() { Err(HtpasswdError::Empty) } else { Ok(Self(hashes)) }
    }

    /// Returns whether `user` exists and `matches` accepts the user's hash. For an unknown user, `matches` is called
    /// with another user's hash, so that timing does not reveal which users exist.
    pub fn verify(&self, user: &str, matches: impl FnOnce(&str) -> bool) -> bool {
        let known = self.0.get(user);
        known.or(self.0.values().next()).is_some_and(|hash| matches(hash)) && known.is_some()
    }

    /// Returns the highest bcrypt cost in the file. Each increment doubles the time to verify a password.
    pub fn max_cost(&self) -> u32 {
        self.0.values().filter_map(|hash| hash.get(4..6)?.parse().ok()).max().unwrap_or(0)
    }
}

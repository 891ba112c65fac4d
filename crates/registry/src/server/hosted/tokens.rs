//! Short-lived bearer tokens, scoped to repositories, that clients send instead of a password. They are JSON Web Tokens
//! (RFC 7519) signed with HS256.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use image::{Error, Result};
use ring::hmac;
use ring::rand::SystemRandom;
use serde::{Deserialize, Serialize};

/// How long a token is valid.
pub const TOKEN_LIFETIME: Duration = Duration::from_secs(300);
/// Maximum accepted length of a token, in bytes.
const LENGTH_MAX: usize = 16 << 10;
/// Maximum number of scopes in one token.
const SCOPES_MAX: usize = 64;

/// The actions that a token allows on one repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    actions: Vec<String>,
}

/// The JWT claims of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The user name. Empty for an anonymous client.
    #[serde(default)]
    pub sub: String,
    /// Expiry time, in seconds since the Unix epoch.
    exp: u64,
    access: Vec<Access>,
}

impl Access {
    /// Parses a scope of the form `repository:NAME:ACTION,ACTION`. Actions that are not in `allowed` are dropped.
    pub fn parse(scope: &str, allowed: &[&str]) -> Option<Access> {
        let (kind, rest) = scope.split_once(':')?;
        let (name, actions) = rest.rsplit_once(':')?;
        let actions = actions.split(',').filter(|action| allowed.contains(action)).map(str::to_owned).collect();
        Some(Access { kind: kind.to_owned(), name: name.to_owned(), actions })
    }
}

impl Claims {
    /// Returns whether the token allows `action` on the repository `name`.
    pub fn allows(&self, name: &str, action: &str) -> bool {
        let matches = |access: &&Access| access.kind == "repository" && access.name == name;
        self.access.iter().filter(matches).any(|access| access.actions.iter().any(|granted| granted == action))
    }
}

/// Issues and verifies tokens with an HMAC key.
pub struct TokenIssuer(hmac::Key);

impl TokenIssuer {
    /// Creates an issuer with a random key that exists only in this process.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if the system's random number generator fails.
    pub fn new() -> Result<TokenIssuer> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
        key.map(TokenIssuer).map_err(|_| {
            Error::io("generate", "a token signing key", std::io::Error::other("the random number generator failed"))
        })
    }

    /// Issues a token for `user` that expires [`TOKEN_LIFETIME`] after `now`.
    pub fn issue(&self, user: &str, access: Vec<Access>, now: SystemTime) -> Result<String> {
        let exp = seconds(now + TOKEN_LIFETIME);
        let access = access.into_iter().take(SCOPES_MAX).collect();
        let claims = oci::manifest::to_json("a token", &Claims { sub: user.to_owned(), exp, access })?;
        let head = URL_SAFE_NO_PAD.encode(br#"{"alg":"HS256","typ":"JWT"}"#);
        let text = format!("{head}.{}", URL_SAFE_NO_PAD.encode(claims));
        let signature = hmac::sign(&self.0, text.as_bytes());
        Ok(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// Returns a token's claims if this issuer signed it and it has not expired at `now`.
    pub fn verify(&self, token: &str, now: SystemTime) -> Option<Claims> {
        let (text, signature) = token.rsplit_once('.').filter(|_| token.len() <= LENGTH_MAX)?;
        hmac::verify(&self.0, text.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
        let claims = URL_SAFE_NO_PAD.decode(text.split_once('.')?.1).ok()?;
        serde_json::from_slice(&claims).ok().filter(|claims: &Claims| seconds(now) < claims.exp)
    }
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_limited_by_expiry_scope_and_signature() {
        let tokens = TokenIssuer::new().unwrap();
        let now = UNIX_EPOCH + Duration::from_secs(1000);
        let access = Access::parse("repository:team/app:pull,push,own", &["pull"]).unwrap();
        let token = tokens.issue("ana", vec![access], now).unwrap();
        let claims = tokens.verify(&token, now + TOKEN_LIFETIME - Duration::from_secs(1)).unwrap();
        assert!(claims.sub == "ana");
        assert!(claims.allows("team/app", "pull"));
        assert!(!claims.allows("team/app", "push"));
        assert!(!claims.allows("team", "pull"));
        assert_eq!(tokens.verify(&token, now + TOKEN_LIFETIME), None);
        assert_eq!(
            TokenIssuer::new().unwrap().verify(&token, now),
            None,
            "a token signed with another key must be rejected"
        );

        let unsigned = format!("{}.", token.rsplit_once('.').unwrap().0);
        for forged in ["", ".", "a.b.c", &unsigned, &token.replacen('e', "f", 1), &format!("{token}A")] {
            assert_eq!(tokens.verify(forged, now), None, "{forged}");
        }

        for bad in ["", "repository", "repository:x"] {
            assert_eq!(Access::parse(bad, &["pull"]), None, "{bad}");
        }
    }
}

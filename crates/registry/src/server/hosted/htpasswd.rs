//! Registry users, loaded from an htpasswd file with bcrypt password hashes.

use std::collections::HashSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, StatusCode, header};
use image::{Error, Result};
use model::Htpasswd;
use oci::Digest;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::server::response::{self, HttpResponse, with_header};

/// Maximum size of the htpasswd file, in bytes.
const FILE_MAX: u64 = 1 << 20;
/// Maximum number of passwords that are hashed concurrently. bcrypt is slow by design.
pub const CONCURRENT_HASHES: usize = 2;
/// Maximum number of cached credentials. The limit applies separately to valid and invalid ones.
const CACHE_MAX: usize = 4096;

/// The registry's users and their password hashes.
pub struct Users {
    hashes: Arc<Htpasswd>,
    hash_permits: Arc<Semaphore>,
    cache: Mutex<CredentialCache>,
}

/// Digests of credentials that were already checked. Invalid ones are cached separately so that they cannot evict valid
/// ones.
#[derive(Default)]
struct CredentialCache {
    valid: HashSet<Digest>,
    invalid: HashSet<Digest>,
}

impl Users {
    /// Reads an htpasswd file of `USER:HASH` lines.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if the file cannot be read, or [`oci::Error::InvalidDocument`] for a malformed line or a
    /// hash that is not bcrypt.
    pub fn read(path: &Path) -> Result<Users> {
        let what = path.display().to_string();
        let failed = |error| Error::io("read", &what, error);
        if fs::metadata(path).map_err(failed)?.len() > FILE_MAX {
            return Err(Error::document(&what, "the file is larger than 1 MiB"));
        }
        let text = fs::File::open(path).and_then(model::text::read).map_err(failed)?;
        let hashes = Htpasswd::parse(&text).map_err(|error| Error::document(&what, error.to_string()))?;
        let hash_permits = Arc::new(Semaphore::new(CONCURRENT_HASHES));
        Ok(Users { hashes: Arc::new(hashes), hash_permits, cache: Mutex::default() })
    }

    /// Checks the request's basic authentication credentials and returns the user name.
    ///
    /// # Errors
    /// Returns a 401 response with a `Basic` challenge if the credentials are missing or wrong.
    pub async fn authenticate(&self, headers: &HeaderMap) -> std::result::Result<String, HttpResponse> {
        let Some((user, password)) = credentials(headers) else { return Err(unauthorized()) };
        let digest = digest(&user, &password);
        if let Some(is_valid) = self.cached_result(&digest) {
            return if is_valid { Ok(user) } else { Err(unauthorized()) };
        }

        // The semaphore is never closed.
        let permit = self.hash_permits.clone().acquire_owned().await;
        let hashes = Arc::clone(&self.hashes);
        let name = user.clone();
        let verified = tokio::task::spawn_blocking(move || {
            // Hold the permit on this thread, because hashing continues even if the client disconnects.
            let _turn = permit;
            hashes.verify(&name, |hash| bcrypt::verify(&password, hash).unwrap_or(false))
        });

        let is_valid = matches!(verified.await, Ok(true));
        let mut cache = self.cache.lock();
        let entries = if is_valid { &mut cache.valid } else { &mut cache.invalid };
        if entries.len() >= CACHE_MAX {
            entries.clear();
        }

        entries.insert(digest);
        if is_valid { Ok(user) } else { Err(unauthorized()) }
    }

    /// Returns whether the headers carry a password that has not been checked before.
    pub fn must_hash(&self, headers: &HeaderMap) -> bool {
        credentials(headers).is_some_and(|(user, password)| self.cached_result(&digest(&user, &password)).is_none())
    }

    fn cached_result(&self, digest: &Digest) -> Option<bool> {
        let cache = self.cache.lock();
        if cache.valid.contains(digest) { Some(true) } else { cache.invalid.contains(digest).then_some(false) }
    }
}

fn digest(user: &str, password: &str) -> Digest {
    Digest::sha256(format!("{user}:{password}").as_bytes())
}

fn unauthorized() -> HttpResponse {
    let response = response::error(StatusCode::UNAUTHORIZED, "UNAUTHORIZED", "authentication required");
    with_header(response, header::WWW_AUTHENTICATE, "Basic realm=\"Orca registry\", charset=\"UTF-8\"")
}

/// Parses the user name and password from an `Authorization: Basic` header.
fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, value) = value.split_once(' ')?;
    let text = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':').filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    Some((user.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_correct_password_authenticates() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users");
        let hash = bcrypt::hash_with_salt("secret", 4, [7; 16]).unwrap().to_string();
        fs::write(&path, format!("# people\nana:{hash}\n\n")).unwrap();
        let users = Users::read(&path).unwrap();
        let headers = |text: &str| HeaderMap::from_iter([(header::AUTHORIZATION, text.parse().unwrap())]);
        let basic = |text: &str| headers(&format!("Basic {}", STANDARD.encode(text)));
        assert!(users.authenticate(&basic("ana:secret")).await.is_ok());
        assert!(users.authenticate(&basic("ana:secret")).await.is_ok(), "cached result");

        for wrong in [basic("ana:Secret"), basic("bob:secret"), basic("ana"), headers("Bearer x"), HeaderMap::new()] {
            let response = users.authenticate(&wrong).await.unwrap_err();
            assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
            assert!(response.headers().contains_key(header::WWW_AUTHENTICATE));
        }

        let must_hash = ["ana:secret", "ana:Secret", "ana:new"].map(|text| users.must_hash(&basic(text)));
        assert_eq!(must_hash, [false, false, true]);
        assert!(users.authenticate(&basic("ana:Secret")).await.is_err(), "cached result");
        for bad in ["", "ana", "ana:{SHA}x", "ana:$apr1$x$y"] {
            fs::write(&path, bad).unwrap();
            assert!(Users::read(&path).is_err(), "{bad}");
        }
    }

    #[test]
    fn client_disconnect_does_not_release_hashing_permit() {
        let hash = bcrypt::hash_with_salt("secret", 4, [7; 16]).unwrap().to_string();
        let hashes = Arc::new(Htpasswd::parse(&format!("ana:{hash}")).unwrap());
        let users = Users { hashes, hash_permits: Arc::new(Semaphore::new(1)), cache: Mutex::default() };
        let value = format!("Basic {}", STANDARD.encode("ana:guess"));
        let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]);
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();

        runtime.block_on(async {
            // Occupies the only thread, so the hash cannot finish early.
            let (release, released) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || released.recv());
            assert!(futures::FutureExt::now_or_never(users.authenticate(&headers)).is_none());
            assert_eq!(users.hash_permits.available_permits(), 0);
            drop(release);
            assert!(users.hash_permits.acquire().await.is_ok());
        });
    }
}

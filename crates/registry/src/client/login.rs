//! Reads and writes Docker's `config.json`, and runs credential helpers.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use sys::fs::{AtomicFile, Durability};

use super::credentials::{CredentialSource, Credentials, DockerConfig, helper_input, key, parse_helper};
use super::{Error, Result};

/// Maximum size of `config.json` and of a credential helper's output, in bytes.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// A user's credentials for all registries.
#[derive(Clone, Debug)]
pub struct CredentialStore {
    path: PathBuf,
}

/// The result of a logout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogoutResult {
    /// The credentials were removed.
    Removed,
    /// No credentials were stored.
    NotLoggedIn,
}

impl CredentialStore {
    /// Creates a store for `config.json` in `dir`. The file does not have to exist.
    pub fn new(dir: &Path) -> CredentialStore {
        CredentialStore { path: dir.join("config.json") }
    }

    /// Returns the path of `config.json`.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the credentials for the registry `domain`, if any.
    ///
    /// # Errors
    /// Returns [`Error::File`] or [`Error::Helper`].
    pub fn get(&self, domain: &str) -> Result<Option<Credentials>> {
        match self.read()?.find(domain) {
            CredentialSource::Missing => Ok(None),
            CredentialSource::File(credentials) => Ok(Some(credentials)),
            CredentialSource::Helper(program) => get_from_helper(&program, domain),
        }
    }

    /// Stores `credentials`. Returns true if they were written unencrypted to the file, and false if a helper stored
    /// them.
    ///
    /// # Errors
    /// Returns [`Error::File`] or [`Error::Helper`].
    pub fn set(&self, domain: &str, credentials: &Credentials) -> Result<bool> {
        let mut config = self.read()?;
        let helper = config.helper(domain);
        match &helper {
            Some(program) => {
                run_helper(program, "store", &helper_input(domain, credentials))?;
                config.set(domain, None);
            }
            None => config.set(domain, Some(credentials)),
        }
        self.write(&config)?;
        Ok(helper.is_none())
    }

    /// Removes the credentials for `domain`.
    ///
    /// # Errors
    /// Returns [`Error::File`] or [`Error::Helper`].
    pub fn erase(&self, domain: &str) -> Result<LogoutResult> {
        let mut config = self.read()?;
        let helper = config.helper(domain);
        let is_logged_in = config.has_entry(domain)
            || helper.as_ref().is_some_and(|program| matches!(get_from_helper(program, domain), Ok(Some(_))));
        if !is_logged_in {
            return Ok(LogoutResult::NotLoggedIn);
        }

        if let Some(program) = helper {
            match run_helper(&program, "erase", key(domain)) {
                // The credentials were already removed from the helper.
                Err(error) if is_not_found(&error) => {}
                done => drop(done?),
            }
        }

        config.erase(domain);
        self.write(&config)?;
        Ok(LogoutResult::Removed)
    }

    fn read(&self) -> Result<DockerConfig> {
        let path = self.path.display().to_string();
        let failed = |error: io::Error| Error::File { path: path.clone(), reason: error.to_string() };
        let file = match File::open(&self.path) {
            Ok(file) => file,
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(DockerConfig::default());
            }
            Err(error) => return Err(failed(error)),
        };

        let bytes = model::input::read(file, MAX_FILE_BYTES).map_err(failed)?;
        DockerConfig::parse(&path, &bytes)
    }

    /// Replaces the file atomically. If the path is a symlink, its target is replaced.
    fn write(&self, config: &DockerConfig) -> Result<()> {
        let failed =
            |error: io::Error| Error::File { path: self.path.display().to_string(), reason: error.to_string() };
        let path = fs::canonicalize(&self.path).unwrap_or_else(|_| self.path.clone());
        let dir = path.parent().unwrap_or(Path::new("."));
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;

        let file = AtomicFile::create_concurrent(&path, 0o600, Durability::Synced).map_err(failed)?;
        rustix::fs::fchmod(file.as_file(), rustix::fs::Mode::from_raw_mode(0o600))
            .map_err(|errno| failed(errno.into()))?;
        file.commit_with(config.to_text().as_bytes()).map_err(failed)
    }
}

fn get_from_helper(program: &str, domain: &str) -> Result<Option<Credentials>> {
    match run_helper(program, "get", key(domain)) {
        Ok(output) => {
            let failed = |reason| Error::Helper { program: helper_name(program), reason };
            let credentials = parse_helper(&output).map_err(|error| failed(error.to_string()))?;
            // Some helpers return an empty username if they have no credentials.
            Ok(Some(credentials).filter(
                |credentials| !matches!(credentials, Credentials::Password { username, .. } if username.is_empty()),
            ))
        }
        Err(error) if is_not_found(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether a helper reported that it has no credentials for the server.
fn is_not_found(error: &Error) -> bool {
    matches!(error, Error::Helper { reason, .. } if reason.contains("credentials not found"))
}

fn helper_name(program: &str) -> String {
    format!("docker-credential-{program}")
}

/// Runs a credential helper (<https://github.com/docker/docker-credential-helpers>). The helper reads `input` from
/// stdin and writes its result or error to stdout. Secrets are passed by pipe, never as arguments.
fn run_helper(program: &str, action: &str, input: &str) -> Result<Vec<u8>> {
    let failed = |reason: String| Error::Helper { program: helper_name(program), reason };
    if program.contains('/') {
        return Err(failed("a helper name must not contain a slash".to_owned()));
    }

    let mut child = Command::new(helper_name(program))
        .arg(action)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .map_err(|error| failed(format!("failed to start: {error}")))?;

    if let Some(mut stdin) = child.stdin.take() {
        // If the helper does not read its input, its exit status reports the failure.
        let _ = stdin.write_all(input.as_bytes());
    }

    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(MAX_FILE_BYTES).read_to_end(&mut output).map_err(|error| failed(error.to_string()))?;
    }

    let status = child.wait().map_err(|error| failed(error.to_string()))?;
    if status.success() {
        return Ok(output);
    }

    let message = super::error_body::message(&output);
    Err(failed(if message.is_empty() { format!("failed with {status}") } else { message }))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn password(secret: &str) -> Credentials {
        Credentials::Password { username: "u".into(), password: secret.into() }
    }

    #[test]
    fn credentials_file_is_readable_only_by_owner() {
        let dir = tempfile::tempdir().unwrap();
        let logins = CredentialStore::new(&dir.path().join("new/.docker"));
        assert_eq!(logins.get("r.example").unwrap(), None);
        assert_eq!(logins.erase("r.example").unwrap(), LogoutResult::NotLoggedIn);
        assert!(!logins.path().exists());
        assert!(logins.set("r.example", &password("s")).unwrap());
        assert_eq!(logins.get("r.example").unwrap(), Some(password("s")));

        fs::set_permissions(logins.path(), fs::Permissions::from_mode(0o644)).unwrap();
        logins.set("other.example", &password("t")).unwrap();
        assert_eq!(fs::metadata(logins.path()).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(logins.path().parent().unwrap()).unwrap().count(), 1);
        assert_eq!(logins.erase("r.example").unwrap(), LogoutResult::Removed);
        assert_eq!(logins.get("r.example").unwrap(), None);
        assert_eq!(logins.get("other.example").unwrap(), Some(password("t")));
    }

    #[test]
    fn errors_name_the_missing_helper_or_invalid_file() {
        let dir = tempfile::tempdir().unwrap();
        let logins = CredentialStore::new(dir.path());
        fs::write(logins.path(), r#"{"credsStore": "not-there"}"#).unwrap();
        assert!(logins.get("r.example").unwrap_err().to_string().contains("docker-credential-not-there"));
        fs::write(logins.path(), r#"{"credsStore": "../sh"}"#).unwrap();
        assert!(logins.get("r.example").unwrap_err().to_string().contains("slash"));
        fs::write(logins.path(), "{").unwrap();
        assert!(logins.get("r.example").unwrap_err().to_string().contains("config.json"));
    }
}

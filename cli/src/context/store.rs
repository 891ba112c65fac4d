//! Context storage. Each context is in `~/.orca/contexts/NAME.json`, and the name of the current context is in
//! `~/.orca/config.json`.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::DEFAULT;
use crate::client::default_host;
use crate::client::failover::KnownCluster;
use crate::error::{Error, Result};
use crate::{environment, private_file};

/// The maximum number of bytes read from a context file, configuration file or context archive.
pub const FILE_MAX: u64 = 1 << 20;

/// The version of a context's file that this release writes. It also reads earlier ones.
const FORMAT: u32 = 1;

/// The version of a context's file, which determines its other fields.
#[derive(Deserialize)]
struct Versioned {
    #[serde(default, rename = "Format")]
    format: u32,
}

/// A named daemon endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Context {
    /// The version of the file format.
    #[serde(default)]
    pub format: u32,
    pub name: String,
    #[serde(default)]
    pub description: String,
    /// The address of the daemon.
    pub host: String,
    /// The TLS material for a `tcp://` address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// The cluster, if `orca node add` has recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<KnownCluster>,
}

/// PEM-encoded certificates and private key. The file that stores them is readable only by its owner.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Tls {
    /// The CA certificate used to verify the daemon.
    pub ca: String,
    /// The client certificate.
    pub cert: String,
    /// The client's private key.
    pub key: String,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls")
    }
}

impl From<Tls> for api::tls::Identity {
    fn from(Tls { ca, cert, key }: Tls) -> Self {
        Self { ca, cert, key }
    }
}

impl Context {
    /// Creates a context without a description or TLS material.
    pub fn new(name: &str, host: &str) -> Self {
        Self {
            format: FORMAT,
            name: name.into(),
            description: String::new(),
            host: host.into(),
            tls: None,
            cluster: None,
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Config {
    orca_context: Option<String>,
    /// Docker's current context, which applies if `orca_context` is not set.
    current_context: String,
}

/// Returns the user's home directory from `/etc/passwd`. A static binary cannot safely call getpwuid(3).
fn account_home() -> PathBuf {
    let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let users = model::user::UserDatabase { passwd, group: String::new() };
    users.home(rustix::process::geteuid().as_raw()).into()
}

/// The directory that holds all contexts.
#[derive(Debug, Clone)]
pub struct Store {
    directory: PathBuf,
}

impl Store {
    /// Opens the store at `--config`, `ORCA_CONFIG` or `~/.orca`, in that order of precedence.
    pub fn open(config: Option<PathBuf>) -> Self {
        let home = || environment::path("HOME").unwrap_or_else(account_home).join(".orca");
        Self { directory: config.or_else(|| environment::path("ORCA_CONFIG")).unwrap_or_else(home) }
    }

    /// Returns the path of a context's file.
    pub fn context_path(&self, name: &str) -> PathBuf {
        self.directory.join("contexts").join(format!("{name}.json"))
    }

    /// Creates a private directory for a bundle of `user`: `users/NAME`, or the first unused of `NAME-2`, `NAME-3`...
    pub fn create_bundle_dir(&self, user: &str) -> Result<PathBuf> {
        let failed = |path, source| Error::File { action: "create the bundle directory", path, source };
        let users = self.directory.join("users");
        DirBuilder::new().recursive(true).mode(0o700).create(&users).map_err(|source| failed(users.clone(), source))?;

        let mut path = users.join(user);
        let mut number = 1;
        loop {
            match DirBuilder::new().mode(0o700).create(&path) {
                Ok(()) => return Ok(path),
                Err(source) if source.kind() == std::io::ErrorKind::AlreadyExists => number += 1,
                Err(source) => return Err(failed(path, source)),
            }
            path = users.join(format!("{user}-{number}"));
        }
    }

    /// Returns the name of the current context.
    pub fn current(&self) -> Result<String> {
        let path = self.directory.join("config.json");
        let Some(bytes) = private_file::read(&path, FILE_MAX)? else { return Ok(DEFAULT.into()) };
        let config: Config = parse(&path, &bytes)?;
        let name = config.orca_context.unwrap_or(config.current_context);
        Ok(if name.is_empty() { DEFAULT.into() } else { name })
    }

    /// Sets the current context. Preserves all other keys, because with `--config` the file may be Docker's and contain
    /// credentials.
    pub fn set_current(&self, name: &str) -> Result<()> {
        let path = self.directory.join("config.json");
        let mut config: serde_json::Map<String, serde_json::Value> = match private_file::read(&path, FILE_MAX)? {
            Some(bytes) => parse(&path, &bytes)?,
            None => serde_json::Map::new(),
        };
        let name = if name == DEFAULT { "" } else { name };
        config.insert("orcaContext".into(), name.into());
        write(&path, &config)
    }

    /// Loads a context by name.
    pub fn get(&self, name: &str) -> Result<Context> {
        if name == DEFAULT {
            let description = "The local daemon".into();
            return Ok(Context { description, ..Context::new(DEFAULT, &default_host()) });
        }
        validate_name(name)?;
        let path = self.context_path(name);
        match read_context(&path)? {
            Some(bytes) => parse(&path, &bytes),
            None => Err(Error::NotFound { kind: "context", name: name.to_owned() }),
        }
    }

    /// Returns the names of all contexts, starting with the default context.
    pub fn names(&self) -> Vec<String> {
        let mut names = vec![DEFAULT.to_owned()];
        for entry in std::fs::read_dir(self.directory.join("contexts")).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            names.extend(name.strip_suffix(".json").filter(|name| validate_name(name).is_ok()).map(str::to_owned));
        }
        names
    }

    /// Saves a new context. Fails if the name is taken.
    pub fn add(&self, context: &Context) -> Result<()> {
        validate_name(&context.name)?;
        if self.context_path(&context.name).exists() {
            return Err(Error::Multiple(format!("context {:?} already exists: update or remove it", context.name)));
        }
        write(&self.context_path(&context.name), context)
    }

    /// Saves a context, and overwrites any that has its name, unless that has a later format.
    pub fn update(&self, context: &Context) -> Result<()> {
        validate_name(&context.name)?;
        let path = self.context_path(&context.name);
        read_context(&path)?;
        write(&path, context)
    }

    /// Removes a context. If it was the current context, switches to the default context.
    pub fn remove(&self, name: &str) -> Result<()> {
        validate_name(name)?;
        let path = self.context_path(name);
        match std::fs::remove_file(&path) {
            Ok(()) => {}
            Err(source) if source.kind() == std::io::ErrorKind::NotFound => {
                return Err(Error::NotFound { kind: "context", name: name.to_owned() });
            }
            Err(source) => return Err(Error::File { action: "remove", path, source }),
        }
        if self.current()? == name { self.set_current(DEFAULT) } else { Ok(()) }
    }
}

/// Validates a context name by Docker's rule, which also makes it safe to use as a file name.
pub fn validate_name(name: &str) -> Result<()> {
    let invalid =
        |reason: &str| Err(Error::Flag { flag: "the context name", value: name.into(), reason: reason.into() });
    if name == DEFAULT {
        return invalid("\"default\" is a reserved context name");
    }
    let is_valid = name.len() >= 2
        && name.len() <= 128
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'+' | b'-'));
    if is_valid {
        Ok(())
    } else {
        invalid("expected 2 to 128 characters: a letter or digit, then letters, digits, _ . + -")
    }
}

/// Reads the file of a context, and fails if it has a later format.
fn read_context(path: &Path) -> Result<Option<Vec<u8>>> {
    let Some(bytes) = private_file::read(path, FILE_MAX)? else { return Ok(None) };
    match parse(path, &bytes) {
        Ok(Versioned { format }) if format > FORMAT => {
            let reason = format!(
                "it has format {format}, and this release reads formats up to {FORMAT}; use the release that wrote it"
            );
            Err(Error::File { action: "read", path: path.into(), source: std::io::Error::other(reason) })
        }
        _ => Ok(Some(bytes)),
    }
}

fn parse<T: serde::de::DeserializeOwned>(path: &Path, bytes: &[u8]) -> Result<T> {
    let failed = |source| Error::File { action: "read", path: path.into(), source };
    let text = model::text::read(bytes).map_err(failed)?;
    serde_json::from_str(&text).map_err(|error| failed(error.into()))
}

/// Writes JSON to a temporary file and renames it into place, so that readers never see a partial file.
fn write<T: Serialize>(path: &Path, value: &T) -> Result<()> {
    let error = |source| Error::File { action: "write", path: path.into(), source };
    let text = serde_json::to_string_pretty(value).map_err(|source| error(source.into()))?;
    private_file::write(path, (text + "\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_of_a_later_format_is_neither_read_nor_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(Some(dir.path().into()));
        let far = Context::new("far", "ssh://far");
        store.add(&far).unwrap();

        std::fs::write(store.context_path("far"), r#"{"Name": "far", "Host": "ssh://far"}"#).unwrap();
        assert_eq!(store.get("far").unwrap().host, far.host);

        std::fs::write(store.context_path("far"), r#"{"Format": 2, "Hosts": []}"#).unwrap();
        for error in [store.get("far").unwrap_err(), store.update(&far).unwrap_err()] {
            assert!(error.to_string().contains("use the release that wrote it"), "{error}");
        }
    }

    #[test]
    fn each_bundle_gets_a_new_private_directory() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(Some(dir.path().into()));
        for expected in ["users/ci", "users/ci-2", "users/ci-3"] {
            let path = store.create_bundle_dir("ci").unwrap();
            assert_eq!(path, dir.path().join(expected));
            assert_eq!(std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap()) & 0o077, 0);
        }
    }

    #[test]
    fn stores_contexts_and_rejects_unsafe_names() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(Some(dir.path().into()));
        assert_eq!(store.current().unwrap(), DEFAULT);
        let far = Context::new("far", "ssh://far");
        store.add(&far).unwrap();
        assert!(store.add(&far).is_err(), "a duplicate name is rejected");
        assert_eq!(store.get("far").unwrap(), far);

        let file = dir.path().join("config.json");
        std::fs::write(&file, r#"{"auths": {"r.example": {"auth": "YTpi"}}}"#).unwrap();
        store.set_current("far").unwrap();
        assert_eq!(store.current().unwrap(), "far");
        assert!(std::fs::read_to_string(&file).unwrap().contains("YTpi"), "credentials are preserved");
        assert_eq!(store.names(), ["default", "far"]);

        store.remove("far").unwrap();
        assert_eq!(store.current().unwrap(), DEFAULT, "removing the current context selects the default");
        for bad in ["", "a", "../x", "a/b", ".hidden", "default", &"a".repeat(200)] {
            assert!(validate_name(bad).is_err(), "{bad}");
        }
        assert!(validate_name("a").unwrap_err().to_string().contains("2 to 128 characters"));
    }
}

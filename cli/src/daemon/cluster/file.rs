//! A node's persisted cluster membership: one file that is replaced atomically, and the node's private key. Both are
//! readable only by root.

use std::fs;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use api::identity::NodeKey;
use api::tls::Identity;
use model::{ClusterId, NodeId, NodeRole, Timestamp};
use serde::{Deserialize, Serialize};

use super::address::{Addresses, Said};
use crate::error::{Error, Result};

const DIR: &str = "swarm";
const FILE: &str = "node.json";
const KEY: &str = "key.pem";
/// The node key while autolock is enabled, encrypted with the key of the manager's state.
const SEALED_KEY: &str = "key.sealed";
/// The key that the agent uses while its manager is locked.
const AGENT_KEY: &str = "agent.pem";
/// The version of the membership file format.
pub const FORMAT: u32 = 1;

/// A certificate for the agent key, separate from the node's main certificate.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The certificate followed by the CA certificate, in PEM format.
    pub chain: String,
    pub issued_at: Timestamp,
    pub expires_at: Timestamp,
}

/// A node's cluster membership: identity, role and addresses.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    format: u32,
    pub cluster: ClusterId,
    /// The ID that the managers assigned when the node joined. A node that created or restored the cluster uses its
    /// local ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// The role that the node's certificate grants.
    pub role: NodeRole,
    /// The CA certificate in PEM format. Contains both CA certificates during a root rotation.
    pub ca: String,
    /// The SHA-256 digest of the CA certificate that issued the node's certificate. Empty means the only certificate in
    /// `ca`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub authority: Vec<u8>,
    /// The node's certificate followed by the CA certificate, in PEM format.
    pub certificate: String,
    /// The time when the node's certificate was issued.
    pub issued_at: Timestamp,
    /// The time when the node's certificate expires.
    pub expires_at: Timestamp,
    /// The address that the node listens on for other nodes.
    pub listen: SocketAddr,
    /// The address advertised to other nodes.
    pub address: SocketAddr,
    /// The addresses of the managers.
    pub managers: Vec<String>,
    /// The address for container traffic from other nodes, if it differs from the advertised address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_path: Option<IpAddr>,
    /// The address flags as the user specified them. Files written by the first releases contain only the resolved
    /// addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    said: Option<Said>,
    /// The address that the managers have on record for this node. Absent in files written by the first releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub told: Option<IpAddr>,
    /// A worker certificate that the agent uses while the manager is locked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_agent: Option<Certificate>,
}

impl Document {
    /// Creates a worker membership in the current file format, without a certificate.
    pub fn new(cluster: ClusterId, said: Said, addresses: Addresses) -> Self {
        let Addresses { listen, advertised: address, data_path } = addresses;
        let (ca, certificate, managers) = (String::new(), String::new(), Vec::new());
        let (issued_at, expires_at) = (Timestamp::default(), Timestamp::default());
        Self {
            format: FORMAT,
            cluster,
            node: None,
            role: NodeRole::Worker,
            ca,
            authority: Vec::new(),
            certificate,
            issued_at,
            expires_at,
            listen,
            address,
            managers,
            data_path,
            said: Some(said),
            told: None,
            for_agent: None,
        }
    }

    /// Returns the address flags that the user specified, or the resolved addresses if the file has no flags.
    pub fn said(&self) -> Said {
        self.said.clone().unwrap_or_else(|| Said {
            listen: self.listen.to_string(),
            advertise: self.address.to_string(),
            data_path: self.data_path.map(|ip| ip.to_string()).unwrap_or_default(),
        })
    }

    /// Returns a copy of this membership with new addresses.
    pub fn at(&self, said: Said, addresses: Addresses) -> Self {
        let Addresses { listen, advertised: address, data_path } = addresses;
        let (before, now) = (self.address.to_string(), address.to_string());
        let managers = self.managers.iter().map(|manager| if *manager == before { &now } else { manager }.clone());
        // The first manager never joined, so it has no recorded address yet. Record the old address so that the change
        // is reported.
        let told = if address.ip() == self.address.ip() { self.told } else { self.told.or(Some(self.address.ip())) };
        Self { listen, address, data_path, managers: managers.collect(), said: Some(said), told, ..self.clone() }
    }

    /// Returns the TLS identity that the node presents to other nodes.
    pub fn identity(&self, key: &NodeKey) -> Identity {
        Identity { ca: self.ca.clone(), cert: self.certificate.clone(), key: key.pem.clone() }
    }

    /// Returns a copy that uses the agent's certificate, for use while the manager is locked. Keeps the node's
    /// certificate if there is no agent certificate.
    pub fn locked(&self) -> Self {
        match self.for_agent.clone() {
            None => self.clone(),
            Some(Certificate { chain, issued_at, expires_at }) => {
                Self { certificate: chain, issued_at, expires_at, ..self.clone() }
            }
        }
    }

    /// Returns the digest of the CA certificate that issued the node's certificate.
    pub fn authority(&self) -> Result<Vec<u8>> {
        match self.authority.is_empty() {
            true => Ok(api::identity::digest_of_pem(&self.ca)?.to_vec()),
            false => Ok(self.authority.clone()),
        }
    }

    /// Returns the manager addresses, skipping those that do not parse as socket addresses.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.managers.iter().filter_map(|address| address.parse().ok()).collect()
    }
}

/// The directory that holds the membership file and the keys.
#[derive(Debug, Clone)]
pub struct Files {
    dir: PathBuf,
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::File { action, path: path.into(), source }
}

fn read(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read", path)(error)),
    }
}

fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", path)(error)),
        _ => Ok(()),
    }
}

impl Files {
    /// Returns the state files under `data_dir`.
    pub fn new(data_dir: &Path) -> Self {
        Self { dir: data_dir.join(DIR) }
    }

    /// Loads the membership, or returns `None` for a standalone node.
    pub fn document(&self) -> Result<Option<Document>> {
        let path = self.dir.join(FILE);
        let Some(text) = read(&path)? else { return Ok(None) };
        let damaged = |reason: String| Error::Start { action: "load its cluster membership", reason };
        let document: Document = serde_json::from_str(&text)
            .map_err(|error| damaged(format!("{} is damaged ({error}); restore it from a backup", path.display())))?;
        if document.format != FORMAT {
            let found = document.format;
            return Err(damaged(format!(
                "{} has format version {found}; run the release that wrote it",
                path.display()
            )));
        }
        Ok(Some(document))
    }

    /// Loads the node's private key, generating it on first use. The key is retained while the node is joining or is a
    /// member of a cluster.
    ///
    /// # Errors
    /// Fails on an I/O error, and while the key is encrypted.
    pub fn key(&self) -> Result<NodeKey> {
        if self.sealed_key()?.is_some() {
            return Err(Error::Start { action: "load its private key", reason: manager::Error::Locked.to_string() });
        }
        self.key_in(KEY)
    }

    /// Loads the key that the agent uses while the manager is locked, generating it on first use.
    pub fn agent_key(&self) -> Result<NodeKey> {
        self.key_in(AGENT_KEY)
    }

    fn key_in(&self, name: &str) -> Result<NodeKey> {
        if let Some(text) = read(&self.dir.join(name))? {
            return Ok(NodeKey::from_pem(&text)?);
        }
        let key = NodeKey::generate()?;
        self.write(name, key.pem.as_bytes())?;
        Ok(key)
    }

    /// Returns the encrypted node key written by [`seal_key`](Self::seal_key), if there is one.
    pub fn sealed_key(&self) -> Result<Option<Vec<u8>>> {
        let path = self.dir.join(SEALED_KEY);
        match fs::read(&path) {
            Ok(sealed) => Ok(Some(sealed)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("read", &path)(error)),
        }
    }

    /// Stores the encrypted node key and deletes the plaintext key.
    pub fn seal_key(&self, sealed: &[u8]) -> Result<()> {
        self.write(SEALED_KEY, sealed)?;
        remove(&self.dir.join(KEY))
    }

    /// Stores the node key in plaintext, and deletes the encrypted key and the agent key.
    pub fn unseal_key(&self, key: &NodeKey) -> Result<()> {
        self.write(KEY, key.pem.as_bytes())?;
        remove(&self.dir.join(SEALED_KEY))?;
        remove(&self.dir.join(AGENT_KEY))
    }

    /// Saves the membership atomically.
    pub fn save(&self, document: &Document) -> Result<()> {
        let text = serde_json::to_string_pretty(document)
            .map_err(|error| Error::Start { action: "save its cluster membership", reason: error.to_string() })?;
        self.write(FILE, text.as_bytes())
    }

    /// Deletes the membership file, then the keys.
    pub fn forget(&self) -> Result<()> {
        [FILE, KEY, SEALED_KEY, AGENT_KEY].into_iter().try_for_each(|name| remove(&self.dir.join(name)))
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.dir.join(name);
        let staged = self.dir.join(format!(".{name}.new"));
        let write = || -> io::Result<()> {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
            // Remove a temporary file left by an earlier crash.
            match fs::remove_file(&staged) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&staged)?;
            file.write_all(content)?;
            file.sync_all()?;
            fs::rename(&staged, &path)?;
            fs::File::open(&self.dir)?.sync_all()
        };
        write().map_err(failed("write", &path))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_place_that_the_first_release_has_kept_is_read() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(DIR)).unwrap();
        let text = r#"{"format": 1, "cluster": "0000000000000000000000001", "role": "manager", "ca": "CA", "certificate": "OWN",
            "issued_at": 1, "expires_at": 2, "listen": "0.0.0.0:2377", "address": "10.0.0.1:2377", "managers": ["10.0.0.1:2377"]}"#;
        fs::write(dir.path().join(DIR).join(FILE), text).unwrap();
        let document = Files::new(dir.path()).document().unwrap().unwrap();
        assert_eq!((document.role, document.cluster), (NodeRole::Manager, ClusterId::from_random(1)));
        assert_eq!((document.said().advertise.as_str(), document.told), ("10.0.0.1:2377", None));
    }

    #[test]
    fn a_place_is_kept_for_root_only_and_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(dir.path());
        assert!(files.document().unwrap().is_none());
        let key = files.key().unwrap();
        let said = Said { listen: "10.0.0.1".into(), ..Said::default() };
        let found = said.find(&[], None).unwrap();
        let document = Document::new(ClusterId::from_random(1), said, found);
        files.save(&document).unwrap();
        assert!(files.document().unwrap() == Some(document));
        assert_eq!(files.key().unwrap().public, key.public);
        for name in [FILE, KEY] {
            let mode = fs::metadata(dir.path().join(DIR).join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
        files.seal_key(b"sealed").unwrap();
        assert!(files.key().is_err() && files.sealed_key().unwrap().unwrap() == b"sealed");
        assert_ne!(files.agent_key().unwrap().public, key.public);
        files.unseal_key(&key).unwrap();
        assert_eq!(files.key().unwrap().public, key.public);
        files.forget().unwrap();
        assert!(files.document().unwrap().is_none() && files.key().unwrap().public != key.public);
        fs::write(dir.path().join(DIR).join(FILE), "{").unwrap();
        assert!(files.document().is_err());
    }
}

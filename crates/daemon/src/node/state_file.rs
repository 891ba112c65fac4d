//! A node's persisted cluster membership: one file that is replaced atomically, and the node's private key. Both are
//! readable only by root.

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use api::identity::NodeKey;
use api::tls::Identity;
use model::{ClusterId, NodeId, NodeRole, Timestamp};
use serde::{Deserialize, Serialize};
use sys::fs::{Durability, write_atomic};

use super::address::{AddressSpec, Addresses};
use crate::error::{Error, Result};

pub(super) const DIR: &str = "swarm";
pub(super) const FILE: &str = "node.json";
/// The name of an empty file that distinguishes a lost membership file from a node that is in no cluster.
pub(super) const MARKER: &str = "member";
/// The name of an empty file that exists while the managers reject this machine as a clone.
const CLONE: &str = "clone";
pub(super) const KEY: &str = "key.pem";
/// The name of the file that holds the node key while autolock is enabled. The node key is encrypted with the same key
/// as the manager's state.
pub(super) const ENCRYPTED_KEY: &str = "key.sealed";
/// The name of the file that holds the key that the agent uses while the manager is locked.
pub(super) const AGENT_KEY: &str = "agent.pem";
/// The version of the membership file format.
pub const FORMAT: u32 = 1;

/// A certificate for the agent key, separate from the node's main certificate.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentCertificate {
    /// The certificate followed by the CA certificate, in PEM format.
    pub chain: String,
    pub issued_at: Timestamp,
    pub expires_at: Timestamp,
}

/// A node's cluster membership: identity, role and addresses.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipState {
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
    /// The SHA-256 digest of the CA certificate that issued the node's certificate. If empty, the issuer is the only
    /// certificate in `ca`.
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
    /// The address flags of the `swarm` command. The daemon's own are not stored, so that removing one takes effect.
    pub(super) address_flags: AddressSpec,
    /// The address that the managers have on record for this node. `None` until it requests a certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registered_address: Option<IpAddr>,
    /// A worker certificate that the agent uses while the manager is locked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_agent: Option<AgentCertificate>,
    /// Whether the managers have reported that this node was removed from the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
}

impl MembershipState {
    /// Creates a worker membership in the current file format, without a certificate.
    pub fn new(cluster: ClusterId, flags: AddressSpec, addresses: Addresses) -> Self {
        let Addresses { listen, advertised: address, data_path } = addresses;
        let ca = String::new();
        let certificate = String::new();
        let managers = Vec::new();
        let issued_at = Timestamp::default();
        let expires_at = Timestamp::default();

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
            address_flags: flags,
            registered_address: None,
            for_agent: None,
            removed: false,
        }
    }

    /// Returns a copy of this membership with new addresses.
    pub fn with_addresses(&self, flags: AddressSpec, addresses: Addresses) -> Self {
        let Addresses { listen, advertised: address, data_path } = addresses;
        let before = self.address.to_string();
        let now = address.to_string();
        let managers = self.managers.iter().map(|manager| if *manager == before { &now } else { manager }.clone());

        // The first manager never joined, so it has no recorded address yet. Record the old address, so that the
        // reconcile loop detects the change and reports the new address to the managers.
        let registered_address = if address.ip() == self.address.ip() {
            self.registered_address
        } else {
            self.registered_address.or(Some(self.address.ip()))
        };

        Self {
            listen,
            address,
            data_path,
            managers: managers.collect(),
            address_flags: flags,
            registered_address,
            ..self.clone()
        }
    }

    /// Returns the TLS identity that the node presents to other nodes.
    pub fn identity(&self, key: &NodeKey) -> Identity {
        Identity { ca: self.ca.clone(), cert: self.certificate.clone(), key: key.pem.clone() }
    }

    /// Returns a copy that uses the agent's certificate, for use while the manager is locked. Keeps the node's
    /// certificate if there is no agent certificate.
    pub fn with_agent_certificate(&self) -> Self {
        match self.for_agent.clone() {
            None => self.clone(),
            Some(AgentCertificate { chain, issued_at, expires_at }) => {
                Self { certificate: chain, issued_at, expires_at, ..self.clone() }
            }
        }
    }

    /// Returns the digest of the CA certificate that issued the node's certificate.
    pub fn issuer_digest(&self) -> Result<Vec<u8>> {
        match self.authority.is_empty() {
            true => Ok(api::identity::digest_of_pem(&self.ca)?.to_vec()),
            false => Ok(self.authority.clone()),
        }
    }

    /// Returns the manager addresses, skipping those that do not parse as socket addresses.
    pub fn manager_addresses(&self) -> Vec<SocketAddr> {
        self.managers.iter().filter_map(|address| address.parse().ok()).collect()
    }
}

/// The directory that holds the membership file and the keys.
#[derive(Debug, Clone)]
pub struct StateFiles {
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
    sys::fs::remove_synced(path).map_err(failed("remove", path))
}

impl StateFiles {
    /// Returns the state files under `data_dir`.
    pub fn new(data_dir: &Path) -> Self {
        Self { dir: data_dir.join(DIR) }
    }

    /// Loads the membership, or returns `None` for a standalone node.
    pub fn load(&self) -> Result<Option<MembershipState>> {
        let path = self.dir.join(FILE);
        let Some(text) = read(&path)? else { return Ok(None) };
        let membership: MembershipState =
            serde_json::from_str(&text).map_err(|source| Error::MembershipDamaged { path: path.clone(), source })?;
        if membership.format != FORMAT {
            return Err(Error::MembershipVersion { path, found: membership.format });
        }
        Ok(Some(membership))
    }

    /// Returns whether this machine has been rejected as a clone.
    pub fn is_clone(&self) -> bool {
        self.dir.join(CLONE).exists()
    }

    /// Records whether this machine is a clone, so that it cannot take over its node by booting first.
    pub fn set_clone(&self, is_clone: bool) -> Result<()> {
        match (self.is_clone(), is_clone) {
            (false, true) => self.write(CLONE, b""),
            (true, false) => remove(&self.dir.join(CLONE)),
            _ => Ok(()),
        }
    }

    /// Loads the node's private key, generating it on first use. The key is retained while the node is joining or is a
    /// member of a cluster.
    ///
    /// # Errors
    /// Fails on an I/O error, and while the key is encrypted.
    pub fn key(&self) -> Result<NodeKey> {
        if self.encrypted_key()?.is_some() {
            return Err(Error::Failed { action: "load its private key", source: manager::Error::Locked.into() });
        }
        self.load_or_generate_key(KEY)
    }

    /// Loads the key that the agent uses while the manager is locked, generating it on first use.
    pub fn agent_key(&self) -> Result<NodeKey> {
        self.load_or_generate_key(AGENT_KEY)
    }

    fn load_or_generate_key(&self, name: &str) -> Result<NodeKey> {
        if let Some(text) = read(&self.dir.join(name))? {
            return NodeKey::from_pem(&text).map_err(|source| Error::KeyDamaged { path: self.dir.join(name), source });
        }
        let key = NodeKey::generate()?;
        self.write(name, key.pem.as_bytes())?;
        Ok(key)
    }

    /// Returns the encrypted node key written by [`save_encrypted_key`](Self::save_encrypted_key), if there is one.
    pub fn encrypted_key(&self) -> Result<Option<Vec<u8>>> {
        let path = self.dir.join(ENCRYPTED_KEY);
        match fs::read(&path) {
            Ok(encrypted) => Ok(Some(encrypted)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("read", &path)(error)),
        }
    }

    /// Stores the encrypted node key and deletes the plaintext key.
    pub fn save_encrypted_key(&self, encrypted: &[u8]) -> Result<()> {
        self.write(ENCRYPTED_KEY, encrypted)?;
        remove(&self.dir.join(KEY))
    }

    /// Stores the node key in plaintext, and deletes the encrypted key and the agent key.
    pub fn save_plaintext_key(&self, key: &NodeKey) -> Result<()> {
        self.write(KEY, key.pem.as_bytes())?;
        remove(&self.dir.join(ENCRYPTED_KEY))?;
        remove(&self.dir.join(AGENT_KEY))
    }

    /// Saves the membership atomically.
    pub fn save(&self, membership: &MembershipState) -> Result<()> {
        let text = serde_json::to_string_pretty(membership)
            .map_err(|error| Error::Failed { action: "save its cluster membership", source: error.into() })?;
        self.write(FILE, text.as_bytes())?;
        if self.dir.join(MARKER).exists() { Ok(()) } else { self.write(MARKER, b"") }
    }

    /// Deletes the membership file, then the keys.
    pub fn delete_all(&self) -> Result<()> {
        [MARKER, FILE, CLONE, KEY, ENCRYPTED_KEY, AGENT_KEY].into_iter().try_for_each(|name| {
            let path = self.dir.join(name);
            remove(&path)?;
            // A crash may have left a key in the temporary file.
            remove(&sys::fs::staging_path(&path))
        })
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.dir.join(name);
        let write = || -> io::Result<()> {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
            write_atomic(&path, content, 0o600, Durability::Synced)
        };
        write().map_err(failed("write", &path))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn reads_membership_file_of_version_1() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(DIR)).unwrap();
        let text = r#"{"format": 1, "cluster": "0000000000000000000000001", "role": "manager", "ca": "CA", "certificate": "OWN",
            "issued_at": 1, "expires_at": 2, "listen": "0.0.0.0:2377", "address": "10.0.0.1:2377", "managers": ["10.0.0.1:2377"],
            "address_flags": {"listen": "", "advertise": "10.0.0.1:2377", "data_path": ""}}"#;
        fs::write(dir.path().join(DIR).join(FILE), text).unwrap();

        let membership = StateFiles::new(dir.path()).load().unwrap().unwrap();
        assert_eq!((membership.role, membership.cluster), (NodeRole::Manager, ClusterId::from_random(1)));
        assert_eq!(
            (membership.address_flags.advertise.as_str(), membership.registered_address),
            ("10.0.0.1:2377", None)
        );
    }

    #[test]
    fn state_files_are_readable_only_by_owner_and_can_be_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let files = StateFiles::new(dir.path());
        assert!(files.load().unwrap().is_none());
        let key = files.key().unwrap();
        let flags = AddressSpec { listen: "10.0.0.1".into(), ..AddressSpec::default() };
        let found = flags.resolve(&[], None).unwrap();
        let membership = MembershipState::new(ClusterId::from_random(1), flags, found);
        files.save(&membership).unwrap();
        assert!(files.load().unwrap() == Some(membership));
        assert_eq!(files.key().unwrap().public, key.public);

        for name in [FILE, KEY] {
            let mode = fs::metadata(dir.path().join(DIR).join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }

        files.save_encrypted_key(b"sealed").unwrap();
        assert!(files.key().is_err());
        assert!(files.encrypted_key().unwrap().unwrap() == b"sealed");
        assert_ne!(files.agent_key().unwrap().public, key.public);

        files.save_plaintext_key(&key).unwrap();
        assert_eq!(files.key().unwrap().public, key.public);
        files.delete_all().unwrap();
        assert!(files.load().unwrap().is_none());
        assert!(files.key().unwrap().public != key.public);

        fs::write(dir.path().join(DIR).join(FILE), "{").unwrap();
        assert!(files.load().is_err());
    }
}

//! The node's private key.
//!
//! With `--autolock`, the key is encrypted together with this manager's state, so a stolen disk cannot be used to
//! impersonate a manager. The agent keeps running while the manager waits for the unlock key. For that it has a second
//! key, with a worker certificate.

use std::sync::PoisonError;

use api::identity::NodeKey;
use manager::Manager;
use model::KeptKey;
use tonic::Status;

use super::change::internal;
use super::file::Document;
use super::{Cluster, Running};
use crate::error::Result;

impl Cluster {
    /// Returns the node's private key. The key is cached in memory, so it stays available while its file is encrypted.
    pub(super) fn key(&self) -> Result<NodeKey> {
        let mut known = self.key.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(key) = &*known {
            return Ok(key.clone());
        }
        let key = self.files.key()?;
        Ok(known.insert(key).clone())
    }

    /// Decrypts the node key into memory if its file is encrypted. A locked manager requires the unlock key.
    pub(super) fn open_key(&self, unlock: Option<&KeptKey>) -> Result<(), manager::Error> {
        let sealed = self.files.sealed_key().map_err(|error| manager::Error::Stopped { reason: error.to_string() })?;
        let Some(sealed) = sealed else { return Ok(()) };
        let opened = Manager::open_node_key(&self.data_dir, unlock, &sealed)?;
        let key = std::str::from_utf8(&opened).ok().and_then(|text| NodeKey::from_pem(text).ok());
        let key = key.ok_or(manager::Error::NodeKey(manager::RecordFlaw::Truncated))?;
        *self.key.lock().unwrap_or_else(PoisonError::into_inner) = Some(key);
        Ok(())
    }

    /// Stores the node key in plaintext. Call this before deleting the manager state that the key is encrypted with.
    pub(super) fn unseal_key(&self) -> Result<()> {
        if self.files.sealed_key()?.is_some() {
            self.files.unseal_key(&self.key()?)?;
        }
        Ok(())
    }

    /// Deletes the node's membership and keys.
    pub(super) fn forget(&self) -> Result<()> {
        *self.key.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.files.forget()
    }

    /// Returns whether the node key is encrypted and the manager is locked, so that only the agent key is usable.
    pub(super) fn is_sealed(&self) -> Result<bool> {
        Ok(*self.locked.borrow() && self.files.sealed_key()?.is_some())
    }

    /// Returns the certificate and key that the node presents: its own, or the agent's while the manager is locked.
    pub(super) fn shown(&self, document: &Document) -> Result<(Document, NodeKey)> {
        match self.is_sealed()? {
            true => Ok((document.locked(), self.files.agent_key()?)),
            false => Ok((document.clone(), self.key()?)),
        }
    }

    /// Encrypts or decrypts the node key to match the cluster's autolock setting. Returns `true` if nothing is left to
    /// do.
    pub(super) async fn keep_key(&self, running: &Running, document: &Document) -> Result<bool, Status> {
        let Some(manager) = &running.manager else { return Ok(true) };
        let is_locked = manager.unlock_key().borrow().is_some();
        let is_sealed = self.files.sealed_key().map_err(internal)?.is_some();
        if !is_locked {
            self.unseal_key().map_err(internal)?;
            return Ok(true);
        }
        // Managers of the previous release do not support a second key.
        if manager.level() == 0 {
            return Ok(true);
        }
        let is_older =
            |document: &Document| document.for_agent.as_ref().is_none_or(|its| its.issued_at < document.issued_at);
        if is_older(document) {
            let renewed = self.renew_for_agent(document).await?;
            self.files.save(&renewed).map_err(internal)?;
            self.speak(&renewed).map_err(internal)?;
            return Ok(false);
        }
        if !is_sealed {
            let sealed = manager.seal_node_key(self.key().map_err(internal)?.pem.as_bytes()).map_err(internal)?;
            self.files.seal_key(&sealed).map_err(internal)?;
            tracing::info!("encrypted the node key with the manager's state key");
        }
        Ok(true)
    }
}

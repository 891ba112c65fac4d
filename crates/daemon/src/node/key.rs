//! The node's private key.
//!
//! With `--autolock`, the key is encrypted together with this manager's state, so a stolen disk cannot be used to
//! impersonate a manager. The agent has a separate key with a worker certificate, so it can keep running while the
//! manager waits for the unlock key.

use api::identity::NodeKey;
use manager::Manager;
use model::UnlockKey;
use tonic::Status;

use super::state_file::MembershipState;
use super::{ClusterNode, Components};
use crate::error::{Result, internal};

impl ClusterNode {
    /// Returns the node's private key. The key is cached in memory, so it stays available while its file is encrypted.
    pub(super) fn key(&self) -> Result<NodeKey> {
        let mut cached = self.key.lock();
        if let Some(key) = &*cached {
            return Ok(key.clone());
        }
        let key = self.files.key()?;
        Ok(cached.insert(key).clone())
    }

    /// Decrypts the node key into memory if its file is encrypted. A locked manager requires the unlock key.
    pub(super) fn decrypt_key(&self, unlock: Option<&UnlockKey>) -> Result<(), manager::Error> {
        let encrypted =
            self.files.encrypted_key().map_err(|error| manager::Error::Stopped { reason: error.to_string() })?;
        let Some(encrypted) = encrypted else { return Ok(()) };
        let decrypted = Manager::decrypt_node_key(&self.data_dir, unlock, &encrypted)?;
        let key = std::str::from_utf8(&decrypted).ok().and_then(|text| NodeKey::from_pem(text).ok());
        let key = key.ok_or(manager::Error::NodeKey(manager::DecryptError::Truncated))?;
        *self.key.lock() = Some(key);
        Ok(())
    }

    /// Stores the node key in plaintext. Call this before deleting the manager state that the key is encrypted with.
    pub(super) fn store_key_unencrypted(&self) -> Result<()> {
        if self.files.encrypted_key()?.is_some() {
            self.files.save_plaintext_key(&self.key()?)?;
        }
        Ok(())
    }

    /// Deletes the node's membership and keys.
    pub(super) fn delete_identity(&self) -> Result<()> {
        *self.key.lock() = None;
        self.files.delete_all()
    }

    /// Returns whether the node key is encrypted and the manager is locked, so that only the agent key is usable.
    pub(super) fn is_key_locked(&self) -> Result<bool> {
        Ok(*self.locked.borrow() && self.files.encrypted_key()?.is_some())
    }

    /// Returns the certificate and key that the node presents: its own, or the agent's while the manager is locked.
    pub(super) fn active_credentials(&self, membership: &MembershipState) -> Result<(MembershipState, NodeKey)> {
        match self.is_key_locked()? {
            true => Ok((membership.with_agent_certificate(), self.files.agent_key()?)),
            false => Ok((membership.clone(), self.key()?)),
        }
    }

    /// Encrypts or decrypts the node key to match the cluster's autolock setting. Returns `true` if nothing is left to
    /// do.
    pub(super) async fn apply_autolock(
        &self,
        running: &Components,
        membership: &MembershipState,
    ) -> Result<bool, Status> {
        let Some(manager) = &running.manager else { return Ok(true) };
        let is_locked = manager.unlock_key().borrow().is_some();
        let is_encrypted = self.files.encrypted_key().map_err(internal)?.is_some();
        if !is_locked {
            // The agent key is deleted next, so autolock needs a new certificate if it is enabled again.
            if membership.for_agent.is_some() {
                let mut membership = membership.clone();
                membership.for_agent = None;
                self.files.save(&membership).map_err(internal)?;
                self.activate(&membership).map_err(internal)?;
            }
            self.store_key_unencrypted().map_err(internal)?;
            return Ok(true);
        }

        let is_older = |membership: &MembershipState| {
            membership.for_agent.as_ref().is_none_or(|certificate| certificate.issued_at < membership.issued_at)
        };
        if is_older(membership) {
            let renewed = self.renew_for_agent(membership).await?;
            self.files.save(&renewed).map_err(internal)?;
            self.activate(&renewed).map_err(internal)?;
            return Ok(false);
        }

        if !is_encrypted {
            let encrypted = manager.encrypt_node_key(self.key().map_err(internal)?.pem.as_bytes()).map_err(internal)?;
            self.files.save_encrypted_key(&encrypted).map_err(internal)?;
            tracing::info!("encrypted the node key with the manager's state key");
        }
        Ok(true)
    }
}

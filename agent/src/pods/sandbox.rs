//! One pod sandbox: creates and releases its resources.

use std::net::IpAddr;
use std::sync::Arc;

use net::netlink::netns;
use parking_lot::Mutex;
use serde_json::Value;

use super::cni::{self, Attachment};
use super::error::{Error, Result};
use super::namespaces;
use super::store::{self, SandboxRecord, State};
use crate::offload::blocking;
use crate::paths::Paths;

/// A pod sandbox.
pub struct Sandbox {
    pub record: SandboxRecord,
    paths: Paths,
    state: Mutex<State>,
    /// Locked for reading while a container is created or started, and for writing while the sandbox changes.
    pub(super) gate: tokio::sync::RwLock<()>,
    /// Held while the container that holds the PID namespace is created.
    pub(super) pause: tokio::sync::Mutex<()>,
}

impl Sandbox {
    pub(super) fn new(paths: &Paths, record: SandboxRecord, state: State) -> Arc<Self> {
        let paths = paths.clone();
        Arc::new(Self { record, paths, state: state.into(), gate: Default::default(), pause: Default::default() })
    }

    /// Returns whether containers can start in the sandbox.
    pub fn is_ready(&self) -> bool {
        matches!(*self.state.lock(), State::Ready { .. })
    }

    /// Returns the pod's addresses. It has none on the host's network, or once it has released them.
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.result().as_ref().map(cni::addresses).unwrap_or_default()
    }

    /// Connects to a TCP port of the pod. The inner result says why no address has accepted.
    ///
    /// # Errors
    /// Fails if the sandbox has stopped.
    pub async fn dial(&self, port: u16) -> Result<std::io::Result<tokio::net::TcpStream>> {
        self.check_ready()?;
        let namespace = self.record.network.as_ref().map(|_| self.paths.pod_namespace(self.record.id, "net"));
        Ok(crate::dial::connect(namespace, &self.addresses(), port).await?)
    }

    pub(super) fn is_listed(&self) -> bool {
        *self.state.lock() != State::Creating
    }

    pub(super) fn is_stopping(&self) -> bool {
        matches!(*self.state.lock(), State::Stopping { .. })
    }

    /// Checks that the sandbox is ready.
    ///
    /// # Errors
    /// Returns [`Error::SandboxStopped`].
    pub fn check_ready(&self) -> Result<()> {
        if self.is_ready() { Ok(()) } else { Err(Error::SandboxStopped(self.record.id.short())) }
    }

    fn result(&self) -> Option<Value> {
        match &*self.state.lock() {
            State::Ready { result } | State::Stopping { result } => result.clone(),
            State::Creating | State::Stopped => None,
        }
    }

    /// Stores the sandbox and creates its resources. After a failure, the caller must [release](Self::release) them.
    pub(super) async fn set_up(self: &Arc<Self>, hostname: String, resolv_conf: Option<String>) -> Result<()> {
        self.run(|paths, record| {
            store::save_record(paths, record)?;
            store::save_state(paths, record.id, &State::Stopping { result: None })
        })
        .await?;

        let name = hostname.clone();
        let others = self.run(move |paths, record| namespaces::create_others(paths, record, &name));
        let (result, others) = tokio::join!(self.connect(), others);
        let result = others.and(result)?;

        let addresses = result.as_ref().map(cni::addresses).unwrap_or_default();
        self.run(move |paths, record| {
            namespaces::set_sysctls(paths, record)?;
            namespaces::write_files(paths, record, &hostname, &addresses, resolv_conf)
        })
        .await?;
        self.set_state(State::Ready { result }).await
    }

    async fn connect(self: &Arc<Self>) -> Result<Option<Value>> {
        if self.record.network.is_some() {
            self.run(|paths, record| namespaces::create_network(paths, record.id)).await?;
        }
        match self.attachment() {
            Some(attachment) => attachment.add().await.map(Some),
            None => Ok(None),
        }
    }

    /// Marks the sandbox as not ready. Returns `false` if it has already released its resources.
    pub(super) async fn begin_stop(self: &Arc<Self>) -> Result<bool> {
        if *self.state.lock() == State::Stopped {
            return Ok(false);
        }
        self.set_state(State::Stopping { result: self.result() }).await.map(|()| true)
    }

    /// Disconnects the sandbox and removes its namespaces. Its containers must have exited.
    pub(super) async fn release(self: &Arc<Self>) -> Result<()> {
        if let Some(attachment) = self.attachment() {
            attachment.delete(self.result().as_ref()).await?;
        }
        self.run(|paths, record| namespaces::remove(paths, record.id)).await?;
        self.set_state(State::Stopped).await
    }

    /// Deletes the files of a sandbox that has released its resources.
    pub(super) async fn delete(self: &Arc<Self>) -> Result<()> {
        self.run(|paths, record| store::delete(paths, record.id)).await
    }

    fn attachment(&self) -> Option<Attachment<'_>> {
        let SandboxRecord { id, spec, network, .. } = &self.record;
        let namespace = self.paths.pod_namespace(*id, "net");

        Some(Attachment {
            network: network.as_ref()?,
            id: *id,
            spec,
            namespace: netns::is_mount_point(&namespace).unwrap_or(false).then_some(namespace),
            error_file: self.paths.memory_files(*id).join("plugin.err"),
        })
    }

    async fn set_state(self: &Arc<Self>, state: State) -> Result<()> {
        let saved = state.clone();
        self.run(move |paths, record| store::save_state(paths, record.id, &saved)).await?;
        *self.state.lock() = state;
        Ok(())
    }

    async fn run<W>(self: &Arc<Self>, work: W) -> Result<()>
    where
        W: FnOnce(&Paths, &SandboxRecord) -> crate::Result<()> + Send + 'static,
    {
        let this = self.clone();
        Ok(blocking("changing a pod sandbox", move || work(&this.paths, &this.record)).await?)
    }
}

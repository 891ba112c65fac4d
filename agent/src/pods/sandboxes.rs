//! The node's pod sandboxes, and their life cycle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use model::{ContainerId, ContainerPhase, ContainerSpec, DnsConfig, NamespaceMode};
use parking_lot::Mutex;

use super::cni::{CniDirs, Network};
use super::error::{Error, Result};
use super::sandbox::Sandbox;
use super::spec::{self, SandboxSpec};
use super::store::{self, SandboxRecord, State};
use crate::containers::{ContainerManager, MemberView};
use crate::offload::blocking;
use crate::record::SandboxId;
use crate::{bundle, clock, random};

/// The pods of a kubelet.
///
/// The futures that change a pod must run to completion. One that is dropped leaves what a killed daemon would, but
/// only the next daemon cleans that up.
pub struct Pods {
    pub(super) containers: ContainerManager,
    sandboxes: Mutex<BTreeMap<SandboxId, Arc<Sandbox>>>,
}

impl Pods {
    /// Reads the sandboxes of the previous daemon.
    pub(crate) async fn load(containers: ContainerManager) -> crate::Result<Arc<Self>> {
        let paths = containers.paths().clone();
        let read = move || {
            let stored = store::load(&paths)?.into_iter();
            Ok(BTreeMap::from_iter(stored.map(|(record, state)| (record.id, Sandbox::new(&paths, record, state)))))
        };

        let sandboxes = blocking("reading pod sandboxes", read).await?;
        Ok(Arc::new(Self { containers, sandboxes: sandboxes.into() }))
    }

    /// Releases the resources of the sandboxes that a kill or a reboot has left behind. Those without containers have
    /// nothing to report to the kubelet, and are removed.
    pub(crate) async fn finish_interrupted(self: Arc<Self>) {
        let finish = async |sandbox: Arc<Sandbox>| {
            let id = sandbox.record.id;
            let is_empty = self.containers.pod_members(Some(id)).is_empty();
            let finished = if is_empty { self.remove(&sandbox).await } else { self.stop(&sandbox).await };
            if let Err(error) = finished {
                tracing::warn!(sandbox = %id.short(), %error, "failed to stop a pod sandbox; the kubelet tries again");
            }
        };
        join_all(self.sandboxes().into_iter().filter(|sandbox| sandbox.is_stopping()).map(finish)).await;
    }

    /// Returns whether systemd manages the cgroups of containers, so that the kubelet must use slices too.
    pub fn uses_slices(&self) -> bool {
        cgroup::scope::daemon_unit().is_some()
    }

    /// Returns all sandboxes.
    pub fn sandboxes(&self) -> Vec<Arc<Sandbox>> {
        self.sandboxes.lock().values().filter(|sandbox| sandbox.is_listed()).cloned().collect()
    }

    /// Looks up a sandbox by its ID, or by a prefix of it.
    ///
    /// # Errors
    /// Returns [`Error::NotFound`] or [`Error::Ambiguous`].
    pub fn sandbox(&self, text: &str) -> Result<Arc<Sandbox>> {
        let get = |id| self.sandboxes.lock().get(&id).filter(|sandbox| sandbox.is_listed()).cloned();
        let ids = || self.sandboxes().iter().map(|sandbox| sandbox.record.id).collect();
        find("pod sandbox", text, get, ids)
    }

    /// Creates a sandbox. Without `dns`, it gets the host's `resolv.conf`.
    ///
    /// # Errors
    /// Fails if the spec is invalid, the pod already has this sandbox, or it cannot get its network. The sandbox stays
    /// only if the plugins also fail to disconnect it, so that this can be tried again.
    pub async fn run(&self, spec: SandboxSpec, dns: Option<DnsConfig>, cni: &CniDirs) -> Result<SandboxId> {
        self.containers.check_may_create()?;
        self.check(&spec)?;
        let resolv_conf = dns.as_ref().map(spec::resolv_conf).transpose()?;
        let network = match spec.network {
            NamespaceMode::Host => None,
            NamespaceMode::Private => {
                let dirs = cni.clone();
                Some(blocking("reading the CNI configuration", move || Ok(Network::load(&dirs))).await??)
            }
        };

        let own_name = spec.hostname.clone().filter(|_| spec.network == NamespaceMode::Private);
        let hostname = own_name.unwrap_or_else(|| self.containers.host().hostname.clone());
        let id = SandboxId::from_random(random::bits256()?);
        let sandbox = self.register(SandboxRecord::new(id, clock::wall(), spec, network))?;

        let Err(error) = sandbox.set_up(hostname, resolv_conf).await else { return Ok(id) };
        if let Err(error) = self.remove(&sandbox).await {
            tracing::warn!(sandbox = %id.short(), %error, "failed to undo the creation of a pod sandbox");
        }
        Err(error)
    }

    /// Checks a sandbox as if it were one container with its settings.
    fn check(&self, spec: &SandboxSpec) -> Result<()> {
        spec.check()?;
        let mut container = ContainerSpec { sysctls: spec.sysctls.clone(), ..spec::base_container() };
        let network = spec.apply(&mut container, self.uses_slices());
        Ok(bundle::check(&container, &network, self.containers.host())?)
    }

    fn register(&self, record: SandboxRecord) -> Result<Arc<Sandbox>> {
        let mut sandboxes = self.sandboxes.lock();
        if let Some(holder) = sandboxes.values().find(|other| other.record.spec.pod == record.spec.pod) {
            let name = format!("{}/{}", record.spec.pod.namespace, record.spec.pod.name);
            return Err(Error::NameInUse { name, holder: holder.record.id.short() });
        }

        let sandbox = Sandbox::new(self.containers.paths(), record, State::Creating);
        sandboxes.insert(sandbox.record.id, sandbox.clone());
        Ok(sandbox)
    }

    /// Kills the containers of a sandbox, and releases its addresses and namespaces.
    ///
    /// # Errors
    /// Fails if a container does not exit or a plugin fails. A later call continues.
    pub async fn stop(&self, sandbox: &Arc<Sandbox>) -> Result<()> {
        let _alone = sandbox.gate.write().await;
        self.stop_locked(sandbox).await
    }

    async fn stop_locked(&self, sandbox: &Arc<Sandbox>) -> Result<()> {
        if !sandbox.begin_stop().await? {
            return Ok(());
        }

        let kill = async |member: MemberView| match member.status.phase {
            // This daemon may be resuming a start that the previous one had begun.
            ContainerPhase::Created => self.containers.stop(member.id, Some(Duration::ZERO), None).await,
            _ => self.containers.kill(member.id, "SIGKILL").await,
        };
        let members = self.containers.pod_members(Some(sandbox.record.id));
        join_all(members.into_iter().map(kill)).await.into_iter().try_for_each(unless_gone)?;

        sandbox.release().await
    }

    /// Stops a sandbox, and removes it with its containers.
    ///
    /// # Errors
    /// Fails like [`stop`](Self::stop), or if files cannot be removed. A later call continues.
    pub async fn remove(&self, sandbox: &Arc<Sandbox>) -> Result<()> {
        let _alone = sandbox.gate.write().await;
        self.stop_locked(sandbox).await?;

        let members = self.containers.pod_members(Some(sandbox.record.id));
        let removed = join_all(members.iter().map(|member| self.containers.remove(member.id, true, true))).await;
        removed.into_iter().try_for_each(unless_gone)?;

        sandbox.delete().await?;
        self.sandboxes.lock().remove(&sandbox.record.id);
        Ok(())
    }
}

/// Ignores the error for a container that has exited or been removed in the meantime.
pub(super) fn unless_gone(result: crate::Result<()>) -> crate::Result<()> {
    match result {
        Err(crate::Error::NoSuchContainer(_) | crate::Error::NotRunning { .. }) => Ok(()),
        other => other,
    }
}

/// Finds an object by its ID with `get`, or by a prefix of one of the `ids`.
pub(super) fn find<T>(
    kind: &'static str,
    text: &str,
    get: impl Fn(ContainerId) -> Option<T>,
    ids: impl FnOnce() -> Vec<ContainerId>,
) -> Result<T> {
    let mut candidates = text.parse().map_or_else(|_| ids(), |id| vec![id]);
    candidates.retain(|id| !text.is_empty() && id.to_string().starts_with(text));

    if candidates.len() > 1 {
        return Err(Error::Ambiguous { kind, prefix: text.into() });
    }
    candidates.pop().and_then(get).ok_or_else(|| Error::NotFound { kind, id: text.into() })
}

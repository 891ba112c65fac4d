//! Keeps a deployer's build within its stack. The daemon's policy has already checked the request's settings.

use std::sync::Arc;

use agent::server::ImageAccess;
use image::store::CacheKey;
use model::confinement::{CONFINED_LABEL, PIDS_MAX};
use model::grants::Quota;
use model::{ContainerSpec, NetworkMode};
use oci::Reference;
use sys::keyed_lock::KeyedLocks;
use tokio::sync::{Mutex, MutexGuard, OwnedMutexGuard};
use tonic::Status;

use super::error::{BuildError, Result};
use super::session::BuildSession;
use crate::layer::{ContextLimits, KeyWriter};

/// The maximum number of a stack's builds that are running or waiting.
const QUEUE_MAX: usize = 16;
/// The maximum number of stages times the number of platforms. Stages are built concurrently.
const STAGES_MAX: usize = 128;
/// The CFS period of a `RUN` with a CPU quota.
const CPU_PERIOD_MICROS: u64 = 100_000;

/// The lock that each stack's running build holds.
pub type BuildQueues = KeyedLocks<String, Mutex<()>>;

/// The stack that a deployer's build is charged to.
pub struct Confinement {
    stack: String,
    access: ImageAccess,
    queue: Arc<Mutex<()>>,
    /// Held by the running `RUN`, which may use the whole quota.
    run: Mutex<()>,
    /// Shared by all contexts of the build.
    pub context_limits: ContextLimits,
}

fn denied(reason: &str) -> BuildError {
    Status::permission_denied(format!("permission denied: {reason}")).into()
}

impl Confinement {
    /// Chooses the owner of the first of `names` that has one, or else the user's first stack. Returns `None` for an
    /// admin.
    ///
    /// # Errors
    /// Fails if the stack may not build on this node, or has too many builds.
    pub fn new(access: &ImageAccess, queues: &BuildQueues, names: &[Reference]) -> Result<Option<Self>> {
        let Some(tenant) = access.tenant()? else { return Ok(None) };
        let named = names.iter().find_map(|name| tenant.images.own_stack(&name.familiar_name()));
        let stack = named.or(tenant.images.own.first()).ok_or_else(|| denied("the user has no stack"))?;

        let queue = queues.get(stack.clone());
        // The table and the guard of the running build also have a reference.
        if Arc::strong_count(&queue) > QUEUE_MAX + 2 {
            let reason = format!("stack {stack} already has {QUEUE_MAX} builds on this node: try again later");
            return Err(Status::resource_exhausted(reason).into());
        }

        let confinement = Self {
            stack: stack.clone(),
            access: access.clone(),
            queue,
            run: Mutex::default(),
            context_limits: ContextLimits::for_deployer(),
        };
        confinement.quota()?;
        Ok(Some(confinement))
    }

    /// Returns the stack's current quota, if it may use this node.
    fn quota(&self) -> Result<Quota> {
        let grant = self.access.tenant()?.and_then(|mut tenant| tenant.builds.remove(&self.stack));
        grant.ok_or_else(|| denied("the user has no stack"))?.map_err(|reason| denied(&reason))
    }

    /// Waits until the stack's earlier builds have ended. `stages` counts each stage once for every platform.
    pub async fn admit(&self, client: &BuildSession, stages: usize) -> Result<OwnedMutexGuard<()>> {
        if stages > STAGES_MAX {
            return Err(denied(&format!("a deployer can build {STAGES_MAX} stages over all platforms, not {stages}")));
        }
        if let Ok(turn) = self.queue.clone().try_lock_owned() {
            return Ok(turn);
        }

        let step = client.start_step(format!("[internal] wait for other builds of stack {}", self.stack)).await?;
        let turn = self.queue.clone().lock_owned().await;
        client.finish_step(step, false, None).await?;
        Ok(turn)
    }

    /// Waits until no other `RUN` of the build has a container, and confines `spec`. Hold the guard while it runs.
    pub async fn admit_run(&self, spec: &mut ContainerSpec, network: &NetworkMode) -> Result<MutexGuard<'_, ()>> {
        if *network != NetworkMode::None && *network != NetworkMode::default() {
            return Err(denied("a deployer's RUN can use only the networks default and none"));
        }

        let turn = self.run.lock().await;
        confine(spec, &self.stack, self.quota()?);
        Ok(turn)
    }

    /// Returns the stack's own variant of a cache key.
    pub fn cache_key(&self, key: &CacheKey) -> CacheKey {
        let mut writer = KeyWriter::new("stack");
        writer.field(&self.stack).field(key.to_string());
        writer.finish()
    }

    /// Returns the stack's own variant of a cache mount's ID.
    pub fn cache_id(&self, id: &str) -> String {
        format!("{CONFINED_LABEL}={}/{id}", self.stack)
    }
}

fn confine(spec: &mut ContainerSpec, stack: &str, quota: Quota) {
    spec.labels.insert(CONFINED_LABEL.into(), stack.into());
    // With raw sockets, a step could answer ARP requests for its neighbours on the default bridge.
    spec.cap_drop.push("NET_RAW".into());

    let limits = &mut spec.resources.limits;
    limits.pids = Some(PIDS_MAX);
    if let Some(max) = quota.memory_bytes {
        limits.memory = Some(limits.memory.filter(|bytes| (1..max).contains(bytes)).unwrap_or(max));
        limits.memory_swap = None;
    }

    // Unlike `nano_cpus`, a CFS quota may exceed the node's CPUs, as a stack's quota often does.
    if let Some(nano_cpus) = quota.nano_cpus {
        let micros = nano_cpus / (1_000_000_000 / CPU_PERIOD_MICROS);
        limits.nano_cpus = None;
        limits.cpu_period = Some(CPU_PERIOD_MICROS);
        limits.cpu_quota = Some(i64::try_from(micros.max(1000)).unwrap_or(i64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_cannot_ask_for_more_than_the_quota() {
        let quota = Quota { memory_bytes: Some(100), nano_cpus: Some(1_500_000_000), ..Quota::default() };
        for (asked, given) in [(None, 100), (Some(0), 100), (Some(101), 100), (Some(50), 50)] {
            let mut spec = ContainerSpec::default();
            spec.resources.limits.memory = asked;
            spec.resources.limits.cpu_quota = Some(-1);
            spec.resources.limits.pids = Some(-1);
            confine(&mut spec, "shop", quota);

            assert_eq!(spec.resources.limits.memory, Some(given));
            assert_eq!(spec.resources.limits.cpu_quota, Some(150_000));
            assert_eq!(spec.resources.limits.pids, Some(PIDS_MAX));
        }
    }
}

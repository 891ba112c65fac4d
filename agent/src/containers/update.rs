//! Updates the resource limits and restart policy of a running or stopped container.

use std::collections::BTreeMap;

use model::{ContainerId, ContainerSpec, Limits, RestartPolicy};

use super::ContainerManager;
use super::create::check_auto_remove;
use crate::offload::blocking;
use crate::task::ContainerState;
use crate::{Error, Result, bundle};

/// An update to a container's limits. Fields that are `None` stay unchanged.
#[derive(Debug, Clone, Default)]
pub struct LimitChange {
    /// The hard limits.
    pub limits: Limits,
    /// The soft memory limit, in bytes.
    pub memory_reservation: Option<u64>,
    pub restart: Option<RestartPolicy>,
    /// Values for files of the cgroup, by name. Only the container of a pod can have them.
    pub cgroup_files: BTreeMap<String, String>,
}

impl LimitChange {
    fn warnings(&self, host: &bundle::HostInfo) -> Vec<String> {
        let mut given = ContainerSpec::default();
        self.apply(&mut given);

        let discarded = bundle::EffectiveSpec::new(&given, host).discarded;
        let ignored = self.memory_reservation.and_then(cgroup::reservation::warning);
        discarded.iter().map(ToString::to_string).chain(ignored).collect()
    }

    /// Applies this update to `spec`.
    fn apply(&self, spec: &mut ContainerSpec) {
        spec.resources.limits.update(self.limits.clone());
        if let Some(bytes) = self.memory_reservation {
            spec.resources.reservations.memory = bytes;
        }
        if let Some(restart) = &self.restart {
            let ends_unhealthy = spec.restart.ends_unhealthy;
            spec.restart = RestartPolicy { ends_unhealthy, ..restart.clone() };
        }
    }
}

impl ContainerManager {
    /// Updates a container's limits. A value of 0 or -1 removes a limit. The new limits are in effect when this
    /// returns, and apply to all later runs. Returns a warning for each given limit that has no effect on this host.
    ///
    /// # Errors
    /// Fails if a limit is invalid or the kernel rejects it. The record is unchanged in that case.
    pub async fn update(&self, id: ContainerId, change: LimitChange) -> Result<Vec<String>> {
        let executor = &self.shared.executor;
        let (before, network, running) = {
            let state = self.shared.state.lock();
            let entry = state.get(id)?;
            if change.restart.is_some() && (entry.record.is_balanced() || entry.record.is_member()) {
                return Err(Error::SetByService { name: entry.record.name.clone(), setting: "restart policy" });
            }

            if let Some(restart) = &change.restart {
                check_auto_remove(entry.record.auto_remove, restart)?;
            }

            let runs = matches!(entry.machine.state(), ContainerState::Running { .. });
            (entry.record.spec.clone(), entry.record.network.clone(), runs.then(|| executor.cgroup(&entry.record)))
        };

        let mut spec = before.clone();
        change.apply(&mut spec);
        // The exposed ports now include the image's, which need not be valid.
        executor.check(&ContainerSpec { exposed: Vec::new(), ..spec.clone() }, &network).await?;
        if let Some(cgroup) = running {
            let before = bundle::resources(&before, executor.host())?;
            let mut wanted = bundle::resources(&spec, executor.host())?;
            bundle::pod::set_cgroup_files(&mut wanted, &change.cgroup_files, executor.host());

            let has_child = cgroup.is_unified() && bundle::systemd::has_delegated_cgroup(&spec);
            let set = move || {
                cgroup.set_limits(Some(&before), &wanted)?;
                // The child has copies of the limits, which would otherwise still apply if the new ones are higher.
                if has_child {
                    cgroup.delegated_child().set_limits(Some(&before), &wanted)?;
                }
                Ok::<_, Error>(())
            };
            blocking("changing limits", set).await?;
        }

        {
            let mut state = self.shared.state.lock();
            let entry = state.get_mut(id)?;
            change.apply(&mut entry.record.spec);
            if let Some(pod) = &mut entry.record.pod {
                pod.cgroup_files.extend(change.cgroup_files.clone());
            }
            let mut policy = entry.machine.policy().clone();
            policy.restart = entry.record.spec.restart.clone();
            entry.machine.set_policy(policy);
            self.shared.db.save_container(&entry.record);
        }

        self.shared.emit_event(id, "update", &[]);
        self.shared.notify_changed(id, false);
        self.shared.db.flush().await?;
        Ok(change.warnings(executor.host()))
    }
}

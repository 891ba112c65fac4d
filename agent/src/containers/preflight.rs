//! Validates a service as creating and starting its containers would, without changing anything.

use model::{ContainerSpec, MountSource, ServiceSpec, Setting, SettingError};
use volume::Volumes;

use super::{ContainerManager, create};
use crate::{Error, Result, open_files};

impl ContainerManager {
    /// Validates a service against the node, and against its image if the node has it.
    ///
    /// # Errors
    /// Returns an error that names the first invalid setting.
    pub async fn check_service(&self, service: &ServiceSpec) -> Result<()> {
        for container in Vec::from_iter(service.containers()) {
            self.check_container(service, container).await?;
        }
        self.check_name(service)?;
        self.check_static_addresses(service)
    }

    async fn check_container(&self, service: &ServiceSpec, container: &ContainerSpec) -> Result<()> {
        let executor = &self.shared.executor;
        let log = container.log.clone().with_defaults(executor.default_log());
        let spec = ContainerSpec { log, ..container.clone() };
        executor.check(&spec, &service.network).await?;
        create::check_labels(&spec.labels)?;
        // An unprivileged daemon lowers such limits instead.
        if executor.host().unprivileged.is_none() {
            check_open_files(&spec)?;
            if !executor.host().capabilities.contains("SYS_RESOURCE") {
                check_hard_limits(&spec, &std::fs::read_to_string("/proc/self/limits").unwrap_or_default())?;
            }
        }

        for mount in &spec.mounts {
            if let MountSource::Volume { name: Some(name), spec, .. } = &mount.source {
                Volumes::check(name, spec)?;
            }
        }

        let Ok(image) = executor.image(&spec.image).await else { return Ok(()) };
        let declared = image.config.config.volumes.keys().map(|path| model::clean_container_path(path)).collect();
        service.check_image_volumes(container, &declared).map_err(Error::UncopiedVolume)?;
        executor.check_paths(&spec, image.clone()).await?;
        executor.check_user(&spec, image).await
    }

    /// Fails if the service's running container cannot get a static address that its successor would need to start.
    fn check_static_addresses(&self, service: &ServiceSpec) -> Result<()> {
        let state = self.shared.state.lock();
        let current = state.by_name(&service.container_name_of(1)).and_then(|id| state.entries.get(&id));
        let Some(record) = current.filter(|entry| entry.machine.is_active()).map(|entry| &entry.record) else {
            return Ok(());
        };
        let Some(address) = record.missing_static_address() else { return Ok(()) };

        let mut wanted = service.network.attachments().iter().flat_map(|on| [on.ipv4_address, on.ipv6_address]);
        if !wanted.any(|wanted| wanted == Some(address)) {
            return Ok(());
        }

        let networks = self.shared.executor.networks();
        let assigned = networks.assignments();
        let claims = assigned.networks.values().flat_map(|network| &network.claims);
        let mut own = claims.filter(|claim| claim.node == networks.node() && claim.address == address);
        if let Some(claim) = own.find(|claim| !claim.is_active()) {
            return Err(self.shared.claim_error(claim, Some(claim.status.clone())));
        }
        networks.allocate_addresses(&mut record.clone(), &state.entries.held_addresses(record.id))
    }

    /// Fails if a container outside the service's project has the name of the service's first container.
    fn check_name(&self, service: &ServiceSpec) -> Result<()> {
        let (name, state) = (service.container_name_of(1), self.shared.state.lock());
        let Some(holder) = state.by_name(&name) else { return Ok(()) };
        let project = service.stack.as_ref().map(|member| member.stack.as_str());
        match state.get(holder)?.record.project_or_stack() == project {
            true => Ok(()),
            false => Err(Error::NameInUse { name, holder: holder.short() }),
        }
    }
}

/// Fails if the kernel would refuse the limit on open files. Unlike the other ulimits, it cannot be unlimited.
fn check_open_files(spec: &ContainerSpec) -> Result<()> {
    let Some((_, hard)) = spec.ulimits.get("nofile").map(model::Ulimit::bounds) else { return Ok(()) };
    let Some(max) = open_files::kernel_max().filter(|max| hard > *max) else { return Ok(()) };

    let reason = format!("the kernel allows at most {max} open files: lower the limit, or raise fs.nr_open");
    Err(SettingError::new(Setting::Ulimit, "nofile", reason).into())
}

/// Fails if a ulimit exceeds the daemon's hard limit. `table` has the format of proc_pid_limits(5).
fn check_hard_limits(spec: &ContainerSpec, table: &str) -> Result<()> {
    for (name, max) in crate::executor::host::hard_limits(table) {
        if spec.ulimits.get(name).is_some_and(|limit| limit.bounds().1 > max) {
            let reason = format!("the daemon is not permitted to exceed its own hard limit: use at most {max}");
            return Err(SettingError::new(Setting::Ulimit, name, reason).into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ulimit_above_the_hard_limit_of_the_daemon_is_rejected() {
        let table = "Limit                     Soft Limit           Hard Limit           Units\n\
                     Max cpu time              unlimited            unlimited            seconds\n\
                     Max file size             10                   20                   bytes\n";

        for (name, hard, allowed) in
            [("cpu", -1, true), ("fsize", 20, true), ("fsize", 21, false), ("fsize", -1, false)]
        {
            let ulimits = [(name.to_owned(), model::Ulimit { soft: 1, hard })].into();
            let spec = ContainerSpec { ulimits, ..ContainerSpec::default() };
            assert_eq!(check_hard_limits(&spec, table).is_ok(), allowed, "{name}={hard}");
        }
    }
}

//! Applies the flags that `service create` and `service update` share.

use docker_types::convert::{self, nanos};
use docker_types::types::{self, HealthConfig, TaskSpec};
use model::{ProbeKind, ProbeSpec, ServiceKind, ServiceSpec, UpdateConfig};

use super::args::{CommonFlags, RollbackFlags, UpdateFlags};
use crate::error::Result;
use crate::opts::{invalid, log_driver};

fn set_if_given<T>(current: &mut T, change: Option<T>) {
    if let Some(change) = change {
        *current = change;
    }
}

impl CommonFlags {
    /// Applies the flags that Docker's format cannot express. `before` is the spec without any flag applied.
    pub fn apply_extensions(&self, spec: &mut ServiceSpec, before: &ServiceSpec) -> Result<()> {
        self.apply_autoscale(spec, before)?;
        self.apply_anti_affinity(spec)?;
        set_if_given(&mut spec.ordered, self.ordered);
        if let Some(text) = &self.min_available {
            let minimum = (text != "none").then(|| text.parse()).transpose();
            spec.min_available = minimum
                .map_err(|_| invalid("--min-available", text)("expected a number of replicas, or none".into()))?;
        }

        self.apply_probes(&mut spec.container.probes)?;
        self.container_extensions.apply(&mut spec.container)?;

        let unsupported = match &mut spec.kind {
            ServiceKind::Swarm(_) if spec.mode.is_job() => {
                Some("jobs do not support rolling updates: each change starts a new run")
            }
            ServiceKind::Swarm(update) => {
                // In Docker's format, a monitor period of 0 means the default.
                set_if_given(
                    &mut update.monitor,
                    self.update.update_monitor.or(before.update_config().map(|it| it.monitor)),
                );
                // That format also shows a default order as if it had been chosen.
                set_if_given(&mut update.order, self.update.update_order.or(before.update_config().map(|it| it.order)));
                set_if_given(&mut update.progress_deadline, self.update.update_progress_deadline);
                set_if_given(&mut update.tolerate_restarts, self.update.update_tolerate_restarts);
                if let Some(settings) = &self.update.update_canary {
                    update.canary = edit_canary(update.canary, settings)
                        .map_err(|reason| invalid("--update-canary", settings)(reason.into()))?;
                }

                let rollback = spec.rollback.get_or_insert_default();
                set_if_given(
                    &mut rollback.monitor,
                    self.rollback.rollback_monitor.or(before.rollback.map(|it| it.monitor)),
                );
                set_if_given(&mut rollback.order, self.rollback.rollback_order.or(before.rollback.map(|it| it.order)));
                set_if_given(&mut rollback.progress_deadline, self.rollback.rollback_progress_deadline);
                set_if_given(&mut rollback.tolerate_restarts, self.rollback.rollback_tolerate_restarts);
                None
            }
            // Reject the flags instead of enabling rolling updates, which would cause the next `orca up` to be
            // rejected.
            ServiceKind::Project => {
                Some("containers created by `orca up` do not support rolling updates: they are all replaced together")
            }
        };
        if let Some(reason) = unsupported.filter(|_| is_update_given(self)) {
            return Err(invalid("--update-* and --rollback-*", "")(reason.into()));
        }
        self.volumes.apply(spec)?;
        self.schedule.apply(spec)
    }

    fn apply_anti_affinity(&self, spec: &mut ServiceSpec) -> Result<()> {
        if !self.anti_affinity.is_empty() {
            spec.placement.anti_affinity.clear();
        }

        for text in self.anti_affinity.iter().filter(|text| *text != "none") {
            let rule = text.parse::<model::AntiAffinity>().map_err(|error| error.to_string());
            spec.placement.anti_affinity.push(rule.map_err(|reason| invalid("--anti-affinity", text)(reason.into()))?);
        }
        Ok(())
    }

    fn apply_autoscale(&self, spec: &mut ServiceSpec, before: &ServiceSpec) -> Result<()> {
        match self.autoscale.as_deref() {
            None | Some("none") if self.replicas.is_some() && before.autoscale.is_some() => {
                *spec = spec.manually_scaled(spec.mode);
            }
            None => {}
            Some("none") => spec.end_autoscaling(),
            Some(settings) => {
                let edited = spec.autoscale.unwrap_or_default().edited(settings);
                spec.autoscale = Some(edited.map_err(|reason| invalid("--autoscale", settings)(reason.into()))?);
            }
        }
        Ok(())
    }

    /// Applies the flags that were given to Docker's spec, and leaves the other fields unchanged.
    pub fn apply(&self, spec: &mut types::ServiceSpec) -> Result<()> {
        set_if_given(&mut spec.endpoint_spec.mode, self.endpoint_mode.clone());
        spec.singleton = self.singleton;
        if let Some(update) = &mut spec.update_config {
            self.update.apply(update);
            let default = convert::update_config(UpdateConfig::default());
            self.rollback.apply(spec.rollback_config.get_or_insert(default));
        }

        self.task(&mut spec.task_template)
    }

    fn task(&self, task: &mut TaskSpec) -> Result<()> {
        let container = &mut task.container_spec;
        set_if_given(&mut container.command, self.entrypoint.clone());
        set_if_given(&mut container.hostname, self.hostname.clone());
        set_if_given(&mut container.stop_signal, self.stop_signal.clone());
        set_if_given(&mut container.user, self.user.clone());
        set_if_given(&mut container.dir, self.workdir.clone());
        set_if_given(&mut container.init, self.init);
        set_if_given(&mut container.read_only, self.read_only);
        set_if_given(&mut container.tty, self.tty);
        container.stop_grace_period = self.stop_grace_period.map(nanos).or(container.stop_grace_period);
        container.oom_score_adj = self.oom_score_adj.or(container.oom_score_adj);
        self.healthcheck(&mut container.healthcheck)?;

        let resources = &mut task.resources;
        resources.limits.nano_cpus = self.limit_cpu.or(resources.limits.nano_cpus);
        resources.limits.memory_bytes = self.limit_memory.or(resources.limits.memory_bytes);
        resources.limits.pids = self.limit_pids.or(resources.limits.pids);
        resources.swap_bytes = self.memory_swap.or(resources.swap_bytes);
        resources.memory_swappiness = self.memory_swappiness.or(resources.memory_swappiness);
        resources.reservations.nano_cpus = self.reserve_cpu.or(resources.reservations.nano_cpus);
        resources.reservations.memory_bytes = self.reserve_memory.or(resources.reservations.memory_bytes);
        set_if_given(&mut task.placement.max_replicas, self.replicas_max_per_node);

        let restart = &mut task.restart_policy;
        set_if_given(&mut restart.condition, self.restart_condition.clone());
        set_if_given(&mut restart.max_attempts, self.restart_max_attempts);
        restart.delay = self.restart_delay.map(nanos).or(restart.delay);
        restart.window = self.restart_window.map(nanos).or(restart.window);

        let given = self.log_driver.clone().filter(|name| !name.is_empty());
        if given.is_some() || !self.log_opt.is_empty() {
            let driver = task.log_driver.get_or_insert_default();
            set_if_given(&mut driver.name, given);
            let name = (!driver.name.is_empty()).then_some(driver.name.as_str());
            driver.options = log_driver::config(name, &self.log_opt)?.options;
        }
        Ok(())
    }

    fn apply_probes(&self, probes: &mut model::Probes) -> Result<()> {
        for (flag, kind, given) in [
            ("--probe-startup", ProbeKind::Startup, &self.probe_startup),
            ("--probe-readiness", ProbeKind::Readiness, &self.probe_readiness),
            ("--probe-liveness", ProbeKind::Liveness, &self.probe_liveness),
        ] {
            let Some(text) = given else { continue };
            if text == "none" {
                probes.remove(&kind);
            } else {
                probes.insert(kind, ProbeSpec::parse(kind, text).map_err(|reason| invalid(flag, text)(reason.into()))?);
            }
        }
        Ok(())
    }

    fn healthcheck(&self, check: &mut HealthConfig) -> Result<()> {
        let disabled = HealthConfig { test: vec!["NONE".into()], ..HealthConfig::default() };
        if self.no_healthcheck {
            check.clone_from(&disabled);
        }

        match self.health_cmd.as_deref() {
            Some("") if !self.no_healthcheck => check.test.clear(),
            Some("") | None => {}
            Some(command) => check.test = vec!["CMD-SHELL".into(), command.into()],
        }
        check.interval = self.health_interval.map(nanos).or(check.interval);
        check.timeout = self.health_timeout.map(nanos).or(check.timeout);
        check.start_period = self.health_start_period.map(nanos).or(check.start_period);
        check.start_interval = self.health_start_interval.map(nanos).or(check.start_interval);
        check.retries = self.health_retries.or(check.retries);

        if self.no_healthcheck && *check != disabled {
            return Err(invalid("--no-healthcheck", "")("conflicts with --health-* options".into()));
        }
        Ok(())
    }
}

impl UpdateFlags {
    fn apply(&self, config: &mut types::UpdateConfig) {
        set_if_given(&mut config.delay, self.update_delay.map(nanos));
        set_if_given(&mut config.failure_action, self.update_failure_action.map(|it| it.as_str().into()));
        set_if_given(&mut config.max_failure_ratio, self.update_max_failure_ratio);
        set_if_given(&mut config.parallelism, self.update_parallelism);
    }
}

/// Applies the value of `--update-canary`. Settings that it does not name are unchanged.
fn edit_canary(current: Option<model::CanaryConfig>, settings: &str) -> Result<Option<model::CanaryConfig>, String> {
    if settings == "none" {
        return Ok(None);
    }
    current.unwrap_or_default().edited(settings).map(Some)
}

impl RollbackFlags {
    fn apply(&self, config: &mut types::UpdateConfig) {
        set_if_given(&mut config.delay, self.rollback_delay.map(nanos));
        set_if_given(&mut config.failure_action, self.rollback_failure_action.map(|it| it.as_str().into()));
        set_if_given(&mut config.max_failure_ratio, self.rollback_max_failure_ratio);
        set_if_given(&mut config.parallelism, self.rollback_parallelism);
    }
}

/// Returns whether any `--update-*` or `--rollback-*` flag was given.
fn is_update_given(common: &CommonFlags) -> bool {
    common.update != UpdateFlags::default() || common.rollback != RollbackFlags::default()
}

#[cfg(test)]
mod tests;

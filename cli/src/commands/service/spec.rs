//! Builds a `ServiceSpec` from command-line flags.

use model::{ContainerSpec, HealthTest, Healthcheck, RestartCondition, ServiceKind, ServiceSpec, UpdateConfig};

use super::args::{CommonFlags, CreateArgs, RollbackFlags, UpdateFlags};
use crate::error::{Error, Result};
use crate::opts::{flags, invalid, mounts, service_flags};

fn set_if_given<T>(current: &mut T, change: Option<T>) {
    if let Some(change) = change {
        *current = change;
    }
}

impl CommonFlags {
    /// Applies the flags that were given to `spec` and leaves the other fields unchanged.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        set_if_given(&mut spec.endpoint_mode, self.endpoint_mode);
        set_if_given(&mut spec.placement.max_replicas, self.replicas_max_per_node);
        set_if_given(&mut spec.singleton, self.singleton);
        if let Some(text) = &self.min_available {
            let minimum = (text != "none").then(|| text.parse()).transpose();
            spec.min_available = minimum
                .map_err(|_| invalid("--min-available", text)("expected a number of replicas, or none".into()))?;
        }

        let unsupported = match &mut spec.kind {
            ServiceKind::Swarm(_) if spec.mode.is_job() => {
                Some("jobs do not support rolling updates: each change starts a new run")
            }
            ServiceKind::Swarm(update) => {
                self.update.apply(update);
                if let Some(settings) = &self.update.update_canary {
                    update.canary = edit_canary(update.canary, settings)
                        .map_err(|reason| invalid("--update-canary", settings)(reason.into()))?;
                }
                self.rollback.apply(spec.rollback.get_or_insert_default());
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
        self.schedule.apply(spec)?;
        self.healthcheck(&mut spec.container)?;
        let container = &mut spec.container;
        if let Some(argv) = &self.entrypoint {
            container.entrypoint = (!argv.is_empty()).then(|| argv.clone());
        }
        for (current, change) in [
            (&mut container.hostname, &self.hostname),
            (&mut container.stop_signal, &self.stop_signal),
            (&mut container.user, &self.user),
            (&mut container.working_dir, &self.workdir),
        ] {
            if let Some(change) = change {
                *current = Some(change.clone()).filter(|text| !text.is_empty());
            }
        }
        set_if_given(&mut container.init, self.init);
        set_if_given(&mut container.read_only, self.read_only);
        set_if_given(&mut container.tty, self.tty);
        container.stop_grace_period = self.stop_grace_period.or(container.stop_grace_period);
        container.oom_score_adj = self.oom_score_adj.or(container.oom_score_adj);
        let resources = &mut container.resources;
        resources.limits.nano_cpus = self.limit_cpu.or(resources.limits.nano_cpus).filter(|limit| *limit > 0);
        resources.limits.memory = self.limit_memory.or(resources.limits.memory).filter(|limit| *limit > 0);
        resources.limits.pids = self.limit_pids.or(resources.limits.pids).filter(|limit| *limit > 0);
        set_if_given(&mut resources.reservations.nano_cpus, self.reserve_cpu);
        set_if_given(&mut resources.reservations.memory, self.reserve_memory);
        if self.log_driver.is_some() || !self.log_opt.is_empty() {
            container.log = crate::opts::log_driver::updated_config(
                container.log.driver,
                self.log_driver.as_deref(),
                &self.log_opt,
            )?;
        }
        let restart = &mut container.restart;
        set_if_given(&mut restart.condition, self.restart_condition);
        restart.delay = self.restart_delay.or(restart.delay);
        restart.window = self.restart_window.or(restart.window);
        restart.max_attempts = self.restart_max_attempts.or(restart.max_attempts).filter(|max| *max > 0);
        spec.normalize_job_restart();
        Ok(())
    }

    fn healthcheck(&self, container: &mut ContainerSpec) -> Result<()> {
        let mut check = container.healthcheck.take().unwrap_or_default();
        let given = Healthcheck {
            test: self.health_cmd.as_ref().map(|command| HealthTest::Shell(command.clone())),
            interval: self.health_interval,
            timeout: self.health_timeout,
            retries: self.health_retries,
            start_period: self.health_start_period,
            start_interval: self.health_start_interval,
        };

        if self.no_healthcheck {
            if given != Healthcheck::default() {
                return Err(invalid("--no-healthcheck", "")("conflicts with --health-* options".into()));
            }
            container.healthcheck = Some(Healthcheck { test: Some(HealthTest::Disabled), ..Healthcheck::default() });
            return Ok(());
        }

        let Healthcheck { test, interval, timeout, retries, start_period, start_interval } = given;
        check.test = test.or(check.test);
        check.interval = interval.or(check.interval);
        check.timeout = timeout.or(check.timeout);
        check.retries = retries.or(check.retries);
        check.start_period = start_period.or(check.start_period);
        check.start_interval = start_interval.or(check.start_interval);
        container.healthcheck = Some(check).filter(|check| *check != Healthcheck::default());
        Ok(())
    }
}

impl UpdateFlags {
    fn apply(&self, config: &mut UpdateConfig) {
        set_if_given(&mut config.delay, self.update_delay);
        set_if_given(&mut config.failure_action, self.update_failure_action);
        set_if_given(&mut config.max_failure_ratio, self.update_max_failure_ratio);
        set_if_given(&mut config.monitor, self.update_monitor);
        set_if_given(&mut config.order, self.update_order);
        set_if_given(&mut config.parallelism, self.update_parallelism);
        set_if_given(&mut config.progress_deadline, self.update_progress_deadline);
    }
}

/// Applies the value of `--update-canary`. Settings that it does not name are unchanged.
fn edit_canary(current: Option<model::CanaryConfig>, settings: &str) -> Result<Option<model::CanaryConfig>, String> {
    if settings == "none" {
        return Ok(None);
    }
    let mut config = current.unwrap_or_default();
    for setting in settings.split(',') {
        let (key, value) = setting.split_once('=').ok_or("expected KEY=VALUE pairs, such as weight=10, or none")?;
        config.set(&key.trim().replace('-', "_"), value.trim()).map_err(|reason| format!("{key}: {reason}"))?;
    }
    Ok(Some(config))
}

impl RollbackFlags {
    fn apply(&self, config: &mut UpdateConfig) {
        set_if_given(&mut config.delay, self.rollback_delay);
        set_if_given(&mut config.failure_action, self.rollback_failure_action);
        set_if_given(&mut config.max_failure_ratio, self.rollback_max_failure_ratio);
        set_if_given(&mut config.monitor, self.rollback_monitor);
        set_if_given(&mut config.order, self.rollback_order);
        set_if_given(&mut config.parallelism, self.rollback_parallelism);
        set_if_given(&mut config.progress_deadline, self.rollback_progress_deadline);
    }
}

impl CreateArgs {
    /// Builds the spec of the service that these flags describe.
    pub fn spec(self, name: String) -> Result<ServiceSpec> {
        let common = self.common.clone();
        let mode = service_flags::mode(&self.mode, common.replicas, common.max_concurrent);
        let mode = mode.map_err(invalid("--mode", &self.mode))?;
        let mut spec = ServiceSpec {
            name,
            mode,
            labels: flags::labels(&self.label),
            kind: ServiceKind::Swarm(UpdateConfig::default()),
            ..ServiceSpec::default()
        };

        spec.placement.constraints = self.constraint;
        spec.placement.preferences = self.placement_pref;
        spec.network = service_flags::networks(self.network).map_err(invalid("--network", ""))?;
        spec.routes = self.route;
        for port in &self.publish {
            spec.ports.extend(service_flags::publish(port).map_err(invalid("--publish", port))?);
        }

        let mut variables = flags::env_files(&self.env_file)?;
        variables.extend(self.env.iter().cloned());
        let env = flags::environment(&variables, |key| std::env::var(key).ok());
        let cwd = std::env::current_dir().map_err(|source| Error::File { action: "find", path: ".".into(), source })?;
        let mount = |text: &String| mounts::parse_mount(text, &cwd).map_err(invalid("--mount", text));
        let mut argv = self.image_and_command.into_iter();
        let image = argv.next().unwrap_or_default();
        let command: Vec<String> = argv.collect();

        spec.container = ContainerSpec {
            image,
            command: (!command.is_empty()).then_some(command),
            env: env.map_err(invalid("--env", &self.env.join(" ")))?,
            unset_env: flags::unset_variables(&self.env, |key| std::env::var(key).ok()),
            labels: flags::labels(&self.container_label),
            group_add: self.group,
            cap_add: self.cap_add,
            cap_drop: self.cap_drop,
            mounts: self.mount.iter().map(mount).collect::<Result<_>>()?,
            secrets: self.secret,
            configs: self.config,
            extra_hosts: self.host,
            dns: self.dns,
            dns_search: self.dns_search,
            dns_options: self.dns_option,
            sysctls: flags::labels(&self.sysctl),
            ulimits: self.ulimit.into_iter().collect(),
            ..ContainerSpec::default()
        };

        spec.container.resources.reservations.generic = self.generic_resource.into_iter().collect();
        // A scheduled job is retried only on request.
        let restarts = common.schedule.schedule.is_none() || common.restart_max_attempts.is_some();
        spec.container.restart.condition = if restarts { RestartCondition::Always } else { RestartCondition::No };
        common.apply(&mut spec)?;
        Ok(spec)
    }
}

/// Returns whether any `--update-*` or `--rollback-*` flag was given.
fn is_update_given(common: &CommonFlags) -> bool {
    common.update != UpdateFlags::default() || common.rollback != RollbackFlags::default()
}

#[cfg(test)]
mod tests;

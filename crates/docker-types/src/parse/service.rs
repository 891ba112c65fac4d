//! Converts Docker's service spec to the model. Pure.

use std::time::Duration;

use model::{EndpointMode, Network, PortSpec, PublishMode, ServiceKind};

use super::fields::{non_zero, optional};
use super::task_spec;
use super::value_error::ValueError;
use crate::types::{EndpointPortConfig, ServiceMode, ServiceSpec, UpdateConfig};

/// Converts a spec, and adds a warning for each setting that has no effect. `networks` lists the cluster's networks.
///
/// # Errors
/// Fails if a value is invalid, or if the tasks are not Linux containers.
pub fn service_spec(
    given: &ServiceSpec,
    networks: &[Network],
    warnings: &mut Vec<String>,
) -> Result<model::ServiceSpec, ValueError> {
    let task = &given.task_template;
    let mut spec = model::ServiceSpec {
        name: given.name.clone(),
        labels: given.labels.clone(),
        mode: mode(&given.mode)?,
        container: task_spec::container(task, warnings)?,
        network: task_spec::networks(given.attachments(), networks, warnings)?,
        ports: given.endpoint_spec.ports.iter().map(port).collect::<Result<_, _>>()?,
        endpoint_mode: match given.endpoint_spec.mode.as_str() {
            "" | "vip" => EndpointMode::Vip,
            "dnsrr" => EndpointMode::Dnsrr,
            other => return Err(format!("invalid resolution mode {other:?}: expected vip or dnsrr").into()),
        },
        placement: task_spec::placement(&task.placement, warnings)?,
        kind: ServiceKind::Swarm(given.update_config.as_ref().map(update_config).transpose()?.unwrap_or_default()),
        rollback: given.rollback_config.as_ref().map(update_config).transpose()?,
        force_update: task.force_update,
        singleton: given.singleton.unwrap_or_default(),
        ..model::ServiceSpec::default()
    };

    warnings.extend(model::setting_label::container_warning(&spec.container.labels));
    if spec.labels.contains_key(model::setting_label::SCHEDULE) {
        // Terraform and Portainer have no job modes.
        spec.mode = spec.mode.to_job();
        // A scheduled job is retried only on request.
        if task.restart_policy.condition.is_empty() && spec.container.restart.max_attempts.is_none() {
            spec.container.restart.condition = model::RestartCondition::No;
        }
    }

    spec.normalize_job_restart();
    Ok(spec)
}

fn mode(given: &ServiceMode) -> Result<model::ServiceMode, ValueError> {
    Ok(match (&given.replicated, given.global, &given.replicated_job, given.global_job) {
        (None, None, None, None) => model::ServiceMode::default(),
        (Some(size), None, None, None) => model::ServiceMode::Replicated { replicas: size.replicas.unwrap_or(1) },
        (None, Some(_), None, None) => model::ServiceMode::Global,
        (None, None, Some(job), None) => {
            let max_concurrent = job.max_concurrent.unwrap_or(1);
            let total_completions = job.total_completions.unwrap_or(max_concurrent);
            model::ServiceMode::ReplicatedJob { max_concurrent, total_completions }
        }
        (None, None, None, Some(_)) => model::ServiceMode::GlobalJob,
        _ => return Err("must specify only one service mode".into()),
    })
}

fn update_config(given: &UpdateConfig) -> Result<model::UpdateConfig, ValueError> {
    if !(0.0..=1.0).contains(&given.max_failure_ratio) {
        return Err("invalid MaxFailureRatio: expected a number from 0 to 1".into());
    }

    Ok(model::UpdateConfig {
        parallelism: given.parallelism,
        delay: Duration::from_nanos(given.delay),
        failure_action: optional("FailureAction", &given.failure_action)?.unwrap_or_default(),
        monitor: non_zero(given.monitor).map_or(model::UpdateConfig::default().monitor, Duration::from_nanos),
        max_failure_ratio: (given.max_failure_ratio * 1e6).round() as u32,
        order: optional("Order", &given.order)?.unwrap_or_default(),
        ..model::UpdateConfig::default()
    })
}

fn port(given: &EndpointPortConfig) -> Result<PortSpec, ValueError> {
    Ok(PortSpec {
        name: non_zero(given.name.clone()),
        published: given.published_port.and_then(non_zero),
        target: non_zero(given.target_port).ok_or("invalid TargetPort: expected 1 to 65535")?,
        protocol: model::port::parse_protocol(&given.protocol)?,
        mode: match given.publish_mode.to_ascii_lowercase().as_str() {
            "" | "ingress" => PublishMode::Ingress,
            "host" => PublishMode::Host,
            other => return Err(format!("invalid PublishMode {other:?}: expected ingress or host").into()),
        },
        ..PortSpec::default()
    })
}

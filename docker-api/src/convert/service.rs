//! Converts services to the output of `service inspect`.

use model::{EndpointMode, PortSpec, PublishMode, Vip};

use super::fields::{meta, nanos};
use super::task_spec::task_spec;
use crate::types::{
    Endpoint, EndpointPortConfig, EndpointSpec, EndpointVirtualIp, JobStatus, ObjectVersion, Service, ServiceMode,
    ServiceSpec, UpdateConfig, UpdateStatus,
};

/// Describes a service, with its previous spec and update status if it has been updated.
pub fn service(service: &model::Service) -> Service {
    let job_status = JobStatus { job_iteration: ObjectVersion { index: service.spec_version } };
    Service {
        id: service.id.to_string(),
        meta: meta(&service.meta),
        spec: service_spec(&service.spec),
        endpoint: Endpoint {
            spec: endpoint_spec(&service.spec),
            ports: service.endpoint.ports.iter().map(port).collect(),
            virtual_ips: service.endpoint.vips.iter().map(virtual_ip).collect(),
        },
        previous_spec: service.previous_spec().map(service_spec),
        update_status: service.update.as_ref().map(update_status),
        job_status: service.spec.mode.is_job().then_some(job_status),
    }
}

pub(super) fn service_spec(spec: &model::ServiceSpec) -> ServiceSpec {
    let unless_job = |config: Option<model::UpdateConfig>| config.filter(|_| !spec.mode.is_job()).map(update_config);
    ServiceSpec {
        name: spec.name.clone(),
        labels: spec.labels.clone(),
        task_template: task_spec(spec),
        mode: mode(spec.mode),
        endpoint_spec: endpoint_spec(spec),
        singleton: spec.singleton,
        update_config: unless_job(spec.update),
        rollback_config: unless_job(spec.rollback),
    }
}

fn mode(mode: model::ServiceMode) -> ServiceMode {
    match mode {
        model::ServiceMode::Replicated { replicas } => ServiceMode::Replicated { replicas },
        model::ServiceMode::Global => ServiceMode::Global {},
        model::ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            ServiceMode::ReplicatedJob { max_concurrent, total_completions }
        }
        model::ServiceMode::GlobalJob => ServiceMode::GlobalJob {},
    }
}

fn update_config(config: model::UpdateConfig) -> UpdateConfig {
    UpdateConfig {
        parallelism: config.parallelism,
        delay: nanos(config.delay),
        failure_action: config.failure_action.as_str().into(),
        monitor: nanos(config.monitor),
        max_failure_ratio: f64::from(config.max_failure_ratio) / 1e6,
        order: config.order.as_str().into(),
    }
}

fn update_status(update: &model::UpdateStatus) -> UpdateStatus {
    UpdateStatus {
        state: update.state.as_str().into(),
        started_at: update.started_at.to_rfc3339(),
        message: update.message.clone(),
        completed_at: update.completed_at.is_set().then(|| update.completed_at.to_rfc3339()),
    }
}

fn endpoint_spec(spec: &model::ServiceSpec) -> EndpointSpec {
    let mode = if spec.endpoint_mode == EndpointMode::Vip { "vip" } else { "dnsrr" };
    EndpointSpec { mode: mode.into(), ports: spec.ports.iter().map(port).collect() }
}

fn port(port: &PortSpec) -> EndpointPortConfig {
    EndpointPortConfig {
        protocol: port.protocol.to_string(),
        target_port: port.target,
        published_port: port.published,
        publish_mode: if port.mode == PublishMode::Host { "host" } else { "ingress" }.into(),
    }
}

fn virtual_ip(vip: &Vip) -> EndpointVirtualIp {
    let length = if vip.address.is_ipv4() { 32 } else { 128 };
    EndpointVirtualIp { network_id: vip.network.to_string(), addr: format!("{}/{length}", vip.address) }
}

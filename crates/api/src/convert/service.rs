//! Conversions for services, their autoscaling, and stacks.

use super::encoding::{
    Encoding, Enum, List, Map, Message, Nanos, OmitDefault, Optional, OrDefault, Required, Same, Text, Time, messages,
};
use crate::{Error, types};

messages! {
    ServiceSpec as "service" {
        name,
        labels,
        stack: Optional<Message>,
        mode: Required,
        autoscale: Optional<Message>,
        schedule: Optional<Message>,
        container: Required,
        group: OmitDefault,
        container_name,
        container_prefix,
        network: Required,
        ports: List<Message>,
        routes: List<Message>,
        backend_cas: List<Message>,
        endpoints: List<Message>,
        volume_policies: Map<Same, Message>,
        endpoint_mode: Enum,
        balancing: OmitDefault,
        depends_on: Map<Same, Message>,
        placement: OrDefault,
        step_of,
        kind as update: Kind,
        rollback: Optional<Message>,
        min_available,
        ordered,
        force_update,
        singleton,
        verbatim,
    }

    TaskGroup as "group" { before: List<Message>, after: List<Message>, awaits_main_health, stops_together }

    GroupMember as "group_member" { name, role: Enum, is_health_awaited, container: Boxed }

    StackMember as "stack_member" { stack, key }

    LoadBalancingPolicy as "balancing" { affinity, local_first }

    Dependency as "dependency" { condition: Enum, restart, required, skipped }

    Placement as "placement" {
        node: Optional<Text>,
        constraints: List<Text>,
        preferences: List<Text>,
        max_replicas,
        anti_affinity: List<Text>,
        platforms,
    }

    UpdateConfig as "update_config" {
        parallelism,
        delay: Nanos,
        failure_action: Enum,
        monitor: Nanos,
        max_failure_ratio,
        order: Enum,
        progress_deadline: Nanos,
        tolerate_restarts,
        canary: Optional<Message>,
    }

    Stack as "stack" {
        name,
        services: List<Message>,
        networks: List<Message>,
        external_networks,
        secrets: List<Message>,
        configs: List<Message>,
        source: Optional<Message>,
        previews: Optional<Message>,
    }

    Autoscale as "autoscale" { min, max, cpu: Optional<Message>, memory: Optional<Message>, concurrency, idle: Nanos }

    ScalingTarget as "scaling_target" { amount, is_percent }

    Scaling as "scaling" { is_stopped, changes: List<Message> }

    ScalingChange as "scaling_change" { at: Time, from, to, reason }
}

/// A required container that is boxed in its message.
struct Boxed;

impl Encoding<model::ContainerSpec, Option<Box<types::ContainerSpec>>> for Boxed {
    fn encode(value: model::ContainerSpec) -> Option<Box<types::ContainerSpec>> {
        Some(Box::new(value.into()))
    }

    fn decode(field: &'static str, wire: Option<Box<types::ContainerSpec>>) -> Result<model::ContainerSpec, Error> {
        super::required(wire.map(|boxed| *boxed), field)
    }
}

/// The kind of a service. Only a swarm's service has update settings.
struct Kind;

impl Encoding<model::ServiceKind, Option<types::UpdateConfig>> for Kind {
    fn encode(value: model::ServiceKind) -> Option<types::UpdateConfig> {
        match value {
            model::ServiceKind::Project => None,
            model::ServiceKind::Swarm(update) => Some(update.into()),
        }
    }

    fn decode(_: &'static str, wire: Option<types::UpdateConfig>) -> Result<model::ServiceKind, Error> {
        match wire {
            None => Ok(model::ServiceKind::Project),
            Some(update) => Ok(model::ServiceKind::Swarm(update.try_into()?)),
        }
    }
}

impl From<model::ServiceMode> for types::ServiceMode {
    fn from(mode: model::ServiceMode) -> Self {
        use types::service_mode::Mode;
        let mode = match mode {
            model::ServiceMode::Replicated { replicas } => Mode::Replicated(types::Replicated { replicas }),
            model::ServiceMode::Global => Mode::Global(true),
            model::ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
                Mode::ReplicatedJob(types::ReplicatedJob { max_concurrent, total_completions })
            }
            model::ServiceMode::GlobalJob => Mode::GlobalJob(true),
        };
        Self { mode: Some(mode) }
    }
}

impl TryFrom<types::ServiceMode> for model::ServiceMode {
    type Error = Error;

    fn try_from(types::ServiceMode { mode }: types::ServiceMode) -> Result<Self, Error> {
        use types::service_mode::Mode;
        match mode.ok_or(Error::Missing("service.mode"))? {
            Mode::Replicated(types::Replicated { replicas }) => Ok(Self::Replicated { replicas }),
            Mode::Global(true) => Ok(Self::Global),
            Mode::ReplicatedJob(types::ReplicatedJob { max_concurrent, total_completions }) => {
                Ok(Self::ReplicatedJob { max_concurrent, total_completions })
            }
            Mode::GlobalJob(true) => Ok(Self::GlobalJob),
            Mode::Global(false) | Mode::GlobalJob(false) => Err(Error::invalid("service.mode", false)),
        }
    }
}

//! Conversions for services and stacks.

use std::time::Duration;

use super::{
    WireEnum, from_wire_list, map_values, nanos, or_default, parse_list, parse_optional, required, strings,
    to_wire_list,
};
use crate::{Error, types};

impl From<model::ServiceSpec> for types::ServiceSpec {
    fn from(spec: model::ServiceSpec) -> Self {
        let model::ServiceSpec {
            name,
            labels,
            stack,
            mode,
            schedule,
            container,
            container_name,
            container_prefix,
            network,
            ports,
            routes,
            endpoint_mode,
            balancing,
            depends_on,
            placement,
            step_of,
            kind,
            rollback,
            min_available,
            force_update,
            singleton,
            verbatim,
        } = spec;

        Self {
            name,
            labels,
            stack: stack.map(Into::into),
            mode: Some(mode.into()),
            schedule: schedule.map(Into::into),
            container: Some(container.into()),
            container_name,
            container_prefix,
            network: Some(network.into()),
            ports: to_wire_list(ports),
            routes: to_wire_list(routes),
            endpoint_mode: endpoint_mode.number(),
            balancing: encode_balancing(balancing),
            depends_on: depends_on.into_iter().map(|(key, dependency)| (key, dependency.into())).collect(),
            placement: Some(placement.into()),
            step_of,
            update: match kind {
                model::ServiceKind::Project => None,
                model::ServiceKind::Swarm(update) => Some(update.into()),
            },
            rollback: rollback.map(Into::into),
            min_available,
            force_update,
            singleton,
            verbatim,
        }
    }
}

impl TryFrom<types::ServiceSpec> for model::ServiceSpec {
    type Error = Error;

    fn try_from(spec: types::ServiceSpec) -> Result<Self, Error> {
        let types::ServiceSpec {
            name,
            labels,
            stack,
            mode,
            schedule,
            container,
            container_name,
            container_prefix,
            network,
            ports,
            routes,
            endpoint_mode,
            balancing,
            depends_on,
            placement,
            step_of,
            update,
            rollback,
            min_available,
            force_update,
            singleton,
            verbatim,
        } = spec;

        Ok(Self {
            name,
            labels,
            stack: stack.map(TryInto::try_into).transpose()?,
            mode: required(mode, "service.mode")?,
            schedule: schedule.map(TryInto::try_into).transpose()?,
            container: required(container, "service.container")?,
            container_name,
            container_prefix,
            network: required(network, "service.network")?,
            ports: from_wire_list(ports)?,
            routes: from_wire_list(routes)?,
            endpoint_mode: WireEnum::from_number("service.endpoint_mode", endpoint_mode)?,
            balancing: balancing.unwrap_or_default().into(),
            depends_on: map_values(depends_on)?,
            placement: or_default(placement)?,
            step_of,
            kind: update
                .map(TryInto::try_into)
                .transpose()?
                .map_or(model::ServiceKind::Project, model::ServiceKind::Swarm),
            rollback: rollback.map(TryInto::try_into).transpose()?,
            min_available,
            force_update,
            singleton,
            verbatim,
        })
    }
}

/// Encodes a load-balancing policy. The default policy is omitted.
pub(super) fn encode_balancing(balancing: model::LoadBalancingPolicy) -> Option<types::LoadBalancingPolicy> {
    let model::LoadBalancingPolicy { affinity, local_first } = balancing;
    (affinity || local_first).then_some(types::LoadBalancingPolicy { affinity, local_first })
}

impl From<types::LoadBalancingPolicy> for model::LoadBalancingPolicy {
    fn from(types::LoadBalancingPolicy { affinity, local_first }: types::LoadBalancingPolicy) -> Self {
        Self { affinity, local_first }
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

impl From<model::Dependency> for types::Dependency {
    fn from(model::Dependency { condition, restart, required }: model::Dependency) -> Self {
        Self { condition: condition.number(), restart, required }
    }
}

impl TryFrom<types::Dependency> for model::Dependency {
    type Error = Error;

    fn try_from(types::Dependency { condition, restart, required }: types::Dependency) -> Result<Self, Error> {
        Ok(Self { condition: WireEnum::from_number("dependency.condition", condition)?, restart, required })
    }
}

impl From<model::Placement> for types::Placement {
    fn from(placement: model::Placement) -> Self {
        let model::Placement { node, constraints, preferences, max_replicas, platforms } = placement;
        let constraints = strings(constraints);
        let preferences = strings(preferences);
        Self { node: node.map(|node| node.to_string()), constraints, preferences, max_replicas, platforms }
    }
}

impl TryFrom<types::Placement> for model::Placement {
    type Error = Error;

    fn try_from(placement: types::Placement) -> Result<Self, Error> {
        let types::Placement { node, constraints, preferences, max_replicas, platforms } = placement;
        Ok(Self {
            node: parse_optional("placement.node", node)?,
            constraints: parse_list("placement.constraints", constraints)?,
            preferences: parse_list("placement.preferences", preferences)?,
            max_replicas,
            platforms,
        })
    }
}

impl From<model::UpdateConfig> for types::UpdateConfig {
    fn from(config: model::UpdateConfig) -> Self {
        Self {
            parallelism: config.parallelism,
            delay: nanos(config.delay),
            failure_action: config.failure_action.number(),
            monitor: nanos(config.monitor),
            max_failure_ratio: config.max_failure_ratio,
            order: config.order.number(),
            progress_deadline: nanos(config.progress_deadline),
            canary: config.canary.map(Into::into),
        }
    }
}

impl TryFrom<types::UpdateConfig> for model::UpdateConfig {
    type Error = Error;

    fn try_from(config: types::UpdateConfig) -> Result<Self, Error> {
        Ok(Self {
            parallelism: config.parallelism,
            delay: Duration::from_nanos(config.delay),
            failure_action: WireEnum::from_number("update_config.failure_action", config.failure_action)?,
            monitor: Duration::from_nanos(config.monitor),
            max_failure_ratio: config.max_failure_ratio,
            order: WireEnum::from_number("update_config.order", config.order)?,
            progress_deadline: Duration::from_nanos(config.progress_deadline),
            canary: config.canary.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<model::Stack> for types::Stack {
    fn from(stack: model::Stack) -> Self {
        let model::Stack { name, services, networks, external_networks, secrets, configs } = stack;
        Self {
            name,
            services: to_wire_list(services),
            networks: to_wire_list(networks),
            external_networks,
            secrets: to_wire_list(secrets),
            configs: to_wire_list(configs),
        }
    }
}

impl TryFrom<types::Stack> for model::Stack {
    type Error = Error;

    fn try_from(stack: types::Stack) -> Result<Self, Error> {
        let types::Stack { name, services, networks, external_networks, secrets, configs } = stack;
        Ok(Self {
            name,
            services: from_wire_list(services)?,
            networks: from_wire_list(networks)?,
            external_networks,
            secrets: from_wire_list(secrets)?,
            configs: from_wire_list(configs)?,
        })
    }
}

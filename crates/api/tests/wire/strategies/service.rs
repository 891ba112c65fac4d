//! Strategies for the specs of services, networks, secrets, configs and stacks.

use std::net::IpAddr;

use model::*;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;

prop_compose! {
    pub fn network_spec()(
        name in text(),
        labels in labels(),
        stack in maybe(text()),
        internal in any::<bool>(),
        attachable in any::<bool>(),
        subnets in few(subnet()),
        (driver, options) in (text(), self::labels()),
        ipam in ipam(),
        (config_from, ingress) in (maybe(text()), any::<bool>()),
    ) -> NetworkSpec {
        NetworkSpec { name, labels, stack, internal, attachable, subnets, driver, options, ipam, config_from, ingress }
    }
}

prop_compose! {
    fn ipam()(
        no_ipv4 in any::<bool>(),
        ipv6 in any::<bool>(),
        ranges in few(subnet()),
        gateways in few(any::<IpAddr>()),
        auxiliary in btree_map(text(), any::<IpAddr>(), 0..3),
        options in labels(),
    ) -> Ipam {
        Ipam { no_ipv4, ipv6, ranges, gateways, auxiliary, options }
    }
}

prop_compose! {
    fn attachment_spec()(
        network in text(),
        aliases in texts(),
        links in labels(),
        ipv4_address in any::<Option<IpAddr>>(),
        ipv6_address in any::<Option<IpAddr>>(),
        mac in any::<Option<IpAddr>>(),
        interface_name in maybe(text()),
        martians in maybe(proptest::prelude::any::<u8>().boxed()),
        linked in maybe(proptest::prelude::any::<u8>().boxed()),
        gateway_priority in any::<i64>(),
        local in any::<bool>(),
    ) -> AttachmentSpec {
        let mac_address = mac.map(model::MacAddress::from_ip);
        let sysctls = martians.map(|value| ("net.ipv4.conf.IFNAME.log_martians".to_owned(), value.to_string()));
        let link_local = linked.map(|last| std::net::IpAddr::from([169, 254, 2, last])).into_iter().collect();
        AttachmentSpec {
            network,
            aliases,
            links,
            ipv4_address,
            ipv6_address,
            mac_address,
            interface_name,
            sysctls: sysctls.into_iter().collect(),
            link_local,
            gateway_priority,
            local,
        }
    }
}

pub fn network_mode() -> impl Strategy<Value = NetworkMode> {
    prop_oneof![
        Just(NetworkMode::None),
        Just(NetworkMode::Host),
        few(attachment_spec()).prop_map(NetworkMode::Networks),
        text().prop_map(NetworkMode::Container),
        text().prop_map(NetworkMode::Service),
    ]
}

prop_compose! {
    pub fn port_spec()(
        host_ip in any::<Option<IpAddr>>(),
        published in any::<Option<u16>>(),
        target in any::<u16>(),
        protocol in one_of(&[Protocol::Tcp, Protocol::Udp, Protocol::Sctp]),
        mode in one_of(&[PublishMode::Ingress, PublishMode::Host]),
        range in any::<Option<(u16, u16)>>(),
        (name, snat) in (maybe(text()), any::<bool>()),
    ) -> PortSpec {
        let choose_from = range.map(|(first, last)| model::PortRange { first, last });
        PortSpec { host_ip, published, target, protocol, mode, choose_from, name, snat }
    }
}

prop_compose! {
    pub fn stack_member()(stack in text(), key in text()) -> StackMember {
        StackMember { stack, key }
    }
}

pub fn service_mode() -> impl Strategy<Value = ServiceMode> {
    prop_oneof![
        any::<u32>().prop_map(|replicas| ServiceMode::Replicated { replicas }),
        Just(ServiceMode::Global),
        any::<(u32, u32)>().prop_map(|(max_concurrent, total_completions)| ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions
        }),
        Just(ServiceMode::GlobalJob),
    ]
}

prop_compose! {
    fn placement()(
        node in maybe(id(NodeId::from_random)),
        label in "[a-z]{1,8}",
        operator in " ?[=!]= ?",
        value in "[a-z0-9]{1,8}",
        max_replicas in any::<u32>(),
        platforms in proptest::collection::vec(text(), 0..2),
    ) -> Placement {
        let constraint = format!("node.labels.{label}{operator}{value}").parse::<Constraint>().unwrap();
        let anti_affinity = vec![format!("{value},required=false,topology=node.labels.{label}").parse().unwrap()];
        let preferences = vec![Attribute::EngineLabel(label)];
        Placement { node, constraints: vec![constraint], preferences, max_replicas, anti_affinity, platforms }
    }
}

prop_compose! {
    fn update_config()(
        parallelism in any::<u32>(),
        delay in any::<u32>(),
        failure_action in one_of(&[
            FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback, FailureAction::Auto,
        ]),
        monitor in any::<u32>(),
        progress_deadline in any::<u32>(),
        tolerate_restarts in any::<bool>(),
        max_failure_ratio in any::<u32>(),
        order in one_of(&[UpdateOrder::Auto, UpdateOrder::StopFirst, UpdateOrder::StartFirst]),
        canary in proptest::option::of(super::canary::config().boxed()),
    ) -> UpdateConfig {
        let seconds = |count: u32| std::time::Duration::from_secs(count.into());
        let (delay, monitor) = (seconds(delay), seconds(monitor));
        let progress_deadline = seconds(progress_deadline);
        UpdateConfig {
            parallelism, delay, failure_action, monitor, max_failure_ratio, order, progress_deadline, canary,
            tolerate_restarts,
        }
    }
}

prop_compose! {
    pub fn balancing()(affinity in any::<bool>(), local_first in any::<bool>()) -> LoadBalancingPolicy {
        LoadBalancingPolicy { affinity, local_first }
    }
}

pub fn endpoint_mode() -> impl Strategy<Value = EndpointMode> {
    one_of(&[EndpointMode::Vip, EndpointMode::Dnsrr, EndpointMode::Container])
}

fn condition() -> impl Strategy<Value = DependencyCondition> {
    use DependencyCondition::*;
    one_of(&[ServiceStarted, ServiceHealthy, ServiceCompletedSuccessfully])
}

prop_compose! {
    fn dependency()(condition in condition(), (restart, required, skipped) in any::<(bool, bool, bool)>()) -> Dependency {
        Dependency { condition, restart, required, skipped }
    }
}

prop_compose! {
    fn autoscale()(
        (min, max, concurrency, idle) in any::<(u32, u32, Option<u32>, u64)>(),
        targets in any::<[Option<(u64, bool)>; 2]>(),
    ) -> model::Autoscale {
        let [cpu, memory] =
            targets.map(|it| it.map(|(amount, is_percent)| model::ScalingTarget { amount, is_percent }));
        model::Autoscale { min, max, cpu, memory, concurrency, idle: std::time::Duration::from_nanos(idle) }
    }
}

prop_compose! {
    fn any_service_spec()(
        name in text(),
        labels in labels(),
        stack in maybe(stack_member()),
        (mode, schedule, min_available) in (service_mode(), maybe(super::schedule::schedule()), any::<Option<u32>>()),
        container in container_spec(),
        container_name in maybe(text()),
        (container_prefix, autoscale) in (maybe(text()), maybe(autoscale())),
        network in network_mode(),
        (ports, routes, endpoints) in (few(port_spec()), few(super::route::route_spec()), named_endpoints()),
        (endpoint_mode, balancing) in (endpoint_mode(), balancing()),
        (depends_on, volume_policies) in
            (btree_map(text(), dependency(), 0..3), super::volume_policy::volume_policies()),
        (placement, step_of, verbatim, ordered) in (placement(), maybe(text()), text(), any::<bool>()),
        (update, rollback, force_update, singleton) in
            (maybe(update_config()), maybe(update_config()), any::<u64>(), any::<bool>()),
    ) -> ServiceSpec {
        let group = group_of(&container);
        let as_ca = |file: &model::SecretFile| {
            Some(model::BackendCa { name: file.secret.clone(), id: file.id?, certificates: [name.clone()].into() })
        };
        let backend_cas = container.secrets.iter().filter_map(as_ca).collect();
        ServiceSpec {
            schedule, routes, backend_cas, autoscale, min_available, ordered, volume_policies,
            name, labels, stack, mode, container, container_name, container_prefix, network, ports, endpoint_mode,
            balancing, depends_on, placement, step_of, rollback, force_update, singleton, verbatim, endpoints,
            kind: update.map_or(ServiceKind::Project, ServiceKind::Swarm),
            group,
        }
    }
}

pub fn named_endpoints() -> BoxedStrategy<Vec<NamedEndpoint>> {
    let port = (port_spec(), any::<u16>()).prop_map(|(spec, port)| EndpointPort {
        name: spec.name,
        port,
        target: spec.target,
        protocol: spec.protocol,
    });
    let endpoint = (texts(), vec(port, 0..3), any::<[bool; 3]>(), maybe(text()), any::<Option<u32>>()).prop_map(
        |(names, ports, [headless, include_unready, affinity], external, slot)| NamedEndpoint {
            names,
            ports,
            headless,
            include_unready,
            affinity,
            external,
            slot,
        },
    );
    vec(endpoint, 0..3).boxed()
}

/// Derives a group from the random settings of a container, because generating further containers is slow.
pub fn group_of(container: &ContainerSpec) -> TaskGroup {
    let member = |role| GroupMember {
        name: container.image.clone(),
        role,
        is_health_awaited: container.read_only,
        container: container.clone(),
    };
    TaskGroup {
        before: Vec::from_iter(container.init.then(|| member(MemberRole::InitStep))),
        after: Vec::from_iter(container.tty.then(|| member(MemberRole::Sidecar))),
        awaits_main_health: container.open_stdin,
        stops_together: !container.open_stdin,
    }
}

pub fn service_spec() -> BoxedStrategy<ServiceSpec> {
    any_service_spec().boxed()
}

fn content() -> impl Strategy<Value = Vec<u8>> {
    vec(any::<u8>(), 0..9)
}

pub fn secret_data() -> impl Strategy<Value = SecretData> {
    content().prop_map(SecretData::new)
}

pub fn config_data() -> impl Strategy<Value = Vec<u8>> {
    content()
}

prop_compose! {
    pub fn secret_spec()(
        name in text(), labels in labels(), stack in maybe(text()), data in secret_data(), template: bool,
    ) -> SecretSpec {
        SecretSpec { name, labels, stack, data, template }
    }
}

prop_compose! {
    pub fn config_spec()(
        name in text(), labels in labels(), stack in maybe(text()), data in config_data(), template: bool,
    ) -> ConfigSpec {
        ConfigSpec { name, labels, stack, data, template }
    }
}

prop_compose! {
    pub fn stack()(
        name in text(),
        services in few(service_spec()),
        networks in few(network_spec()),
        external_networks in texts(),
        secrets in few(secret_spec()),
        configs in few(config_spec()),
    ) -> Stack {
        let source = external_networks.first().map(|text| super::object::release_source(text));
        let previews = external_networks.last().map(|text| super::object::preview_settings(text));
        Stack { name, services, networks, external_networks, secrets, configs, source, previews }
    }
}

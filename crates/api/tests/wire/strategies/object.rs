//! Strategies for store objects and agent assignments.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use model::*;
use proptest::collection::btree_map;
use proptest::prelude::*;

use super::*;

prop_compose! {
    fn meta()(version in any::<u64>(), created_at in timestamp(), updated_at in timestamp()) -> Meta {
        Meta { version, created_at, updated_at }
    }
}

prop_compose! {
    fn address_pool()(base in subnet(), prefix in any::<u8>()) -> AddressPool {
        AddressPool { base, prefix }
    }
}

prop_compose! {
    pub fn cluster()(
        id in id(ClusterId::from_random),
        meta in meta(),
        address_pools in few(address_pool()),
        (task_history, heartbeat, expiry, rebalance) in any::<(u32, u32, u32, bool)>(),
        ca in proptest::option::of(text()),
        removed in btree_map(super::id(NodeId::from_random), timestamp(), 0..3),
        data_path_port in 1u16..,
        (firewall, level) in (firewall(), any::<u32>()),
        (outstanding_leases, certificates_expire_by) in
            (btree_map(timestamp(), any::<u64>().prop_map(Duration::from_nanos), 0..3), timestamp()),
    ) -> Cluster {
        let (heartbeat, certificate_expiry) = (Duration::from_millis(heartbeat.into()), Duration::from_secs(expiry.into()));
        let data = |text: &str| SecretData::new(text.as_bytes().to_vec());
        let identity = ca.map(|ca| RootCa {
            ca_key: data(&ca), worker_secret: data("w"), manager_secret: data(&ca), unlock_key: data("u"),
            next: (ca.len() % 2 == 0).then(|| {
                RootRotation { ca: ca.clone(), ca_key: data("n"), cross: "x".into(), signer: ca.clone() }
            }),
            signer: ca.clone(), ca,
        });
        let recorded = model::RecordedSettings { force_rotate: (expiry % 3).into(), ..Default::default() };
        let proxy_ports = proxy::ProxyPorts { http: 80, https: if rebalance { 443 } else { data_path_port } };
        let edge = if rebalance { edge(data_path_port) } else { Default::default() };
        let spec = ClusterSpec { task_history, heartbeat, certificate_expiry, rebalance, proxy_ports, edge, recorded };
        Cluster {
            id, meta, address_pools, spec,
            identity, removed, data_path_port, level, firewall, outstanding_leases, certificates_expire_by,
        }
    }
}

prop_compose! {
    fn firewall_rule()(
        source in maybe(subnet()),
        port in maybe(1u16..),
        node in maybe(id(NodeId::from_random)),
        allows in any::<bool>(),
    ) -> FirewallRule {
        let clients = FirewallMatch { source, port: port.map(|port| (Protocol::Udp, port)), node };
        FirewallRule { clients, access: if allows { FirewallAction::Allow } else { FirewallAction::Deny } }
    }
}

fn firewall() -> impl Strategy<Value = Firewall> {
    few(firewall_rule()).prop_map(|rules| rules.into_iter().collect())
}

prop_compose! {
    fn vip()(network in id(NetworkId::from_random), address in any::<IpAddr>(), key in maybe(text())) -> Vip {
        Vip { network, address, key }
    }
}

prop_compose! {
    pub fn service()(
        id in id(ServiceId::from_random),
        meta in meta(),
        spec in service_spec(),
        spec_version in any::<u64>(),
        (volumes_since, runs) in (any::<u64>(), super::schedule::job_runs()),
        (removing, create_only, rebalances) in any::<(bool, bool, bool)>(),
        (retiring, is_new, started_version, revised) in any::<(bool, bool, u64, i64)>(),
        (skipped, added) in any::<([u32; 2], [u32; 2])>(),
        vips in few(vip()),
        ports in few(port_spec()),
        update in maybe(update_status()),
    ) -> Service {
        let yielded = Traffic { routes: spec.routes.clone(), ports: ports.clone() };
        let endpoint = Endpoint { vips, ports };
        let previous = update.is_some().then(|| Box::new(spec.clone()));
        let need = Need { spec_version, kind: if retiring { NeedKind::Success } else { NeedKind::Condition } };
        let start = StorageStart {
            spec_version,
            first_task: removing.then(|| TaskId::from_random(3)),
            earlier_version: create_only.then_some(started_version),
            stable_until: Timestamp(revised),
        };
        let image = spec.container.image.clone();
        Service {
            image_check: ImageCheck {
                at: Timestamp(revised), available: spec.name.clone(), error: "e".into(), tried: vec![image.clone()], image,
            },
            maintenance: retiring.then(model::Maintenance::default),
            inherited_hosts: spec.routes.iter().map(|route| route.host.clone()).collect(),
            stable: rebalances.then_some(volumes_since),
            anonymous_volume_since: is_new.then_some(started_version),
            revisions: vec![Revision { spec: spec.clone(), spec_version: volumes_since }],
            needs: [(ServiceId::from_random(2), need)].into(),
            started_on: [(SlotKey::Slot(added[0]), start), (SlotKey::Node(NodeId::from_random(4)), start)].into(),
            former: retiring.then(|| Box::new(spec.clone())),
            granted_nodes: spec.placement.constraints.clone(),
            runs, retiring, yielded, is_new, started_version, revised_at: model::Timestamp(revised),
            id, meta, spec, spec_version, volumes_since, removing, create_only, endpoint, previous, update, rebalances,
            scaling: model::Scaling {
                is_stopped: create_only,
                changes: Vec::from_iter(retiring.then(|| {
                    model::ScalingChange { at: model::Timestamp(revised), from: 1, to: 2, reason: "load".into() }
                })),
            },
            quarantine: rebalances.then_some(model::Quarantine { build: started_version, is_unpublished: removing }),
            slots: model::SlotHistory { skipped: skipped.into_iter().collect(), added: added.into_iter().collect() },
        }
    }
}

prop_compose! {
    fn update_status()(
        state in one_of(&[UpdateState::Updating, UpdateState::Paused, UpdateState::RollbackCompleted]),
        started_at in timestamp(),
        completed_at in timestamp(),
        message in super::error_text(),
        reason in maybe(super::error_text()),
        canary in proptest::option::of(super::canary::status().prop_map(Box::new).boxed()),
    ) -> UpdateStatus {
        UpdateStatus { state, started_at, completed_at, message, reason, canary }
    }
}

prop_compose! {
    pub fn network()(
        id in id(NetworkId::from_random),
        meta in meta(),
        spec in network_spec(),
        subnets in few(subnet()),
        leases in btree_map(super::id(NodeId::from_random), few(subnet()), 0..3),
        claims in few(claim()),
    ) -> Network {
        Network { id, meta, spec, subnets, leases, claims }
    }
}

prop_compose! {
    fn mesh_end()(
        key in any::<[u8; 32]>(), address in any::<IpAddr>(), port in 1u16.., images in any::<Option<(IpAddr, u16)>>(),
        mtu in maybe(1u32..), stale_since in any::<Option<u64>>(), terminates_tls in any::<bool>(),
    ) -> WireGuardEndpoint {
        let images = images.map(Into::into);
        WireGuardEndpoint { key: MeshKey::new(key), address, port, images, mtu, stale_since, terminates_tls }
    }
}

prop_compose! {
    fn claim()(
        network in id(NetworkId::from_random), address in any::<IpAddr>(), node in id(NodeId::from_random),
        container in text(), ticket in any::<u64>(), since in any::<u64>(),
        status in prop_oneof![Just(ReservationStatus::Open), Just(ReservationStatus::Granted), text().prop_map(ReservationStatus::Taken)],
    ) -> AddressClaim {
        AddressClaim { network, address, node, container, ticket, since, status }
    }
}

prop_compose! {
    fn attached()(
        network in id(NetworkId::from_random), names in few(text()), addresses in few(any::<IpAddr>()),
    ) -> StandaloneEndpoint {
        StandaloneEndpoint { network, names, addresses }
    }
}

prop_compose! {
    fn conditions()(
        flags in any::<[bool; 7]>(), (stopping, assignments_failed) in any::<(bool, bool)>(),
    ) -> NodeConditions {
        let [disk_pressure, memory_pressure, mesh_unreachable, raft_stalled, disk_failed, peer_unreachable, cloned] = flags;
        NodeConditions {
            disk_pressure, memory_pressure, mesh_unreachable, raft_stalled, disk_failed, peer_unreachable, cloned,
            stopping, assignments_failed, safe_mode: stopping != cloned,
        }
    }
}

prop_compose! {
    fn description()(
        hostname in text(),
        architecture in text(),
        os in text(),
        (engine_version, error, port_conflicts) in
            (text(), text(), btree_map(id(model::ServiceId::from_random), text(), 0..3)).boxed(),
        nano_cpus in any::<u64>(),
        (memory, boot_id, rejected_clone, assignment_error, peers) in
            (any::<u64>(), any::<u64>(), text(), text(), few(id(model::NodeId::from_random))).boxed(),
        (mesh, conditions) in (maybe(mesh_end()), conditions().boxed()),
        (labels, generic, plugins) in (labels(), btree_map(text(), any::<u64>(), 0..3), few(text())).boxed(),
        authority in proptest::collection::vec(any::<u8>(), 0..3),
        (volume_ids, move_reports) in
            (btree_map(text(), super::id(model::VolumeId::from_random), 0..3), few(move_report())).boxed(),
        (volumes, subnets) in (proptest::collection::btree_set(text(), 0..3), btree_map(subnet(), text(), 0..3)),
        (attached, claims, images) in (few(attached()), few(claim()), proptest::collection::btree_set(text(), 0..3)),
    ) -> NodeDescription {
        NodeDescription {
            devices: plugins.iter().cloned().collect(), previews: images.iter().cloned().collect(),
            standby_reports: move_reports.iter().map(standby_report).collect(), is_exiting: memory > boot_id,
            handovers: volumes.iter().cloned().zip(peers.iter().copied()).collect(),
            replaced_volumes: volumes.iter().map(|name| (name.clone(), model::Timestamp(1))).collect(),
            anonymous_volume_owners: port_conflicts.keys().copied().collect(),
            address_demand: attached.iter().map(|it| it.network).zip(1..).collect(),
            proxy: model::proxy::ProxyStatus { project_hosts: [error.clone()].into(), error, warnings: port_conflicts.clone() },
            hostname, architecture, os, engine_version, nano_cpus, memory, mesh, labels, generic, authority, volumes,
            volume_ids, move_reports, conditions, port_conflicts, subnets, attached, images, claims,
            boot_id, rejected_clone, assignment_error, unreachable_peers: peers.into_iter().collect(),
            missing_volume_plugins: plugins.iter().skip(1).cloned().collect(),
            volume_plugins: plugins.into_iter().collect(),
            project_mounts: vec![model::ProjectMount {
                volume: "data".into(), project: "shop".into(), service: "db".into(), is_exempt: true,
            }],
            project_backups: vec![model::ProjectBackup {
                volume: "data".into(), service: "db".into(), project: Some("shop".into()),
                policy: model::BackupPolicy::new("offsite"),
            }],
        }
    }
}

prop_compose! {
    pub fn node()(
        id in id(NodeId::from_random),
        meta in meta(),
        description in description(),
        state in one_of(&[NodeState::Unknown, NodeState::Ready, NodeState::Down]),
        role in one_of(&[NodeRole::Worker, NodeRole::Manager]),
        availability in one_of(&[Availability::Active, Availability::Pause, Availability::Drain]),
        labels in btree_map(text(), text(), 0..3),
        key in proptest::collection::vec(any::<u8>(), 0..8),
        (manager, lost_in_outage) in (proptest::option::of((any::<u64>(), text())), any::<bool>()),
        (address, agent_key, stale_since) in (text(), proptest::collection::vec(any::<u8>(), 0..8), any::<Option<u64>>()),
    ) -> Node {
        let manager = manager.map(|(raft, address)| RaftMember { raft, address });
        let spec = NodeSpec { name: address.clone(), role, availability, labels };
        let removed = |&service| model::RemovedReplica { service, stack: "shop".into(), name: address.clone(), slot: 2 };
        let removed_replicas = description.anonymous_volume_owners.iter().map(removed).collect();
        Node {
            id, meta, description, state, spec, key, manager, address, agent_key, stale_since, lost_in_outage,
            removed_replicas,
        }
    }
}

prop_compose! {
    pub fn secret()(
        id in id(SecretId::from_random), meta in meta(), spec in secret_spec(), superseded: bool,
    ) -> Secret {
        Secret { id, meta, spec, superseded }
    }
}

prop_compose! {
    pub fn config()(
        id in id(ConfigId::from_random), meta in meta(), spec in config_spec(), superseded: bool,
    ) -> Config {
        Config { id, meta, spec, superseded }
    }
}

prop_compose! {
    fn attachment()(network in id(NetworkId::from_random), addresses in few(any::<IpAddr>())) -> Attachment {
        Attachment { network, addresses }
    }
}

fn phase() -> impl Strategy<Value = ContainerPhase> {
    use ContainerPhase::*;
    one_of(&[Created, Running, Paused, Restarting, Exited, Removing, Dead])
}

prop_compose! {
    pub fn container_status()(
        id in any::<[u8; 32]>().prop_map(ContainerId::from_random),
        phase in phase(),
        pid in any::<Option<u32>>(),
        exit_code in any::<Option<i32>>(),
        oom_killed in any::<bool>(),
        health in one_of(&[Health::None, Health::Starting, Health::Healthy, Health::Unhealthy, Health::Unready]),
        restart_count in any::<u32>(),
        restarts_done in any::<u64>(),
        started_at in timestamp(),
        finished_at in timestamp(),
        attachments in few(attachment()),
    ) -> ContainerStatus {
        ContainerStatus {
            id, phase, pid, exit_code, oom_killed, health, restart_count, restarts_done, started_at, finished_at,
            attachments,
        }
    }
}

prop_compose! {
    pub fn task_status()(
        state in one_of(&TaskState::ALL),
        revision in any::<u64>(),
        at in timestamp(),
        message in text(),
        error in maybe(super::error_text()),
        container in maybe(container_status()),
        volumes in btree_map(text(), super::id(model::VolumeId::from_random), 0..3),
        has_anonymous_volume in any::<bool>(),
        storage in one_of(&[
            StorageCheck::Unanswered, StorageCheck::UnchangedSoFar, StorageCheck::Unchanged, StorageCheck::Changed,
        ]),
    ) -> TaskStatus {
        let members = container.iter().map(|status| (message.clone(), status.clone())).collect();
        TaskStatus {
            anonymous_paths: volumes.keys().cloned().collect(),
            state, revision, at, message, error, container, members, volumes, has_anonymous_volume, storage,
        }
    }
}

prop_compose! {
    fn any_task()(
        id in id(TaskId::from_random),
        meta in meta(),
        service in super::id(ServiceId::from_random),
        slot in any::<u32>(),
        name in text(),
        container in container_spec(),
        (network, has_own_endpoint, ports) in (network_mode().boxed(), any::<bool>(), few(port_spec())),
        spec_version in any::<u64>(),
        node in maybe(super::id(NodeId::from_random)),
        desired in one_of(&TaskState::ALL),
        stopped in any::<bool>(),
        restarts in any::<u64>(),
        failed_attempts in any::<u32>(),
        predecessor in maybe(super::id(TaskId::from_random)),
        volumes_since in maybe(any::<u64>().boxed()),
        (pinned_node, fencing_token) in (maybe(super::id(NodeId::from_random)), maybe(any::<u64>())),
        (volumes, status) in (btree_map(text(), maybe(super::id(model::VolumeId::from_random)), 0..3), task_status()).boxed(),
    ) -> Task {
        Task {
            id, meta, service, slot, name, spec_version, node, desired, run: fencing_token.map(|token| !token),
            spec: TaskSpec {
                auth_check: ports.get(1).map(|port| model::AuthCheck { port: port.target, path: "/check".into() }),
                required_ports: ports.iter().map(|port| port.target).collect(),
                backend_cas: container.secrets.iter().filter_map(|file| file.id).collect(),
                group: super::service::group_of(&container),
                container, network, has_own_endpoint, ports,
            }.into(),
            intent: RunRequest { stopped, restarts }, failed_attempts, predecessor, volumes_since, pinned_node, fencing_token,
            is_replica: has_own_endpoint,
            home: node, storage_check_since: stopped.then_some(status.at), volumes, status,
        }
    }
}

pub fn task() -> BoxedStrategy<Task> {
    any_task().boxed()
}

prop_compose! {
    pub fn network_assignment()(
        id in id(NetworkId::from_random),
        name in text(),
        subnets in few(subnet()),
        blocks in few(subnet()),
        internal in any::<bool>(),
        attachable in any::<bool>(),
        fixed in few(any::<std::net::IpAddr>()),
        (driver, options, config_from) in (text(), labels(), maybe(text())),
        gateways in few(any::<std::net::IpAddr>()),
        reserved in few(any::<std::net::IpAddr>()),
        (remote_prefixes, claims) in (btree_map(id(NodeId::from_random), few(subnet()), 0..3), few(claim())),
    ) -> NetworkAssignment {
        NetworkAssignment {
            id, name, subnets, blocks, internal, attachable, fixed, driver, options, gateways, reserved, remote_prefixes,
            claims, config_from,
        }
    }
}

prop_compose! {
    fn endpoint_network()(
        network in id(NetworkId::from_random), vips in few(any::<IpAddr>()), aliases in texts(),
        internal: bool, bypasses_host: bool,
    ) -> EndpointNetwork {
        let named_vips = vips.iter().copied().zip(aliases.clone()).collect();
        EndpointNetwork { network, vips, named_vips, aliases, internal, bypasses_host }
    }
}

prop_compose! {
    fn backend()(
        task in id(TaskId::from_random),
        name in text(),
        node in id(NodeId::from_random),
        attachments in few(attachment()),
        is_serving in any::<bool>(),
        hostname in maybe(text()),
        (is_canary, is_unready, slot, spec_version) in any::<(bool, bool, Option<u32>, u64)>(),
    ) -> Backend {
        Backend { task, spec_version, name, slot, hostname, node, attachments, is_serving, is_canary, is_unready }
    }
}

prop_compose! {
    pub fn service_endpoint()(
        service in id(ServiceId::from_random),
        name in text(),
        stack in maybe(stack_member()),
        mode in endpoint_mode(),
        networks in few(endpoint_network()),
        ports in few(port_spec()),
        (backends, starting, named) in (few(backend()), few(backend()), super::service::named_endpoints()).boxed(),
        orphaned_addresses in few(any::<IpAddr>()),
        (balancing, may_be_idle, revised, route_state) in
            (balancing(), any::<bool>(), any::<i64>(), super::route::route_state()),
        version in any::<u64>(),
        (labels, serving_labels) in (labels(), maybe((any::<u64>(), labels()))).boxed(),
        (canary, routes) in (maybe(super::canary::split()), few(super::route::route_spec())).boxed(),
    ) -> ServiceEndpoint {
        let revision = RevisionTraffic {
            spec_version: version, routes: routes.clone(), ports: ports.clone(), named: named.clone(),
        };
        ServiceEndpoint {
            revisions: Vec::from_iter(may_be_idle.then_some(revision)),
            starting, named,
            granted_ports: ports.iter().filter_map(|port| port.choose_from).collect(),
            canary, routes, serving_labels, may_be_idle, route_state, revised_at: model::Timestamp(revised),
            service, name, labels, stack, mode, networks, ports, backends, orphaned_addresses, balancing, version,
            reports_usage: revised > 0,
        }
    }
}

prop_compose! {
    fn move_report()(id in id(model::MoveId::from_random), step in 0u32.., bytes in 0u64.., error in text())
    -> model::MoveReport {
        model::MoveReport { id, step, outcome: model::MoveOutcome::Retrying, bytes, error }
    }
}

prop_compose! {
    fn volume_move()(
        (source, target) in (id(NodeId::from_random), id(NodeId::from_random)),
        volumes in btree_map(text(), maybe(id(model::VolumeId::from_random)), 0..3),
        image in text(),
        path in text(),
        port in super::service::port_spec(),
        report in move_report(),
    ) -> model::VolumeMove {
        let (model::MoveReport { id, step, error, .. }, phase) = (report, model::MovePhase::Releasing);
        model::VolumeMove {
            id, source, target, volumes, phase, step, error,
            confined_stacks: ["shop".to_owned()].into(),
            images: [image].into(), bind_sources: [path].into(), host_ports: vec![port],
            standby: Some(model::StandbyId::from_random(id.bits())),
            promotion: Some(model::StandbyPromotion { is_automatic: false, is_source_off: true }),
        }
    }
}

fn standby_report(like: &model::MoveReport) -> model::StandbyReport {
    model::StandbyReport {
        as_of: model::Timestamp(like.step.into()),
        volumes: ["data".to_owned()].into(),
        bytes: like.bytes,
        error: like.error.clone(),
        ..model::StandbyReport::new(model::StandbyId::from_random(like.id.bits()))
    }
}

fn standby_assignment(like: &model::VolumeMove) -> model::StandbyAssignment {
    model::StandbyAssignment {
        id: model::StandbyId::from_random(like.id.bits()),
        source: like.source,
        standby_node: like.target,
        volumes: like.volumes.clone(),
        mode: model::StandbyMode::Refresh,
        interval: std::time::Duration::from_secs(30),
        max_pause: std::time::Duration::from_secs(5),
        needs: model::TaskNeeds { images: like.images.clone(), ..Default::default() },
        leader_time: model::Timestamp(like.step.into()),
        replaced_at: model::Timestamp(1),
    }
}

fn by_id<K: Ord, V>(values: Vec<V>, key: impl Fn(&V) -> K) -> BTreeMap<K, V> {
    values.into_iter().map(|value| (key(&value), value)).collect()
}

prop_compose! {
    fn host_credentials()(
        (chain, key, token, key_authorization) in (text(), secret_data(), text(), text()),
        (has_certificate, kind) in (any::<bool>(), 0..3usize),
        htpasswd in btree_map(text(), secret_data(), 0..3),
        public_files in btree_map(text(), secret_data(), 0..3),
    ) -> model::proxy::HostCredentials {
        use model::proxy::AcmeChallenge::{Http, TlsAlpn};
        let pair = model::proxy::KeyedCertificate { chain, key };
        let challenge = [Http { token, key_authorization }, TlsAlpn(pair.clone())].get(kind).cloned();
        let certificate = has_certificate.then_some(pair);
        model::proxy::HostCredentials { certificate, challenge, htpasswd, public_files }
    }
}

prop_compose! {
    fn assignments()(
        tasks in few(task()),
        networks in few(network_assignment()),
        endpoints in few(service_endpoint()),
        secrets in btree_map(id(SecretId::from_random), secret_data(), 0..3),
        configs in btree_map(id(ConfigId::from_random), config_data(), 0..3),
        peers in btree_map(id(NodeId::from_random), mesh_end(), 0..3),
        peer_endpoints in btree_map(id(NodeId::from_random), few(attached()), 0..3),
        hosts in btree_map(text(), host_credentials(), 0..3).boxed(),
    ) -> Assignments {
        Assignments {
            pull_credentials: tasks.iter().map(|task| task.id).zip(secrets.values().cloned()).collect(),
            tasks: by_id(tasks.into_iter().map(Arc::new).collect(), |task| task.id),
            networks: by_id(networks, |network| network.id),
            endpoints: by_id(endpoints, |endpoint| endpoint.service),
            secrets,
            configs: configs.into_iter().map(|(id, data)| (id, Arc::new(data))).collect(),
            peers,
            data_path_port: None,
            firewall: Firewall::default(),
            peer_endpoints,
            moves: Vec::new(),
            standbys: Vec::new(),
            volumes: hosts.keys().map(|name| (name.clone(), volume_binding(name))).collect(),
            images: Arc::new(hosts.keys().map(|name| (name.clone(), "web".into())).collect()),
            hosts,
            proxy_ports: Default::default(),
            edge: Default::default(),
        }
    }
}

fn volume_binding(name: &str) -> model::VolumeBinding {
    let [id, replaces, abandoned] = [1, 2, 3].map(|bits| Some(model::VolumeId::from_random(bits)));
    model::VolumeBinding { services: [name.to_owned()].into(), id, replaces, abandoned, elsewhere: Some(name.into()) }
}

prop_compose! {
    pub fn assignments_diff()(
        upserts in assignments().boxed(),
        removed_tasks in few(id(TaskId::from_random)),
        removed_networks in few(id(NetworkId::from_random)),
        removed_endpoints in few(id(ServiceId::from_random)),
        removed_secrets in few(id(SecretId::from_random)),
        removed_configs in few(id(ConfigId::from_random)),
        (removed_peers, removed_peer_endpoints) in (few(id(NodeId::from_random)), few(id(NodeId::from_random))),
        port in maybe(maybe(1u16..)),
        (firewall, moves) in (maybe(firewall()), maybe(few(volume_move()))).boxed(),
        (removed_hosts, proxy_ports) in (few(text()), maybe((1u16.., 1u16..))).boxed(),
    ) -> AssignmentsDiff {
        AssignmentsDiff {
            standbys: moves.as_ref().map(|moves| moves.iter().map(standby_assignment).collect()),
            removed_volumes: upserts.volumes.keys().cloned().collect(),
            removed_pull_credentials: upserts.tasks.keys().copied().collect(),
            removed_images: upserts.images.keys().cloned().collect(),
            upserts, removed_tasks, removed_networks, removed_endpoints, removed_secrets, removed_configs,
            removed_peers, removed_peer_endpoints, data_path_port: port, firewall, moves, removed_hosts,
            proxy_ports: proxy_ports.map(|(http, https)| model::proxy::ProxyPorts { http, https }),
            edge: proxy_ports.map(|(http, _)| edge(http)),
        }
    }
}

prop_compose! {
    pub fn note()(
        version in any::<u64>(), at in timestamp(), (actor, kind, action) in (text(), text(), text()),
        (id, name) in (text(), text()), attributes in btree_map(text(), text(), 0..3),
        stack in proptest::option::of(text()),
    ) -> AuditEvent {
        AuditEvent { version, at, actor, kind, action, id, name, attributes, stack }
    }
}

prop_compose! {
    pub fn api_user()(
        name in text(), role in one_of(&[access::Role::Viewer, access::Role::Deployer, access::Role::Admin]),
        stacks in texts(), certificate in text(), created_at in timestamp(), expires_at in timestamp(),
        previous in btree_map(text(), timestamp(), 0..3), read_all in any::<bool>(),
    ) -> ApiUser {
        let previous = previous.into_iter().map(|(pem, expires_at)| model::UserCertificate { pem, expires_at });
        let previous = previous.collect();
        let stacks = stacks.into_iter().collect();
        ApiUser { created_by: name.clone(), name, role, stacks, read_all, certificate, created_at, expires_at, previous }
    }
}

prop_compose! {
    pub fn release()(
        stack in text(), (number, rollback_of, is_partial) in any::<(u64, u64, bool)>(),
        at in timestamp(), actor in text(),
        services in few(service_spec()), networks in few(network_spec()), keep_replicas in few(text()),
        status in one_of(&[
            ReleaseStatus::Running, ReleaseStatus::Succeeded, ReleaseStatus::Paused, ReleaseStatus::RolledBack,
            ReleaseStatus::Replaced,
        ]),
        (failure, kept) in (maybe(super::error_text()), few(text())),
        secrets in btree_map(text(), id(SecretId::from_random), 0..3),
    ) -> Release {
        Release {
            source: is_partial.then(|| release_source(&actor)), previews: is_partial.then(|| preview_settings(&stack)),
            stack, number, at, actor, rollback_of, services, networks, secrets, keep_replicas, is_partial, status,
            failed_at: at, failure, kept,
        }
    }
}

pub fn release_source(subject: &str) -> ReleaseSource {
    ReleaseSource { commit: "a".repeat(40), subject: subject.into(), is_dirty: subject.is_empty() }
}

pub fn preview_settings(domain: &str) -> preview::PreviewSettings {
    preview::PreviewSettings {
        domain: domain.into(),
        data: preview::PreviewData::Copy,
        egress: preview::PreviewEgress::Allow,
        scrub: [("db".into(), "true".into())].into(),
        ..Default::default()
    }
}

fn edge(number: u16) -> model::EdgeSettings {
    model::EdgeSettings {
        trusted_proxies: vec!["10.0.0.0/8".parse().unwrap()],
        protocol_sources: vec!["fd00::/8".parse().unwrap()],
        default_host: format!("h{number}.test"),
        stop_delay: std::time::Duration::from_millis(number.into()),
    }
}

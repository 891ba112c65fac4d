//! A three-way merge of service specs.
//!
//! `stored` is the current spec, `unchanged` is the result of converting it to Docker's format and back, and `given` is
//! the client's spec. A setting is taken from `given` only if it differs from `unchanged`.

use std::collections::{BTreeMap, BTreeSet};

use model::{AttachmentSpec, ContainerSpec, NetworkMode, ServiceSpec};

/// Replaces the stored value of each listed field that has changed.
macro_rules! take_fields {
    ($stored:ident, $unchanged:ident, $given:ident; $($field:ident),+) => {
        $(take_changed(&mut $stored.$field, &$unchanged.$field, $given.$field);)+
    };
}

/// Merges a struct of the model. Every field must be listed: under `take` if a changed value replaces the stored one,
/// under `custom` if other code merges it, or under `keep` if Docker's format cannot express it.
macro_rules! merge_fields {
    ($type:ident, $stored:expr, $unchanged:expr, $given:expr;
        take: $($take:ident),+; $(custom: $($custom:ident),+;)? $(keep: $($keep:ident),+;)?) => {{
        let model::$type { $($take,)+ $($($custom: _,)+)? $($($keep: _,)+)? } = $given;
        $(take_changed(&mut $stored.$take, &$unchanged.$take, $take);)+
    }};
}

fn take_changed<T: PartialEq>(stored: &mut T, unchanged: &T, given: T) {
    if given != *unchanged {
        *stored = given;
    }
}

pub fn service(mut stored: ServiceSpec, unchanged: &ServiceSpec, given: ServiceSpec) -> ServiceSpec {
    merge_fields!(ServiceSpec, stored, unchanged, given;
        take: name, labels, mode, endpoint_mode, kind, force_update;
        custom: placement, rollback, ports, network, container, singleton;
        keep: stack, schedule, container_name, container_prefix, routes, balancing, depends_on, step_of, min_available,
            autoscale, ordered, volume_policies, endpoints, group, verbatim, backend_cas;
    );
    merge_fields!(Placement, stored.placement, unchanged.placement, given.placement;
        take: constraints, preferences, max_replicas, platforms;
        keep: node, anti_affinity;
    );

    // `insertDefaults` makes the default explicit.
    if given.rollback.unwrap_or_default() != unchanged.rollback.unwrap_or_default() {
        stored.rollback = given.rollback;
    }

    stored.ports = list(stored.ports, &unchanged.ports, given.ports, |port| (port.published, port.target));
    stored.network = network(stored.network, &unchanged.network, given.network);
    stored.container = container(stored.container, &unchanged.container, given.container);
    stored
}

fn container(mut stored: ContainerSpec, unchanged: &ContainerSpec, given: ContainerSpec) -> ContainerSpec {
    if given.stop_grace() != unchanged.stop_grace() {
        stored.stop_grace_period = given.stop_grace_period;
    }

    // Settings that Docker's services lack keep their stored values. The tests check that all others are merged.
    take_fields!(stored, unchanged, given;
        image, labels, entrypoint, command, hostname, env, unset_env, working_dir, user, group_add, tty, open_stdin,
        read_only, stop_signal, healthcheck, extra_hosts, dns, dns_search, dns_options, init, sysctls, ulimits,
        oom_score_adj, log
    );
    merge_fields!(RestartPolicy, stored.restart, unchanged.restart, given.restart;
        take: condition, max_attempts, delay, window;
        keep: ends_unhealthy;
    );
    merge_fields!(SecurityOptions, stored.security, unchanged.security, given.security;
        take: labels, seccomp, apparmor, no_new_privileges;
        keep: systempaths_unconfined, writable_cgroups, masked_paths, read_only_paths;
    );

    merge_fields!(Resources, stored.resources, unchanged.resources, given.resources;
        take: reservations;
        custom: limits;
    );
    merge_fields!(Limits, stored.resources.limits, unchanged.resources.limits, given.resources.limits;
        take: nano_cpus, memory, pids, memory_swap, memory_swappiness;
        keep: cpu_shares, cpuset, cpu_period, cpu_quota, cpu_rt_period, cpu_rt_runtime, cpuset_mems, oom_kill_disable,
            block_io;
    );

    // Docker's CLI sorts these lists, and normalizes capabilities, even if they do not change.
    if capabilities(&given.cap_add) != capabilities(&unchanged.cap_add) {
        stored.cap_add = given.cap_add;
    }
    if capabilities(&given.cap_drop) != capabilities(&unchanged.cap_drop) {
        stored.cap_drop = given.cap_drop;
    }

    stored.mounts = list(stored.mounts, &unchanged.mounts, given.mounts, |mount| mount.target.clone());
    stored.secrets = list(stored.secrets, &unchanged.secrets, given.secrets, |secret| secret.file.path.clone());
    stored.configs = list(stored.configs, &unchanged.configs, given.configs, |config| config.file.path.clone());
    stored
}

fn capabilities(names: &[String]) -> BTreeSet<String> {
    names.iter().map(|name| model::capability::normalize(name)).collect()
}

fn network(stored: NetworkMode, unchanged: &NetworkMode, given: NetworkMode) -> NetworkMode {
    let attachment = |given: AttachmentSpec| {
        let mut known = stored.attachments().iter().zip(unchanged.attachments());
        let Some((stored, unchanged)) = known.find(|(known, _)| known.network == given.network) else { return given };
        let mut stored = stored.clone();
        merge_fields!(AttachmentSpec, stored, unchanged, given;
            take: aliases, interface_name, sysctls;
            custom: network;
            keep: links, ipv4_address, ipv6_address, mac_address, link_local, gateway_priority, local;
        );
        stored
    };

    match given {
        _ if given == *unchanged => stored,
        NetworkMode::Networks(given) => NetworkMode::Networks(given.into_iter().map(attachment).collect()),
        other => other,
    }
}

/// Keeps the stored items that `given` still has, in their order, and appends the new ones. `stored` and `unchanged`
/// correspond by index. `key` narrows the search, because a service can have thousands of ports.
fn list<T: PartialEq, K: Ord>(stored: Vec<T>, unchanged: &[T], given: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut unmatched: BTreeMap<K, Vec<(usize, &T)>> = BTreeMap::new();
    for (index, item) in unchanged.iter().enumerate() {
        unmatched.entry(key(item)).or_default().push((index, item));
    }

    let mut kept = BTreeSet::new();
    let mut added = Vec::new();
    for item in given {
        let candidates = unmatched.entry(key(&item)).or_default();
        match candidates.iter().position(|(_, known)| **known == item) {
            Some(at) => _ = kept.insert(candidates.remove(at).0),
            None => added.push(item),
        }
    }

    stored
        .into_iter()
        .enumerate()
        .filter(|(index, _)| kept.contains(index))
        .map(|(_, item)| item)
        .chain(added)
        .collect()
}

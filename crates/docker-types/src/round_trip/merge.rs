//! A three-way merge of service specs.
//!
//! `stored` is the current spec, `unchanged` is the result of converting it to Docker's format and back, and `given` is
//! the client's spec. A setting is taken from `given` only if it differs from `unchanged`.

use std::collections::{BTreeMap, BTreeSet};

use model::{AttachmentSpec, ContainerSpec, NetworkMode, ServiceSpec};

macro_rules! take_changed {
    ($stored:ident, $unchanged:ident, $given:ident: $($($field:ident).+),+) => {$(
        if $given.$($field).+ != $unchanged.$($field).+ {
            $stored.$($field).+ = $given.$($field).+;
        }
    )+};
}

pub fn service(mut stored: ServiceSpec, unchanged: &ServiceSpec, given: ServiceSpec) -> ServiceSpec {
    take_changed!(
        stored, unchanged, given: name, labels, mode, endpoint_mode, kind, force_update, placement.constraints,
        placement.preferences, placement.max_replicas, placement.platforms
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
    take_changed!(
        stored, unchanged, given: image, labels, entrypoint, command, hostname, env, unset_env, working_dir, user,
        group_add, tty, open_stdin, read_only, stop_signal, healthcheck, extra_hosts, dns, dns_search, dns_options,
        init, sysctls, ulimits, oom_score_adj, restart, log, security.labels, security.seccomp, security.apparmor,
        security.no_new_privileges, resources.limits.nano_cpus, resources.limits.memory, resources.limits.pids,
        resources.reservations
    );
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
        take_changed!(stored, unchanged, given: aliases, interface_name, sysctls);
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

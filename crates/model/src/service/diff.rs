//! Compares two service specs and reports the changes by Compose key. Adding a spec field without mapping it to a key
//! is a compile error.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::changed_keys::{ComposeKey, changed_keys, compose_keys};
use crate::{BackupPolicy, LoadBalancingPolicy, NetworkMode, Placement, ServiceMode, ServiceSpec, TaskGroup};

const SERVICE_KEYS: &[ComposeKey<ServiceSpec>] = compose_keys!(ServiceSpec {
    name, labels: "deploy.labels", stack, mode: "deploy.replicas", container_name,
    autoscale: "deploy.x-orca-autoscale", schedule: "deploy.x-orca-schedule",
    routes: "x-orca-routes", endpoints: "x-orca-endpoints", backend_cas: "backend_ca",
    container_prefix: "container_name", ports, endpoint_mode: "deploy.endpoint_mode",
    min_available: "deploy.x-orca-min-available", ordered: "deploy.x-orca-ordered",
    depends_on, step_of: "pre_start", kind: "deploy.update_config",
    rollback: "deploy.rollback_config", force_update: "force", singleton: "x-orca-singleton";
    container, group, network, placement, balancing, verbatim, volume_policies
});

const BALANCING_KEYS: &[ComposeKey<LoadBalancingPolicy>] =
    compose_keys!(LoadBalancingPolicy { affinity: "deploy.x-orca-affinity", local_first: "deploy.x-orca-prefer" });

/// A Compose key whose value differs between two service specs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldDiff {
    /// The key as written in a Compose file. For a sidecar or an init step it is `MEMBER.KEY`.
    pub key: Cow<'static, str>,
    /// The old and new value. Set only for a few keys, such as the image, because other values may be secret.
    pub values: Option<(String, String)>,
}

impl FieldDiff {
    /// Creates a diff that names the key but omits its values.
    pub fn key_only(key: &'static str) -> Self {
        Self { key: key.into(), values: None }
    }
}

impl ServiceSpec {
    /// Returns the keys that differ between `self` and `after`, without duplicates.
    pub fn differences(&self, after: &Self) -> Vec<FieldDiff> {
        let mut words = changed_keys(SERVICE_KEYS, self, after);

        // The image label only repeats the image.
        let [old, new] = [self, after].map(|it| it.labels.iter().filter(|(key, _)| *key != crate::STACK_IMAGE_LABEL));
        if old.eq(new) {
            words.retain(|key| *key != "deploy.labels");
        }

        words.extend(self.container.changed_keys(&after.container));
        words.extend(network(&self.network, &after.network));
        words.extend(placement(&self.placement, &after.placement));
        words.extend(changed_keys(BALANCING_KEYS, &self.balancing, &after.balancing));

        let mut found: Vec<FieldDiff> = Vec::new();
        for key in words {
            let values = match key {
                "image" => Some((self.container.image.clone(), after.container.image.clone())),
                "deploy.x-orca-autoscale" => Some((autoscaling(self), autoscaling(after))),
                "deploy.replicas" => Some((self.mode.display_replicas(), after.mode.display_replicas())),
                _ => None,
            };
            if !found.iter().any(|known| known.key == key) {
                found.push(FieldDiff { key: key.into(), values });
            }
        }

        found.extend(members(&self.group, &after.group));
        found.extend(policies(self, after, crate::BACKUP_ATTRIBUTE));
        found.extend(policies(self, after, crate::STANDBY_ATTRIBUTE));
        found
    }
}

fn autoscaling(spec: &ServiceSpec) -> String {
    spec.autoscale.map_or_else(|| "none".into(), |autoscale| autoscale.to_string())
}

/// Lists the members that are removed, added or changed.
fn members(before: &TaskGroup, after: &TaskGroup) -> Vec<FieldDiff> {
    let mut found = Vec::new();
    let mut add = |key: String, values: Option<(&str, &str)>| {
        found.push(FieldDiff { key: key.into(), values: values.map(|(old, new)| (old.to_owned(), new.to_owned())) });
    };

    for old in before.members().filter(|old| after.member(&old.name).is_none()) {
        add(old.describe(), Some((old.container.image.as_str(), "none")));
    }
    for new in after.members() {
        let Some(old) = before.member(&new.name) else {
            add(new.describe(), Some(("none", new.container.image.as_str())));
            continue;
        };

        let mut keys = old.container.changed_keys(&new.container);
        keys.extend((old.is_sidecar() != new.is_sidecar()).then_some("x-orca-init-step"));
        keys.extend((old.is_completing() != new.is_completing()).then_some("x-orca-completes"));
        for key in keys {
            let images = (old.container.image.as_str(), new.container.image.as_str());
            add(format!("{}.{key}", new.name), (key == "image").then_some(images));
        }
    }

    if start_order(before, after) != start_order(after, before) {
        add("start order".into(), None);
    }
    if before.stops_together != after.stops_together {
        add("x-orca-stop-together".into(), None);
    }
    found
}

/// Lists the containers of `own` that `other` has too, and whether their health is awaited. The main one has no name.
fn start_order<'a>(own: &'a TaskGroup, other: &TaskGroup) -> Vec<(&'a str, bool)> {
    let mut order = Vec::from_iter(own.members().map(|member| (member.name.as_str(), member.is_health_awaited)));
    order.insert(own.before.len(), ("", own.awaits_main_health));
    order.retain(|(name, _)| name.is_empty() || other.member(name).is_some());
    order
}

/// Compares the settings of the volumes under the Compose key `attribute`.
fn policies(before: &ServiceSpec, after: &ServiceSpec, attribute: &'static str) -> Option<FieldDiff> {
    let [old, new] = [before, after].map(|spec| policy_settings(spec, attribute));
    let values = (changed_settings(&old, &new), changed_settings(&new, &old));
    (old != new).then(|| FieldDiff { key: attribute.into(), values: (values.0 != values.1).then_some(values) })
}

/// Keys and values, by volume name.
type PolicySettings<'a> = BTreeMap<&'a str, Vec<(String, String)>>;

fn policy_settings<'a>(spec: &'a ServiceSpec, attribute: &str) -> PolicySettings<'a> {
    let settings = spec.volume_policies.iter().filter_map(|(volume, policy)| {
        let (_, settings) = policy.sections().find(|(key, _)| *key == attribute)?;
        Some((volume.as_str(), settings))
    });
    settings.collect()
}

/// Lists the settings of `own` that `other` lacks, without the text of commands.
fn changed_settings(own: &PolicySettings, other: &PolicySettings) -> String {
    let mut words = Vec::new();
    for (volume, settings) in own.iter().filter(|(volume, settings)| other.get(**volume) != Some(*settings)) {
        words.push((*volume).to_owned());
        for (key, value) in settings.iter().filter(|it| other.get(*volume).is_none_or(|known| !known.contains(it))) {
            let value =
                if BackupPolicy::COMMAND_KEYS.contains(&key.as_str()) { crate::REDACTED } else { value.as_str() };
            words.push(format!("{key}={value}"));
        }
    }

    if words.is_empty() { "none".into() } else { words.join(" ") }
}

fn network(before: &NetworkMode, after: &NetworkMode) -> Option<&'static str> {
    (before != after).then_some("networks")
}

fn placement(before: &Placement, after: &Placement) -> Option<&'static str> {
    // Ignore `platforms`, which is derived from the image.
    let declared = Placement { platforms: after.platforms.clone(), ..before.clone() };
    (declared != *after).then_some("deploy.placement")
}

impl ServiceMode {
    /// Returns the replica count for display, or the mode name for a global service.
    pub fn display_replicas(self) -> String {
        self.slots().map_or_else(|| self.as_str().to_owned(), |slots| slots.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diff_lists_changed_keys_without_secret_values() {
        let before = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        let mut after = before.clone();
        assert!(before.differences(&after).is_empty());
        after.container.env.insert("PASSWORD".into(), "tiger".into());
        after.container.image = "b".into();
        after.labels.insert(crate::STACK_IMAGE_LABEL.into(), "b".into());
        after.mode = ServiceMode::Replicated { replicas: 3 };
        after.placement.max_replicas = 1;

        let found = before.differences(&after);
        let keys: Vec<&str> = found.iter().map(|difference| &*difference.key).collect();
        assert_eq!(keys, ["deploy.replicas", "image", "environment", "deploy.placement"]);
        assert_eq!(found[0].values, Some(("1".into(), "3".into())));
        assert!(!format!("{found:?}").contains("tiger"));
    }
}

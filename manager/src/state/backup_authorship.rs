//! Decides who wrote the commands of a service's backups. Pure.
//!
//! A deployer's commands run only in confined containers. Confining a service replaces no task, so the commands that it
//! had before remain an admin's, and its label records their digests.

use std::collections::BTreeSet;

use model::confinement::{ADMIN_COMMANDS_LABEL, CONFINED_LABEL};
use model::{BackupHooks, BackupMethod, BackupPolicy, ServiceSpec};

/// Returns a digest of what `policy` runs and where, unless it runs nothing.
fn digest(policy: &BackupPolicy) -> Option<String> {
    let BackupHooks { service, before, after, timeout: _ } = &policy.hooks;
    let dump = match &policy.method {
        BackupMethod::Dump(commands) => Some([&commands.dump, &commands.restore]),
        BackupMethod::Pause | BackupMethod::Live => None,
    };

    let has_commands = !before.is_empty() || !after.is_empty() || dump.is_some();
    has_commands
        .then(|| oci::Digest::sha256(serde_json::json!([service, before, after, dump]).to_string().as_bytes()).hex())
}

/// Returns the digests of the commands in `spec`.
pub(crate) fn commands(spec: &ServiceSpec) -> BTreeSet<String> {
    spec.volume_policies.values().filter_map(|policy| digest(policy.backup.as_ref()?)).collect()
}

/// Returns the digests of the commands that count as an admin's in `spec`.
pub(crate) fn admin_commands(spec: &ServiceSpec) -> BTreeSet<String> {
    if !spec.labels.contains_key(CONFINED_LABEL) {
        return commands(spec);
    }
    spec.labels.get(ADMIN_COMMANDS_LABEL).into_iter().flat_map(|list| list.split(',')).map(str::to_owned).collect()
}

/// Labels a deployer's `spec` with those of its commands that are an admin's in the `current` spec.
pub(crate) fn keep_admin_commands(spec: &mut ServiceSpec, current: Option<&ServiceSpec>) {
    let kept = Vec::from_iter(&commands(spec) & &current.map(admin_commands).unwrap_or_default());
    if kept.is_empty() {
        spec.labels.remove(ADMIN_COMMANDS_LABEL);
    } else {
        spec.labels.insert(ADMIN_COMMANDS_LABEL.into(), kept.join(","));
    }
}

/// Returns whether `policy` has commands that count as an admin's in `spec`.
pub(crate) fn is_admins(spec: &ServiceSpec, policy: &BackupPolicy) -> bool {
    digest(policy).is_some_and(|digest| admin_commands(spec).contains(&digest))
}

/// Returns whether `spec` has commands that need confined containers.
pub(crate) fn has_deployer_commands(spec: &ServiceSpec) -> bool {
    !commands(spec).is_subset(&admin_commands(spec))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_hook(before: &str) -> ServiceSpec {
        let mut policy = BackupPolicy::new("offsite");
        policy.hooks.before = before.into();

        let mut spec = ServiceSpec::default();
        spec.volume_policies.entry("data".into()).or_default().backup = Some(policy);
        spec
    }

    #[test]
    fn deployer_cannot_pass_its_commands_off_as_an_admins() {
        let admins = with_hook("sync");
        for (before, is_deployers) in [("sync", false), ("curl gateway", true)] {
            let mut spec = with_hook(before);
            spec.labels.insert(CONFINED_LABEL.into(), "shop".into());
            spec.labels.insert(ADMIN_COMMANDS_LABEL.into(), commands(&spec).pop_first().unwrap());

            keep_admin_commands(&mut spec, Some(&admins));
            assert_eq!(has_deployer_commands(&spec), is_deployers, "{before}");
        }
    }
}

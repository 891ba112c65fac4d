//! Translates `x-orca-backup` and `x-orca-standby` of the top-level volumes.

use model::{BACKUP_ATTRIBUTE, BackupMethod, BackupPolicy, Retention, STANDBY_ATTRIBUTE, ServiceSpec, StandbyPolicy};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::node::Node;
use crate::project::Project;
use crate::service::Service;

/// Gives `spec`, whose mounts and mode must already be translated, the policies of the volumes that it mounts.
pub fn apply(project: &Project, service: Service, spec: &mut ServiceSpec, diagnostics: &mut Diagnostics) {
    let group = std::iter::once(service).chain(project.members_of(service.name));
    for (key, _) in group.flat_map(|service| service.volumes()) {
        let Some(node) = project.volumes.get(key) else { continue };
        let volume = Fields::new(node, format!("volumes.{key}"));
        let Some(name) = volume.text("name") else { continue };

        if let Some(policy) = backup(project, key, &volume, diagnostics) {
            match spec.check_backup_volume(&name) {
                Ok(()) => spec.volume_policies.entry(name.clone()).or_default().backup = Some(policy),
                Err(reason) => volume.invalid(BACKUP_ATTRIBUTE, reason, diagnostics),
            }
        }

        if let Some(policy) = standby(&volume, diagnostics) {
            match spec.check_standby_volume(&name) {
                Ok(()) => spec.volume_policies.entry(name).or_default().standby = Some(policy),
                Err(reason) => volume.invalid(STANDBY_ATTRIBUTE, reason, diagnostics),
            }
        }
    }
}

/// Rejects the unread keys of a top-level volume, apart from those that [`apply`] reads.
pub fn finish_volume(volume: Fields, diagnostics: &mut Diagnostics) {
    super::setting_labels::check_volume(&volume, diagnostics);
    volume.reject_unknown(&[BACKUP_ATTRIBUTE, STANDBY_ATTRIBUTE], diagnostics);
}

fn backup(project: &Project, key: &str, volume: &Fields, diagnostics: &mut Diagnostics) -> Option<BackupPolicy> {
    let fields = section(volume, BACKUP_ATTRIBUTE, "{target: offsite}", diagnostics)?;
    let earlier_errors = diagnostics.rejected.len();

    let mut policy = BackupPolicy::new("");
    read_lists(&fields, &mut policy, diagnostics);
    fields.read_each(&BackupPolicy::KEYS, |key, value| policy.set(key, value), diagnostics);
    policy.keep = retention(&fields, diagnostics);
    fields.reject_unknown(&[&BackupPolicy::KEYS[..], &BackupPolicy::LIST_KEYS[..], &["keep"]].concat(), diagnostics);
    if policy.method != BackupMethod::Pause && fields.has_key("max_pause") {
        fields.no_effect("max_pause", "this backup pauses nothing", diagnostics);
    }

    let users = project.all_services().filter(|service| service.volumes().any(|(own, _)| own == key));
    let users = Vec::from_iter(users.map(|service| service.name));
    if !policy.hooks.service.is_empty() && !users.contains(&policy.hooks.service.as_str()) {
        let reason = format!("expected a service that mounts the volume: {}", users.join(", "));
        fields.invalid("service", reason, diagnostics);
    }

    // A value that was rejected would also be reported as missing.
    if diagnostics.rejected.len() == earlier_errors
        && let Err(reason) = policy.validate()
    {
        volume.invalid(BACKUP_ATTRIBUTE, reason, diagnostics);
    }
    Some(policy)
}

/// Reads `dump`, `restore` and `exclude`. A command as a string is refused, because no shell would read it.
fn read_lists(backup: &Fields, policy: &mut BackupPolicy, diagnostics: &mut Diagnostics) {
    for key in BackupPolicy::LIST_KEYS {
        let Some(node) = backup.take(key) else { continue };
        let texts = |items: &[Node]| items.iter().map(Node::scalar_text).collect::<Option<Vec<String>>>();

        let set = match node.as_list().and_then(texts) {
            Some(items) if key == "exclude" || !items.is_empty() => policy.set_list(key, items),
            _ if key == "exclude" => Err(r#"expected a list of patterns, such as [cache, "**/*.log"]"#.into()),
            _ => Err("expected a list of arguments, such as [PROGRAM, ARGUMENT], which runs without a shell".into()),
        };
        if let Err(reason) = set {
            backup.invalid(key, reason, diagnostics);
        }
    }
}

fn retention(backup: &Fields, diagnostics: &mut Diagnostics) -> Retention {
    let Some(fields) = backup.mapping("keep", "{last: 3, daily: 14}", diagnostics) else { return Retention::DEFAULT };

    let mut keep = Retention::default();
    fields.read_each(&Retention::KEYS, |key, value| keep.set(key, value), diagnostics);
    fields.reject_unknown(&Retention::KEYS, diagnostics);
    keep
}

fn standby(volume: &Fields, diagnostics: &mut Diagnostics) -> Option<StandbyPolicy> {
    let fields = section(volume, STANDBY_ATTRIBUTE, "{interval: 30s}", diagnostics)?;

    let mut policy = StandbyPolicy::default();
    fields.read_each(&StandbyPolicy::KEYS, |key, value| policy.set(key, value), diagnostics);
    fields.reject_unknown(&StandbyPolicy::KEYS, diagnostics);
    Some(policy)
}

/// Returns the settings under `key`, which are empty for `true`. A key without a value is an error, because its author
/// would believe that the data is protected.
fn section<'a>(
    volume: &Fields<'a>,
    key: &'static str,
    example: &str,
    diagnostics: &mut Diagnostics,
) -> Option<Fields<'a>> {
    let node = volume.take(key);
    match node.and_then(Node::scalar_text).as_deref() {
        Some("false") => None,
        Some("true") => volume.nested(key),
        _ if node.and_then(Node::as_map).is_some() || !volume.has_key(key) => volume.nested(key),
        _ => {
            volume.invalid(key, format!("expected a mapping, such as {example}"), diagnostics);
            None
        }
    }
}

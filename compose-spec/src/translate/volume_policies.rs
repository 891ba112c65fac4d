//! Translates `x-orca-backup` and `x-orca-standby` of the top-level volumes.

use model::{BACKUP_ATTRIBUTE, BackupPolicy, Retention, STANDBY_ATTRIBUTE, ServiceSpec, StandbyPolicy};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::node::Node;
use crate::project::Project;
use crate::service::Service;
use crate::suggest::{closest, did_you_mean};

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
                Err(reason) if spec.is_swarm() => volume.invalid(STANDBY_ATTRIBUTE, reason, diagnostics),
                Err(reason) => volume.no_effect(STANDBY_ATTRIBUTE, reason, diagnostics),
            }
        }
    }
}

/// Rejects the unread keys of a top-level volume, apart from those that [`apply`] reads.
pub fn finish_volume(volume: Fields, diagnostics: &mut Diagnostics) {
    reject_unknown(&volume, &[BACKUP_ATTRIBUTE, STANDBY_ATTRIBUTE], diagnostics);
}

fn backup(project: &Project, key: &str, volume: &Fields, diagnostics: &mut Diagnostics) -> Option<BackupPolicy> {
    let fields = section(volume, BACKUP_ATTRIBUTE, "{target: offsite}", diagnostics)?;
    let earlier_errors = diagnostics.rejected.len();

    let mut policy = BackupPolicy::new("");
    read(&fields, &BackupPolicy::KEYS, |key, value| policy.set(key, value), diagnostics);
    policy.keep = retention(&fields, diagnostics);
    reject_unknown(&fields, &[&BackupPolicy::KEYS[..], &["keep"]].concat(), diagnostics);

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

fn retention(backup: &Fields, diagnostics: &mut Diagnostics) -> Retention {
    let Some(node) = backup.take("keep") else { return Retention::DEFAULT };
    if node.as_map().is_none() {
        backup.invalid("keep", "expected a mapping, such as {last: 3, daily: 14}", diagnostics);
    }

    let fields = Fields::new(node, backup.path("keep"));
    let mut keep = Retention::default();
    read(&fields, &Retention::KEYS, |key, value| keep.set(key, value), diagnostics);
    reject_unknown(&fields, &Retention::KEYS, diagnostics);
    keep
}

fn standby(volume: &Fields, diagnostics: &mut Diagnostics) -> Option<StandbyPolicy> {
    let fields = section(volume, STANDBY_ATTRIBUTE, "{interval: 30s}", diagnostics)?;

    let mut policy = StandbyPolicy::default();
    read(&fields, &StandbyPolicy::KEYS, |key, value| policy.set(key, value), diagnostics);
    reject_unknown(&fields, &StandbyPolicy::KEYS, diagnostics);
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

/// Passes each of `keys` that has a value to `set`.
pub(super) fn read(
    fields: &Fields,
    keys: &[&'static str],
    mut set: impl FnMut(&str, &str) -> Result<(), String>,
    diagnostics: &mut Diagnostics,
) {
    for &key in keys {
        let Some(node) = fields.take(key) else { continue };
        let value = node.scalar_text().ok_or_else(|| format!("expected a single value, not {}", node.kind()));
        if let Err(reason) = value.and_then(|value| set(key, &value)) {
            fields.invalid(key, reason, diagnostics);
        }
    }
}

/// Rejects the keys that are neither read nor `known`, with a suggestion.
pub(super) fn reject_unknown(fields: &Fields, known: &[&str], diagnostics: &mut Diagnostics) {
    for key in fields.unread().into_iter().filter(|key| !known.contains(key)) {
        let hint = match closest(key, known.iter().copied()) {
            None => format!(": expected one of {}", known.join(", ")),
            likely => did_you_mean(likely),
        };
        fields.invalid(key, format!("unknown setting{hint}"), diagnostics);
    }
}

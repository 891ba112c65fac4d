//! Formats names and messages. Pure.

use api::types::AuditEvent;
use docker_types::convert::human::{self, display_name};
use model::{BackupOperation, BackupOwner, BackupRepository, Service, Task, Timestamp};

/// Returns Docker's name for a task: the service name followed by the slot number or node ID.
pub fn short_name(service: &Service, task: &Task) -> String {
    match (service.spec.is_swarm(), task.pinned_node) {
        (false, _) => task.name.clone(),
        (true, Some(node)) => format!("{}.{node}", service.spec.name),
        (true, None) => format!("{}.{}", service.spec.name, model::slot_name(task.slot)),
    }
}

/// Says how long ago `at` was, for the middle of a sentence.
pub fn ago(at: Timestamp, now: Timestamp) -> String {
    human::ago(at, now).to_lowercase()
}

/// Formats a time in whole seconds.
pub fn utc(at: Timestamp) -> String {
    model::rfc3339::format_utc(at.unix_seconds(), 0)
}

/// Names what a repository holds, such as `volume shop_data (shop_db.1)`.
pub fn backup_subject(repository: &BackupRepository) -> String {
    match repository.owner {
        BackupOwner::Cluster => "the cluster".into(),
        _ => format!("volume {} ({})", repository.volume, repository.copy_name()),
    }
}

/// Returns the noun for an operation on backups.
pub fn operation_noun(operation: BackupOperation) -> &'static str {
    match operation {
        BackupOperation::Backup => "backup",
        BackupOperation::Restore => "restore",
        BackupOperation::Verify => "backup verification",
        BackupOperation::Prune => "backup pruning",
        BackupOperation::List => "search for newer backups",
    }
}

/// Replaces control characters with `?`, so that an untrusted message cannot start a new line.
pub fn single_line(text: &str) -> String {
    text.replace(char::is_control, "?")
}

/// Formats the changes in an audit event, such as `image a:1 -> a:2, environment`.
pub fn audit_changes(event: &AuditEvent) -> String {
    let mut listed = Vec::new();
    let mut parts = Vec::new();
    for (key, new) in &event.attributes {
        if let Some(key) = key.strip_suffix(".new") {
            let old = event.attributes.get(&format!("{key}.old")).map(String::as_str).unwrap_or_default();
            parts.push(format!("{key} {} -> {}", display_name(old), display_name(new)));
            listed.push(key);
        }
    }

    let others = event.attributes.get("changed").map(String::as_str).unwrap_or_default();
    let is_listed = |key: &&str| listed.iter().any(|listed| key.rsplit('.').next() == Some(*listed));
    parts.extend(others.split(", ").filter(|key| !key.is_empty() && !is_listed(key)).map(str::to_owned));
    if let Some((from, to)) = event.attributes.get("from").zip(event.attributes.get("to")) {
        parts.push(format!("from {from} to {to}"));
    }

    let prefixes = [
        ("detail", ""),
        ("operation", "during "),
        ("backup_target", "in target "),
        ("target", "on node "),
        ("result", ""),
    ];
    for (key, prefix) in prefixes {
        parts.extend(event.attributes.get(key).map(|value| format!("{prefix}{value}")));
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_changed_field_is_listed_once() {
        let attributes = [
            ("image.old", "a:1@sha256:x"),
            ("image.new", "a:2@sha256:y"),
            ("replicas.old", "1"),
            ("replicas.new", "2"),
            ("changed", "deploy.replicas, image, environment"),
        ];
        let attributes = attributes.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let event = AuditEvent { attributes, ..AuditEvent::default() };
        assert_eq!(audit_changes(&event), "image a:1 -> a:2, replicas 1 -> 2, environment");
    }

    #[test]
    fn move_shows_its_source_and_target() {
        let attributes = [("from", "host1"), ("to", "host2")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let event = AuditEvent { attributes: attributes.into(), ..AuditEvent::default() };
        assert_eq!(audit_changes(&event), "from host1 to host2");
    }
}

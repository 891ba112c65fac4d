//! Keeps the agent's messages below [`AGENT_MESSAGE_MAX`]. An oversized message would end the session, and would be
//! sent again after every reconnect.

use api::dispatcher::{Statuses, TaskReport};
use api::types::NodeDescription;
use api::version::AGENT_MESSAGE_MAX;
use prost::Message;

/// Maximum payload size in bytes. It leaves space for the envelope and for the last report of a batch.
const PAYLOAD_MAX: usize = AGENT_MESSAGE_MAX / 2;
/// Maximum length in bytes of a status message or error. Managers store less than this.
const TEXT_MAX: usize = 16 << 10;

/// Splits task reports into batches that each fit in one message.
pub fn batches(reports: Vec<TaskReport>) -> Vec<Statuses> {
    let mut batches: Vec<Statuses> = Vec::new();
    let mut used = 0;
    for mut report in reports {
        if let Some(status) = &mut report.status {
            status.error.iter_mut().chain(&mut status.public_error).chain([&mut status.message]).for_each(truncate);
        }

        let size = report.encoded_len();
        match batches.last_mut().filter(|_| used < PAYLOAD_MAX) {
            Some(batch) => batch.reports.push(report),
            None => {
                used = 0;
                batches.push(Statuses { reports: vec![report] });
            }
        }
        used += size;
    }
    batches
}

fn truncate(text: &mut String) {
    let end = (0..=TEXT_MAX.min(text.len())).rev().find(|at| text.is_char_boundary(*at));
    text.truncate(end.unwrap_or(0));
}

/// Converts a node description to protobuf. If it is too large, its longest lists (volumes, attached containers,
/// claims, and those of projects) are truncated until it fits.
pub fn description(description: model::NodeDescription) -> NodeDescription {
    let mut wire = NodeDescription::from(description);
    while wire.encoded_len() > PAYLOAD_MAX {
        let lengths = [
            wire.volumes.len(),
            wire.attached.len(),
            wire.claims.len(),
            wire.project_backups.len(),
            wire.project_mounts.len(),
        ];
        let keep = lengths.into_iter().max().unwrap_or(0) / 2;
        wire.volumes.truncate(keep);
        wire.attached.truncate(keep);
        wire.claims.truncate(keep);
        wire.project_backups.truncate(keep);
        wire.project_mounts.truncate(keep);
        if keep == 0 {
            break;
        }
    }
    wire
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_errors_and_many_volumes_fit_the_message_limit() {
        let status =
            model::TaskStatus { error: Some(model::ErrorText::public("é".repeat(1 << 16))), ..Default::default() };
        let sent = batches(vec![TaskReport { task: "t".into(), status: Some(status.into()) }; 300]);
        assert!(sent.iter().all(|batch| batch.encoded_len() < AGENT_MESSAGE_MAX));
        assert_eq!(sent.iter().map(|batch| batch.reports.len()).sum::<usize>(), 300);

        let volumes = (0..20_000).map(|number| format!("{number:0200}")).collect();
        let sent = description(model::NodeDescription { volumes, ..Default::default() });
        assert!(sent.encoded_len() < AGENT_MESSAGE_MAX);
        assert!(sent.volumes.len() > 1_000);
    }
}

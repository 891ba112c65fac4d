//! Bounds alerts, which quote text from workers, containers and deployers.

use model::{Alert, Node};

use super::text::{sanitize_line, sanitize_multiline};

/// The maximum number of alerts in a node's report about its Compose projects.
pub const REPORTED_MAX: usize = 32;
/// The maximum size of a name or a title in bytes.
pub const LINE_MAX: usize = 255;
const KEY_MAX: usize = 400;
const TEXT_MAX: usize = 1500;

/// Truncates the texts of `alert`, and replaces their control characters.
pub fn bound(alert: Alert) -> Alert {
    Alert {
        key: sanitize_line(&alert.key, KEY_MAX),
        kind: alert.kind,
        is_critical: alert.is_critical,
        node: sanitize_line(&alert.node, LINE_MAX),
        stack: sanitize_line(&alert.stack, LINE_MAX),
        service: sanitize_line(&alert.service, LINE_MAX),
        title: sanitize_line(&alert.title, LINE_MAX),
        text: sanitize_multiline(&alert.text, TEXT_MAX),
    }
}

/// Returns the alerts that `node` may report about its Compose projects. Each names the node, so that it cannot pass
/// for an alert of the cluster or of another node.
pub fn validate_report(node: &Node, reported: Vec<api::types::Alert>) -> Vec<Alert> {
    let valid = reported.into_iter().take(REPORTED_MAX).filter_map(|alert| Alert::try_from(alert).ok());
    let attribute = |alert: Alert| {
        let title = format!("On {}: {}", node.name(), alert.title);
        bound(Alert { title, ..alert }.on_node(node))
    };
    valid.filter(|alert| alert.occurs_in_projects() && alert.key.is_ascii()).map(attribute).collect()
}

#[cfg(test)]
mod tests {
    use model::{AlertKind, Meta, NodeState};

    use super::*;
    use crate::test_fixture::{description, node};

    #[test]
    fn node_reports_only_bounded_alerts_about_itself() {
        let sender = Node::new(node(1), Meta::default(), description(), NodeState::Ready);
        let long = "x\r\n".repeat(1000);
        let report = |kind, object: &str| {
            validate_report(&sender, vec![Alert::new(kind, object, long.clone(), long.clone()).into(); 100])
        };
        assert!(report(AlertKind::Quorum, "").is_empty());

        for object in [format!("web@{}", node(2)), long.clone()] {
            let alerts = report(AlertKind::Service, &object);
            assert_eq!(alerts.len(), REPORTED_MAX);
            assert_eq!(alerts[0].node_id(), Some(sender.id));
            assert!(!alerts[0].title.contains(['\r', '\n']));
            assert!(alerts[0].text.len() <= TEXT_MAX);
        }
    }
}

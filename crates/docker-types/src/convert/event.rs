//! Converts events to Docker's event messages.

use api::node::Event;
use model::event::EventType;

use crate::types::{EventActor, EventMessage};

/// Converts a node or cluster event. An event of an unknown type has the scope `local`.
pub fn event_message(event: &Event) -> EventMessage {
    let has_legacy_fields = matches!(event.r#type.as_str(), "container" | "image");
    EventMessage {
        kind: event.r#type.clone(),
        action: event.action.clone(),
        actor: EventActor { id: event.id.clone(), attributes: event.attributes.clone() },
        scope: EventType::from_name(&event.r#type).map_or("local", |kind| kind.scope(&event.attributes)).into(),
        time: event.at / 1_000_000_000,
        time_nano: event.at,
        status: has_legacy_fields.then(|| event.action.clone()),
        id: has_legacy_fields.then(|| event.id.clone()),
        from: event.attributes.get("image").filter(|_| has_legacy_fields).cloned(),
    }
}

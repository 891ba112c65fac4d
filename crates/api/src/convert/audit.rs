//! Conversions for audit log events, stack releases and previews.

use model::preview::{Preview, PreviewSettings};

use super::encoding::{Enum, List, Map, Message, Nanos, Optional, Required, Same, Text, Texts, Time, messages};
use crate::types;

messages! {
    AuditEvent as "audit_event" { version, at: Time, actor, kind, action, id, name, attributes, stack }

    Release as "release" {
        stack,
        number,
        at: Time,
        actor,
        rollback_of,
        services: List<Message>,
        networks: List<Message>,
        keep_replicas,
        secrets: Map<Same, Text>,
        is_partial,
        status: Enum,
        failure & public_failure: Texts,
        failed_at: Time,
        kept,
        source: Optional<Message>,
        previews: Optional<Message>,
    }

    ReleaseSource as "release_source" { commit, subject, is_dirty }

    StackSummary as "stack_summary" {
        name,
        source: Optional<Message>,
        failed_source: Optional<Message>,
        preview_domain,
        preview: Optional<Message>,
        url,
    }

    ImageCheck as "image_check" { at: Time, image, available, error, tried }
}

messages! {
    PreviewSettings => types::PreviewSettings as "preview_settings" {
        domain,
        ttl: Nanos,
        max,
        idle: Nanos,
        data: Text,
        egress: Text,
        scrub,
    }

    Preview => types::Preview as "preview" {
        stack,
        expires_at: Time,
        settings: Required,
        phase: Text,
        since: Time,
        error & public_error: Texts,
    }
}

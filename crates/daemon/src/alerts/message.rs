//! Formats alerts for each kind of target. Pure.

use std::time::Duration;

use manager::nodes::worker_input::sanitize_multiline;
use model::{Alert, AlertRecord, Timestamp};
use serde_json::{Value, json};

/// The maximum size of a chat message in bytes. Discord accepts 2,000 characters, and ntfy 4,096 bytes.
pub const CHAT_MAX: usize = 1900;
/// The maximum size of other texts in bytes.
pub const TEXT_MAX: usize = 32 << 10;
/// How long Alertmanager keeps an alert that is not sent again.
const LIFETIME: Duration = Duration::from_secs(15 * 60);

/// The content of one delivery.
pub struct Message {
    /// The ID of the cluster.
    pub cluster: String,
    /// The hostname of the sending manager.
    pub sender: String,
    pub now: Timestamp,
    /// Oldest first.
    pub records: Vec<AlertRecord>,
}

impl Message {
    /// Returns whether a critical alert is firing.
    pub fn is_urgent(&self) -> bool {
        self.records.iter().any(|record| record.is_firing() && record.alert.is_critical)
    }

    /// Returns one line that names the most urgent alert.
    pub fn subject(&self) -> String {
        let first = self.by_urgency().first().map(|record| headline(record)).unwrap_or_default();
        match self.records.len() {
            0 | 1 => format!("[Orca {}] {first}", self.sender),
            count => format!("[Orca {}] {first} (and {} more)", self.sender, count - 1),
        }
    }

    /// Returns at most `max_bytes` of text. Several alerts are listed first, so that truncation removes the details.
    pub fn text(&self, max_bytes: usize) -> String {
        let records = self.by_urgency();
        let text = if let [record] = records[..] {
            details(record)
        } else {
            let headlines = Vec::from_iter(records.iter().map(|record| headline(record))).join("\n");
            let sections = Vec::from_iter(records.iter().map(|it| format!("{}\n{}", headline(it), details(it))));
            format!("{headlines}\n\n{}", sections.join("\n\n"))
        };
        sanitize_multiline(&text, max_bytes)
    }

    /// Returns the body for a generic webhook.
    pub fn webhook(&self) -> Value {
        let alerts = self.records.iter().map(|record| {
            let alert = &record.alert;
            json!({
                "key": alert.key,
                "status": record.status(),
                "kind": alert.kind.to_string(),
                "severity": alert.severity(),
                "node": alert.node,
                "stack": alert.stack,
                "service": alert.service,
                "title": alert.title,
                "text": alert.text,
                "since": time(record.since),
                "resolvedAt": record.resolved_at.is_set().then(|| time(record.resolved_at)),
            })
        });

        json!({
            "cluster": self.cluster,
            "sender": self.sender,
            "title": self.subject(),
            "message": self.text(TEXT_MAX),
            "alerts": Vec::from_iter(alerts),
        })
    }

    /// Returns the body for Slack, Mattermost or Discord. Mentions and link markup are disabled.
    pub fn slack(&self) -> Value {
        let text = format!("{}\n{}", self.subject(), self.text(CHAT_MAX));
        let mut text = sanitize_multiline(&escape_for_chat(&text), CHAT_MAX);

        // The size limit may have cut an entity short.
        if let Some(at) = text.rfind('&').filter(|at| !text[*at..].contains(';')) {
            let name = text[at + 1..].bytes().take_while(u8::is_ascii_lowercase).count();
            text.replace_range(at..=at + name, "");
        }
        json!({ "text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false })
    }

    /// Returns the body for Alertmanager's API v2.
    pub fn alertmanager(&self) -> Value {
        let alerts = self.records.iter().map(|record| {
            let ends_at =
                if record.is_firing() { self.now.max(record.since).plus(LIFETIME) } else { record.resolved_at };
            json!({
                "labels": self.labels(&record.alert),
                "annotations": { "summary": record.alert.title, "description": record.alert.text },
                "startsAt": time(record.since),
                "endsAt": time(ends_at),
            })
        });
        alerts.collect()
    }

    /// Returns the labels that identify an alert. They omit the sender, which changes with the leader.
    fn labels(&self, alert: &Alert) -> Value {
        let name = format!("orca_{}", alert.kind);
        let labels = [
            ("alertname", name.as_str()),
            ("cluster", self.cluster.as_str()),
            ("key", alert.key.as_str()),
            ("severity", alert.severity()),
            ("node", alert.node.as_str()),
            ("stack", alert.stack.as_str()),
            ("service", alert.service.as_str()),
        ];
        labels.into_iter().filter(|(_, value)| !value.is_empty()).collect()
    }

    fn by_urgency(&self) -> Vec<&AlertRecord> {
        let mut records = Vec::from_iter(&self.records);
        records.sort_by_key(|record| (!record.is_firing(), !record.alert.is_critical, record.alert.kind));
        records
    }
}

/// Escapes Slack's three control characters, and breaks mentions and Markdown links. An `@` inside a word, as in an
/// image's digest or `root@host`, mentions no user, and stays as it is so that commands can be pasted.
///
/// Source: <https://docs.slack.dev/messaging/formatting-message-text/>
fn escape_for_chat(text: &str) -> String {
    let mut escaped = String::new();
    for (at, character) in text.char_indices() {
        let is_in_word = || escaped.ends_with(|last: char| last.is_ascii_alphanumeric());
        // Discord finds these anywhere.
        let is_broadcast = || ["@everyone", "@here"].iter().any(|mention| text[at..].starts_with(mention));
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '@' if !is_in_word() || is_broadcast() => escaped.push_str("@\u{200b}"),
            '(' if escaped.ends_with(']') => escaped.push_str(" ("),
            _ => escaped.push(character),
        }
    }
    escaped
}

fn headline(record: &AlertRecord) -> String {
    let state = if record.is_firing() { record.alert.severity() } else { record.status() };
    format!("{}: {}", state.to_uppercase(), record.alert.title)
}

fn details(record: &AlertRecord) -> String {
    let since = time(record.since);
    if record.is_firing() {
        format!("{}\nSince {since}.", record.alert.text)
    } else {
        format!("It began at {since}, and was resolved at {}.", time(record.resolved_at))
    }
}

fn time(at: Timestamp) -> String {
    Timestamp(at.0 - at.0 % 1_000_000_000).to_rfc3339_trimmed()
}

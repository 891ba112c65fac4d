//! Alerts, where they are sent, and what has been sent.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::{NodeId, SecretData, Timestamp};

/// Defines an enum whose variants have names for users and for the wire.
macro_rules! named {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => $text,)+
                })
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text {
                    $($text => Ok(Self::$variant),)+
                    _ => Err(format!("expected one of {}", [$($text),+].join(", "))),
                }
            }
        }
    };
}

named! {
    /// What an alert is about. Likely causes come before their effects.
    AlertKind {
        Quorum = "quorum",
        /// A node is down, or its manager is unreachable.
        Node = "node",
        Disk = "disk",
        /// Any other condition of a node.
        Condition = "condition",
        Service = "service",
        Release = "release",
        Job = "job",
        /// A tag has a newer image, or it could not be checked.
        Image = "image",
        Certificate = "certificate",
        Backup = "backup",
        Standby = "standby",
        /// An alert target accepts no messages.
        Delivery = "delivery",
    }
}

named! {
    /// The protocol of an alert target.
    AlertTargetKind {
        Webhook = "webhook",
        Slack = "slack",
        Ntfy = "ntfy",
        Alertmanager = "alertmanager",
        Smtp = "smtp",
        /// Gets no alerts, but regular requests while the cluster has a working leader.
        Heartbeat = "heartbeat",
    }
}

impl AlertKind {
    /// Returns whether such a problem is a finished failure, which is reported without a delay.
    pub fn is_immediate(self) -> bool {
        matches!(self, Self::Release | Self::Job)
    }
}

/// A problem to report. It contains only text that a viewer may read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alert {
    /// `KIND/OBJECT`, followed by `@NODE-ID` if the object belongs to a node. It is stable while the problem lasts.
    pub key: String,
    pub kind: AlertKind,
    pub is_critical: bool,
    /// The hostname of the node that the object belongs to, or empty.
    pub node: String,
    /// The stack or Compose project, or empty.
    pub stack: String,
    pub service: String,
    pub title: String,
    pub text: String,
}

impl Alert {
    /// The start of the key of an alert about data that the backups of a service lack.
    pub const UNCOVERED_DATA: &str = "backup/uncovered:";

    /// Returns whether a project manager knows of such problems.
    pub fn occurs_in_projects(&self) -> bool {
        use AlertKind::{Certificate, Job, Release, Service};
        matches!(self.kind, Service | Release | Job | Certificate) || self.key.starts_with(Self::UNCOVERED_DATA)
    }

    /// Creates a warning about `object`, which belongs to no node, stack or service.
    pub fn new(kind: AlertKind, object: &str, title: String, text: String) -> Self {
        Self {
            key: format!("{kind}/{object}"),
            kind,
            is_critical: false,
            node: String::new(),
            stack: String::new(),
            service: String::new(),
            title,
            text,
        }
    }

    /// Attributes the alert to `node`, and to no other.
    pub fn on_node(self, node: &crate::Node) -> Self {
        let object = self.key.split(['/', '@']).nth(1).unwrap_or_default();
        Self { key: format!("{}/{object:.300}@{}", self.kind, node.id), node: node.name(), ..self }
    }

    /// Returns the node that was passed to [`Self::on_node`].
    pub fn node_id(&self) -> Option<NodeId> {
        self.key.rsplit_once('@')?.1.parse().ok()
    }

    /// Returns `critical` or `warning`.
    pub fn severity(&self) -> &'static str {
        if self.is_critical { "critical" } else { "warning" }
    }
}

/// A receiver of alerts. Unused settings are empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertTarget {
    pub kind: AlertTargetKind,
    pub url: SecretData,
    pub user: String,
    /// The password of `user`, or a bearer token.
    pub password: SecretData,
    /// Additional CA certificates (PEM).
    pub ca: String,
    pub from: String,
    pub to: Vec<String>,
}

impl AlertTarget {
    /// The maximum size of all settings together, in bytes.
    pub const SIZE_MAX: usize = 64 << 10;

    /// Creates a target that has only a URL.
    pub fn new(kind: AlertTargetKind, url: &str) -> Self {
        Self {
            kind,
            url: SecretData::new(url.into()),
            user: String::new(),
            password: SecretData::default(),
            ca: String::new(),
            from: String::new(),
            to: Vec::new(),
        }
    }

    /// Returns the part of the URL that is not secret: `SCHEME://HOST[:PORT]`.
    pub fn origin(&self) -> String {
        let (scheme, authority, _) = self.url_parts().unwrap_or_default();
        format!("{scheme}://{authority}")
    }

    fn url_parts(&self) -> Option<(&str, &str, &str)> {
        let (scheme, rest) = std::str::from_utf8(self.url.reveal()).ok()?.split_once("://")?;
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        Some((scheme, authority, path))
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// Returns what is wrong, without quoting a secret.
    pub fn validate(&self) -> Result<(), &'static str> {
        let texts = [&self.user, &self.ca, &self.from].into_iter().chain(&self.to).map(|text| text.len() + 1);
        if texts.sum::<usize>() + self.url.reveal().len() + self.password.reveal().len() > Self::SIZE_MAX {
            return Err("its settings are larger than 64 KiB");
        }

        let (scheme, authority, path) = self.url_parts().unwrap_or_default();
        if authority.is_empty() || !self.url.reveal().iter().all(u8::is_ascii_graphic) {
            return Err("the URL must have the form SCHEME://HOST[:PORT][/PATH], in ASCII and without spaces");
        }
        if authority.contains('@') {
            return Err("the URL must not contain a user: use --user and --password-file");
        }

        match scheme {
            _ if self.kind == AlertTargetKind::Smtp => self.validate_smtp(scheme, path),
            "http" | "https" if self.from.is_empty() && self.to.is_empty() => Ok(()),
            "http" | "https" => Err("--from and --to are only for SMTP"),
            _ => Err("the URL must start with https:// or http://"),
        }
    }

    /// Checks that the scheme suits the port. Unlike [`Self::validate`], it does not apply to entries of the log.
    ///
    /// # Errors
    /// Returns what to use instead.
    pub fn check_port(&self) -> Result<(), &'static str> {
        match self.url_parts() {
            Some(("smtp" | "smtp+insecure", authority, _)) if authority.ends_with(":465") => {
                Err("port 465 expects TLS from the start: use smtps://")
            }
            _ => Ok(()),
        }
    }

    fn validate_smtp(&self, scheme: &str, path: &str) -> Result<(), &'static str> {
        let has_password = !self.password.reveal().is_empty();
        match scheme {
            _ if path.len() > 1 => Err("the URL of an SMTP server must end with its host or port"),
            _ if self.from.is_empty() || self.to.is_empty() => Err("SMTP requires --from and --to"),
            _ if self.user.is_empty() == has_password => {
                Err("SMTP requires both --user and --password-file, or neither")
            }
            "smtp+insecure" if has_password => Err("a password requires encryption: use smtp:// or smtps://"),
            "smtp" | "smtps" | "smtp+insecure" => Ok(()),
            _ => Err("the URL must start with smtp:// (STARTTLS), smtps:// (TLS) or smtp+insecure://"),
        }
    }
}

/// Selects the alerts that have all of the given properties.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AlertFilter {
    pub kind: Option<AlertKind>,
    pub node: Option<String>,
    pub stack: Option<String>,
    pub service: Option<String>,
}

impl AlertFilter {
    /// Returns whether the filter selects `alert`.
    pub fn matches(&self, alert: &Alert) -> bool {
        let names = [(&self.node, &alert.node), (&self.stack, &alert.stack), (&self.service, &alert.service)];
        self.kind.is_none_or(|kind| kind == alert.kind)
            && names.into_iter().all(|(wanted, name)| wanted.as_ref().is_none_or(|wanted| wanted == name))
    }
}

impl fmt::Display for AlertFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind.map(|kind| kind.to_string());
        let all = [("kind", &kind), ("node", &self.node), ("stack", &self.stack), ("service", &self.service)];
        let given =
            Vec::from_iter(all.into_iter().filter_map(|(key, value)| Some(format!("{key}={}", value.as_ref()?))));
        if given.is_empty() { f.write_str("all") } else { f.write_str(&given.join(",")) }
    }
}

/// Holds back alerts for a limited time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AlertSilence {
    pub id: u64,
    pub filter: AlertFilter,
    pub until: Timestamp,
    pub actor: String,
    pub comment: String,
}

/// One occurrence of a problem, from its alert to its recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertRecord {
    pub alert: Alert,
    pub since: Timestamp,
    pub resolved_at: Timestamp,
    /// Whether the problem comes and goes, so that its recovery needs more time.
    pub is_flapping: bool,
    /// The targets that have received a message about it.
    pub notified: BTreeSet<String>,
    /// The targets that have yet to receive its current state.
    pub pending: BTreeSet<String>,
}

impl AlertRecord {
    /// Returns whether the problem has not recovered yet.
    pub fn is_firing(&self) -> bool {
        !self.resolved_at.is_set()
    }

    /// Returns `firing` or `resolved`.
    pub fn status(&self) -> &'static str {
        if self.is_firing() { "firing" } else { "resolved" }
    }
}

/// Why a target accepts no messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertFailure {
    pub since: Timestamp,
    pub error: String,
}

/// What the leader has found and sent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AlertLog {
    /// The Raft term of the leader that wrote the log.
    pub term: u64,
    /// Firing and recently resolved alerts, oldest first.
    pub records: Vec<AlertRecord>,
    /// The targets whose last delivery failed.
    pub failures: BTreeMap<String, AlertFailure>,
    /// The names of the Compose projects of each node that has any. A new leader cannot ask a lost node.
    pub projects: BTreeMap<NodeId, String>,
}

impl AlertLog {
    /// Returns the alerts that have not recovered yet.
    pub fn firing(&self) -> impl Iterator<Item = &Alert> {
        self.records.iter().filter(|record| record.is_firing()).map(|record| &record.alert)
    }
}

/// Everything that the cluster state has about alerts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alerts {
    pub targets: BTreeMap<String, AlertTarget>,
    /// Oldest first. Some may have ended.
    pub silences: Vec<AlertSilence>,
    /// How long a problem must last before it is reported.
    pub delay: Duration,
    pub log: AlertLog,
}

impl Default for Alerts {
    fn default() -> Self {
        Self {
            targets: BTreeMap::new(),
            silences: Vec::new(),
            delay: Duration::from_secs(60),
            log: AlertLog::default(),
        }
    }
}

impl Alerts {
    /// Returns whether a silence holds back `alert`.
    pub fn is_silenced(&self, alert: &Alert, now: Timestamp) -> bool {
        self.silences.iter().any(|silence| now < silence.until && silence.filter.matches(alert))
    }
}

/// An admin's change to the settings of alerts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlertChange {
    CreateTarget { name: String, target: AlertTarget },
    RemoveTarget(String),
    CreateSilence { filter: AlertFilter, duration: Duration, comment: String },
    RemoveSilence(u64),
    SetDelay(Duration),
}

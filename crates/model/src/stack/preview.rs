//! Previews: stacks that belong to another stack, and end after a time.
//!
//! The name of a preview contains that of its parent. So every node can apply the parent's roles and grants to it
//! without a lookup, even while its images are built and the preview does not exist yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{ErrorText, RouteSpec, ServiceSpec, Timestamp, string_enum};

/// The label of a preview's containers and volumes. The value is the preview's stack.
pub const LABEL: &str = "io.orca.preview";

/// Separates the parent from the preview's own name.
const SEPARATOR: &str = "--preview-";

const NAME_MAX: usize = 30;
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Returns the name of the stack that is the preview `name` of `parent`.
///
/// # Errors
/// Fails if `name` cannot be part of a host name, or if `parent` is a preview.
pub fn stack_name(parent: &str, name: &str) -> Result<String, String> {
    let is_word =
        |word: &str| !word.is_empty() && word.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit());
    if name.len() > NAME_MAX || !name.split('-').all(is_word) {
        return Err(format!(
            "{:?} is not a valid preview name: use at most {NAME_MAX} lowercase letters, digits and single hyphens, \
             such as pr-7",
            format!("{name:.80}")
        ));
    }
    if let Some(root) = parent_of(parent) {
        return Err(format!("{parent} is a preview itself: name its parent, {root}"));
    }
    Ok(format!("{parent}{SEPARATOR}{name}"))
}

/// Splits the name of a preview's stack into the parent and the preview's own name.
pub fn split(stack: &str) -> Option<(&str, &str)> {
    stack.split_once(SEPARATOR).filter(|(parent, name)| !parent.is_empty() && !name.is_empty() && !name.contains('_'))
}

/// Returns the parent of `stack`, if it is a preview.
pub fn parent_of(stack: &str) -> Option<&str> {
    split(stack).map(|(parent, _)| parent)
}

/// Returns the stack whose users, grants and quota apply to `stack`.
pub fn root(stack: &str) -> &str {
    parent_of(stack).unwrap_or(stack)
}

/// Returns whether `stack` is one of `stacks`, or a preview of one.
pub fn is_covered(stacks: &BTreeSet<String>, stack: &str) -> bool {
    stacks.contains(stack) || stacks.contains(root(stack))
}

/// Returns the preview whose name begins the image repository `STACK_NAME`.
pub fn owner_of_image(repository: &str) -> Option<&str> {
    let start = repository.find(SEPARATOR)?;
    let end = start + repository[start..].find('_')?;
    Some(&repository[..end]).filter(|stack| parent_of(stack).is_some())
}

/// Returns the name that a volume or a network of the parent has in the preview `stack`.
pub fn object_name(stack: &str, name: &str) -> String {
    let without = |owner: &str| name.strip_prefix(owner)?.strip_prefix('_');
    format!("{stack}_{}", without(stack).or_else(|| without(root(stack))).unwrap_or(name))
}

/// Returns the main host of the preview `stack`. It is one label below `domain`, so a wildcard covers it, and it names
/// the parent, so stacks can share a domain.
pub fn main_host(stack: &str, domain: &str) -> String {
    let (parent, name) = split(stack).unwrap_or((stack, ""));
    format!("{name}--{}.{domain}", parent.to_ascii_lowercase().replace('_', "-"))
}

/// Returns whether `host` is `main`, the main host of a preview, or one of its others: `LABEL--MAIN`.
pub fn is_own_host(host: &str, main: &str) -> bool {
    let is_label = |prefix: &str| prefix.strip_suffix("--").is_some_and(|label| !label.contains('.'));
    host.strip_suffix(main).is_some_and(|prefix| prefix.is_empty() || is_label(prefix))
}

/// Returns the error for a `parent` whose release has no [`PreviewSettings`].
pub fn missing_settings(parent: &str) -> String {
    format!(
        "stack {parent} has no successful release with x-orca-preview. A pull request cannot set that: add it to the \
         file, and deploy {parent} first"
    )
}

impl ServiceSpec {
    /// Returns the preview that the service belongs to.
    pub fn preview(&self) -> Option<&str> {
        self.container.labels.get(LABEL).map(String::as_str)
    }
}

/// How the previews of a stack are made (`x-orca-preview`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviewSettings {
    /// The domain below which the previews have their hosts.
    pub domain: String,
    /// How long a preview lasts after its last deployment.
    pub ttl: Duration,
    /// The most previews at one time.
    pub max: u32,
    /// How long a preview runs without requests.
    pub idle: Duration,
    pub data: PreviewData,
    pub egress: PreviewEgress,
    /// The shell scripts that scrub the copied data, by the key of the service whose image and volumes they get.
    pub scrub: BTreeMap<String, String>,
}

/// What the volumes of a new preview contain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PreviewData {
    #[default]
    Empty,
    /// The files of the parent's volumes.
    Copy,
}

string_enum!(PreviewData, "empty or copy", Empty = "empty", Copy = "copy");

/// Whether a preview with copied data may open connections that leave its networks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PreviewEgress {
    #[default]
    Deny,
    Allow,
}

string_enum!(PreviewEgress, "deny or allow", Deny = "deny", Allow = "allow");

impl Default for PreviewSettings {
    /// Returns settings that still lack their `domain`.
    fn default() -> Self {
        Self {
            domain: String::new(),
            ttl: 7 * DAY,
            max: 10,
            idle: Duration::from_secs(15 * 60),
            data: PreviewData::default(),
            egress: PreviewEgress::default(),
            scrub: BTreeMap::new(),
        }
    }
}

impl PreviewSettings {
    /// The keys that [`Self::set`] accepts.
    pub const KEYS: [&str; 6] = ["domain", "ttl", "max", "idle", "data", "egress"];

    const SCRUB_BYTES_MAX: usize = 64 << 10;

    /// Sets one key.
    ///
    /// # Errors
    /// Returns what was expected.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let duration = || crate::duration::parse_with_days(value).map_err(|_| "expected a duration such as 30m or 7d");
        match key {
            "domain" => self.domain = value.trim().to_ascii_lowercase(),
            "ttl" => self.ttl = duration()?,
            "idle" => self.idle = duration()?,
            "max" => self.max = value.parse().map_err(|_| "expected a whole number")?,
            "data" => self.data = value.parse::<PreviewData>().map_err(|error| error.to_string())?,
            "egress" => self.egress = value.parse::<PreviewEgress>().map_err(|error| error.to_string())?,
            _ => return Err(format!("the keys are {}", Self::KEYS.join(", "))),
        }
        Ok(())
    }

    /// Returns the first key that is invalid, and why.
    pub fn violation(&self) -> Option<(&'static str, &'static str)> {
        let route = RouteSpec { host: format!("preview.{}", self.domain), target: 80, ..RouteSpec::default() };
        let scrub_bytes: usize = self.scrub.iter().map(|(key, script)| key.len() + script.len()).sum();
        let second = Duration::from_secs(1);
        let is_empty = self.data == PreviewData::Empty;

        let rules = [
            (route.validate().is_err(), "domain", "expected a domain such as preview.example.com"),
            (!(second..=90 * DAY).contains(&self.ttl), "ttl", "expected a duration from 1s to 90d"),
            (!(second..=DAY).contains(&self.idle), "idle", "expected a duration from 1s to 24h"),
            (!(1..=1000).contains(&self.max), "max", "expected a number from 1 to 1000"),
            (is_empty && !self.scrub.is_empty(), "scrub", "there is nothing to scrub without `data: copy`"),
            (scrub_bytes > Self::SCRUB_BYTES_MAX, "scrub", "the scripts exceed 64 KiB: put them into the image"),
        ];
        rules.into_iter().find(|(is_broken, ..)| *is_broken).map(|(_, key, reason)| (key, reason))
    }

    /// Returns whether the previews reach only their own services.
    pub fn is_isolated(&self) -> bool {
        self.data == PreviewData::Copy && self.egress == PreviewEgress::Deny
    }
}

/// The managers' record of a preview. Once it is deleted, the nodes delete the preview's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Preview {
    pub stack: String,
    pub expires_at: Timestamp,
    /// The parent's settings at the last deployment, with the `data` that they had at the first.
    pub settings: PreviewSettings,
    pub phase: PreviewPhase,
    /// When the phase began.
    pub since: Timestamp,
    /// Why the copy has failed.
    pub error: Option<ErrorText>,
}

/// How far the data of a preview has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PreviewPhase {
    /// The nodes copy the parent's volumes. No task starts.
    #[default]
    Copying,
    /// No task starts until the next deployment has repeated the copy.
    CopyFailed,
    /// Only the scrub jobs start.
    Scrubbing,
    Ready,
}

string_enum!(
    PreviewPhase,
    "the phase of a preview",
    Copying = "copying",
    CopyFailed = "copy failed",
    Scrubbing = "scrubbing",
    Ready = "ready"
);

/// Returns the key of the job that scrubs the volumes of the service `key`.
pub fn scrub_key(key: &str) -> String {
    format!("scrub-{key}")
}

impl Preview {
    pub fn parent(&self) -> &str {
        root(&self.stack)
    }

    /// Returns the keys of the jobs that must complete before other tasks start.
    pub fn scrub_jobs(&self) -> impl Iterator<Item = String> {
        self.settings.scrub.keys().map(|key| scrub_key(key))
    }

    /// Returns why the tasks of the service with this key may not start yet.
    pub fn hold_reason(&self, key: &str) -> Option<String> {
        match self.phase {
            PreviewPhase::Copying | PreviewPhase::CopyFailed => {
                Some(format!("waiting for the copy of the data of {}", self.parent()))
            }
            PreviewPhase::Scrubbing if !self.scrub_jobs().any(|job| job == key) => {
                Some("waiting for the data to be scrubbed".into())
            }
            PreviewPhase::Scrubbing | PreviewPhase::Ready => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_previews_name_leads_to_its_parent() {
        let stack = stack_name("my_shop", "pr-7").unwrap();
        assert_eq!(split(&stack), Some(("my_shop", "pr-7")));
        assert_eq!(owner_of_image(&format!("{stack}_web_api")), Some(stack.as_str()));
        assert_eq!(main_host(&stack, "example.com"), "pr-7--my-shop.example.com");

        assert!(is_covered(&["my_shop".into()].into(), &stack));
        assert!(!is_covered(&["my".into()].into(), &stack));
        assert!(!is_covered(&[stack].into(), "my_shop"));
        assert_eq!(parent_of("shop--staging"), None);
    }

    #[test]
    fn a_name_must_fit_into_a_host() {
        for name in ["", "PR-7", "feature/x", "a--b", "-a", "a-", "a_b", &"x".repeat(31)] {
            assert!(stack_name("shop", name).is_err(), "{name}");
        }
        assert!(stack_name("shop--preview-a", "b").is_err());
    }
}

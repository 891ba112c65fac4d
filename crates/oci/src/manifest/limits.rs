//! Bounds on the fields of an image config. Pure.
//!
//! The daemon copies these fields into every container's record, into events and into API responses. The bounds are far
//! above what real images use, and are checked when an image enters the store.

use super::ImageConfig;
use crate::error::{Error, Result};

/// Maximum number of exposed ports: every TCP, UDP and SCTP port.
pub const PORT_LIMIT: usize = 3 * 65_535;
/// Maximum size of one list or map, in bytes. With the default stack size, execve(2) accepts no more than this.
const FIELD_BYTES: usize = 2 << 20;
/// Maximum number of entries in one list or map.
const FIELD_ENTRIES: usize = 10_000;
/// Maximum number of volumes that an image may declare. For every container, each volume needs a directory, a copy of
/// the image's files and a mount.
const VOLUME_LIMIT: usize = 1000;
/// Maximum number of history entries, enough for ten Dockerfiles of the maximum length.
const HISTORY_LIMIT: usize = 100_000;
/// Maximum length of a single name or path, in bytes (`PATH_MAX`).
const NAME_BYTES: usize = 4096;

impl ImageConfig {
    /// Checks the size of every field. `what` names the image in the error.
    ///
    /// # Errors
    /// Returns [`Error::InvalidDocument`] with the field and its limit.
    pub fn check_limits(&self, what: &str) -> Result<()> {
        let check = |field: &str, actual: usize, limit: usize, unit: &str| {
            if actual <= limit {
                return Ok(());
            }
            let reason = format!("{field} has {actual} {unit}, more than the limit of {limit}");
            Err(Error::document(format!("config of {what}"), reason))
        };

        let run = &self.config;
        let labels = (run.labels.len(), run.labels.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>());
        for (field, (entries, bytes), limit) in [
            ("Env", measure(&run.env), FIELD_ENTRIES),
            ("Cmd", measure(run.cmd.iter().flatten()), FIELD_ENTRIES),
            ("Entrypoint", measure(run.entrypoint.iter().flatten()), FIELD_ENTRIES),
            ("Shell", measure(run.shell.iter().flatten()), FIELD_ENTRIES),
            ("Healthcheck.Test", measure(run.healthcheck.iter().flat_map(|check| &check.test)), FIELD_ENTRIES),
            ("OnBuild", measure(&run.on_build), FIELD_ENTRIES),
            ("Labels", labels, FIELD_ENTRIES),
            ("Volumes", measure(run.volumes.keys()), VOLUME_LIMIT),
            ("ExposedPorts", measure(run.exposed_ports.keys()), PORT_LIMIT),
        ] {
            check(field, entries, limit, "entries")?;
            check(field, bytes, FIELD_BYTES, "bytes")?;
        }

        for (field, text) in [
            ("User", run.user.as_str()),
            ("WorkingDir", run.working_dir.as_str()),
            ("StopSignal", run.stop_signal.as_deref().unwrap_or_default()),
            ("os", self.os.as_str()),
            ("architecture", self.architecture.as_str()),
            ("variant", self.variant.as_deref().unwrap_or_default()),
            ("created", self.created.as_deref().unwrap_or_default()),
        ] {
            check(field, text.len(), NAME_BYTES, "bytes")?;
        }
        check("history", self.history.len(), HISTORY_LIMIT, "entries")
    }
}

/// Returns the number of strings and their total length in bytes.
fn measure<'a>(strings: impl IntoIterator<Item = &'a String>) -> (usize, usize) {
    strings.into_iter().fold((0, 0), |(entries, bytes), text| (entries + 1, bytes + text.len()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(run: Value) -> Result<()> {
        ImageConfig { config: serde_json::from_value(run).unwrap(), ..ImageConfig::default() }.check_limits("app:1")
    }

    #[test]
    fn oversized_field_error_names_the_field() {
        let volumes =
            |count: usize| (0..count).map(|n| (format!("/{n}"), json!({}))).collect::<serde_json::Map<_, _>>();
        let large = "x".repeat(FIELD_BYTES + 1);
        for (run, expected) in [
            (json!({"Env": vec!["A=b"; FIELD_ENTRIES + 1]}), "Env has 10001 entries"),
            (json!({"Cmd": [large]}), "Cmd has 2097153 bytes"),
            (json!({"Labels": {"": large}}), "Labels has 2097153 bytes"),
            (json!({"Healthcheck": {"Test": [large]}}), "Healthcheck.Test has 2097153 bytes"),
            (json!({"OnBuild": vec!["USER a"; FIELD_ENTRIES + 1]}), "OnBuild has 10001 entries"),
            (json!({"Volumes": volumes(VOLUME_LIMIT + 1)}), "Volumes has 1001 entries"),
            (json!({"User": "x".repeat(NAME_BYTES + 1)}), "User has 4097 bytes"),
        ] {
            let error = check(run).unwrap_err().to_string();
            assert!(error.contains("app:1"), "{error}");
            assert!(error.contains(expected), "{error}");
        }
        check(json!({"Env": vec!["A=b"; FIELD_ENTRIES], "Volumes": volumes(VOLUME_LIMIT)})).unwrap();
    }
}

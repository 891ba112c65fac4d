//! Copies the settings of Docker's daemon to the file of a running daemon, for `orca migrate docker`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use api::daemon::GetDaemonRequest;
use clap::FromArgMatches;
use migrate::Plan;
use sys::fs::Durability;

use super::document::{Document, nest};
use super::{DOCKER_PATH, DaemonArgs, Flags, check_unapplied, command, given_flags, keys, path, read, validate};
use crate::client::{Client, DaemonTarget};
use crate::commands::daemon::upgrade::{replace_binary, unlock_hint};
use crate::error::{Error, Result};

/// The flags for directories, addresses and listeners, which two daemons cannot share.
const EXCLUSIVE_FLAGS: [&str; 14] = [
    "bip",
    "bridge",
    "data-dir",
    "default-gateway",
    "default-gateway-v6",
    "fixed-cidr",
    "fixed-cidr-v6",
    "host",
    "metrics-addr",
    "run-dir",
    "tlscacert",
    "tlscert",
    "tlskey",
    "tlsverify",
];

/// A new configuration file for the daemon.
pub struct SettingsImport {
    document: Document,
    mode: u32,
}

impl SettingsImport {
    /// Adds the keys of Docker's file `source` to `plan`. Returns `None` if the daemon needs no change.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid.
    pub async fn plan(host: &DaemonTarget, source: &Path, plan: &mut Plan) -> Result<Option<Self>> {
        let mut docker = read(source, source != Path::new(DOCKER_PATH))?;
        plan.missing_settings.iter().for_each(|(name, value)| docker.set(name, value.clone()));
        if docker.settings().next().is_none() {
            return Ok(None);
        }

        let daemon = Client::connect(host).await?.daemon.get_daemon(GetDaemonRequest {}).await?.into_inner();
        let process = PathBuf::from(format!("/proc/{}", daemon.pid));
        let Some((target, given)) = running_config(&process) else {
            plan.blockers.push("Orca reads no configuration file: give it --config-file, or add --no-settings.".into());
            return Ok(None);
        };

        let mut document = read(&target, false)?;
        let has_changed = merge(docker, &mut document, &given, plan);
        // An earlier run may have been interrupted between writing the file and restarting the daemon.
        let written_at = target.metadata().map_or(0, |file| file.ctime() * 1_000_000_000 + file.ctime_nsec());
        if !has_changed && written_at < daemon.started_at {
            return Ok(None);
        }
        plan.notes.push(format!("Orca's daemon restarts to read {}. Its containers keep running.", target.display()));

        // A proxy's URL may have a password, so the file must not be more readable than either of the two.
        let files = [source, target.as_path()].into_iter().filter_map(|file| file.metadata().ok());
        let mode = files.fold(0o644, |mode, file| mode & file.mode());
        Ok(Some(Self { document, mode }))
    }

    /// Writes the file, and restarts the daemon in place.
    ///
    /// # Errors
    /// Fails if the file cannot be written, or if the daemon does not come back.
    pub async fn apply(self, host: &DaemonTarget) -> Result<()> {
        let Document { path, entries } = self.document;
        let text = format!("{:#}\n", nest(entries.into_iter().map(|entry| (entry.name, entry.value)).collect()));

        let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let written =
            created.and_then(|()| sys::fs::write_atomic(&path, text.as_bytes(), self.mode, Durability::Synced));
        written.map_err(|source| Error::File { action: "write", path, source })?;
        restart_in_place(host).await
    }
}

/// Restarts the local daemon with the binary that it runs.
///
/// # Errors
/// Fails if the daemon does not come back.
pub async fn restart_in_place(host: &DaemonTarget) -> Result<()> {
    let daemon = Client::connect(host).await?.daemon.get_daemon(GetDaemonRequest {}).await?.into_inner();
    let binary = PathBuf::from(format!("/proc/{}/exe", daemon.pid));
    replace_binary(host, &binary, |_, _, is_locked| format!("Restarted Orca's daemon.\n{}", unlock_hint(is_locked)))
        .await
}

/// Returns the configuration file and the flags of the daemon whose directory in `/proc` is `process`.
fn running_config(process: &Path) -> Option<(PathBuf, Flags)> {
    let line = std::fs::read(process.join("cmdline")).ok()?;
    let words = line.strip_suffix(b"\0")?.split(|byte| *byte == 0).map(OsStr::from_bytes);
    let matches = command().try_get_matches_from(words.skip_while(|word| *word != "daemon")).ok()?;

    let file = process.join("cwd").join(path(&DaemonArgs::from_arg_matches(&matches).ok()?)?);
    Some((file.canonicalize().unwrap_or(file), given_flags(&matches)))
}

/// Adds Docker's settings to `own`, and describes each in `plan`. Returns whether any was added.
fn merge(docker: Document, own: &mut Document, given: &Flags, plan: &mut Plan) -> bool {
    let before = own.entries.len();
    for entry in docker.entries.into_iter().filter(|entry| !entry.is_redundant()) {
        let name = entry.name.clone();
        if keys::REFUSED.iter().any(|(key, _)| *key == name)
            && let Err(reason) = check_unapplied(&entry)
        {
            plan.blockers.push(format!("Docker's setting {name} is {reason}. Or add --no-settings."));
            continue;
        }

        let action = match entry.flag() {
            None if name == "init" && entry.value == true => {
                plan.use_init_by_default();
                "apply to the moved containers; new ones need --init"
            }
            None => "skip: it has no effect in Orca",
            Some(flag) if EXCLUSIVE_FLAGS.contains(&flag) => "skip: two daemons cannot share it",
            Some(flag) if given.contains_key(flag) || own.settings().any(|it| it.flag() == Some(flag)) => {
                "keep Orca's value"
            }
            Some(_) => {
                own.entries.push(entry);
                "copy"
            }
        };
        plan.rows.push(["Setting".to_owned(), name, action.to_owned()]);
    }
    plan.missing_settings.retain(|name, value| !own.settings().any(|it| it.name == *name && it.value == *value));

    if let Err(error) = validate(given, own) {
        let reason = if let Error::ConfigFile { reason, .. } = error { reason } else { error.to_string() };
        plan.blockers
            .push(format!("Orca rejects Docker's settings ({reason}): copy them by hand and add --no-settings."));
    }
    own.entries.len() > before
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shareable_settings_that_orca_lacks_are_copied() {
        let parse = |text: &str| Document::parse(Path::new("daemon.json"), text).unwrap();
        let docker = parse(r#"{"ip": "127.0.0.1", "data-root": "/docker", "mtu": 1400, "iptables": false}"#);
        let mut own = parse(r#"{"mtu": 1300}"#);
        let mut plan = Plan::default();

        assert!(merge(docker, &mut own, &Flags::new(), &mut plan));
        let entries: Vec<_> = own.entries.iter().map(|it| format!("{}={}", it.name, it.value)).collect();
        assert_eq!(entries, ["mtu=1300", r#"ip="127.0.0.1""#]);
        assert_eq!(plan.blockers.len(), 1, "{:?}", plan.blockers);
    }

    #[test]
    fn restriction_stays_missing_if_orca_keeps_its_own_value() {
        let parse = |text: &str| Document::parse(Path::new("daemon.json"), text).unwrap();
        let mut plan = Plan::default();
        plan.missing_settings.extend([("ip", "127.0.0.1".into()), ("icc", false.into())]);

        merge(parse(r#"{"ip": "127.0.0.1", "icc": false}"#), &mut parse(r#"{"icc": true}"#), &Flags::new(), &mut plan);
        assert_eq!(Vec::from_iter(plan.missing_settings.into_keys()), ["icc"]);
    }
}

//! The settings that decide what a backup reads, and how: `pause`, `dump`, `restore` and `exclude`.

use super::settings::{COMMAND_MAX_BYTES, pair};
use super::{BackupMethod, BackupPolicy, DumpCommands};
use crate::dockerignore::IgnoreRules;

const PATTERNS_MAX: usize = 64;
const PATTERN_MAX_BYTES: usize = 256;
/// Names with nothing in common. Patterns that match all of them leave no data.
const UNRELATED_NAMES: [&str; 3] = ["a", "0", "Data_base.1"];

impl BackupPolicy {
    /// The settings that are lists. [`set`](Self::set) takes them as the words of a shell.
    pub const LIST_KEYS: [&str; 3] = ["dump", "restore", "exclude"];

    /// What to do about a volume that is too large for a pause or a shadow copy.
    pub const REMEDIES: &str = "in x-orca-backup, use `dump` for a database, `pause: false` for files that are written \
                                once, or `exclude` for files that need no backup; or keep Orca's data directory and \
                                the volume on one XFS or Btrfs file system";

    /// Changes one of [`Self::LIST_KEYS`]. An empty list removes the setting.
    ///
    /// # Errors
    /// Returns a description of the expected value.
    pub fn set_list(&mut self, key: &str, items: Vec<String>) -> Result<(), String> {
        if key == "exclude" {
            check_patterns(&items)?;
            self.exclude = items;
            return Ok(());
        }

        check_command(&items)?;
        let mut commands = match &self.method {
            BackupMethod::Dump(commands) => commands.clone(),
            _ if items.is_empty() => return Ok(()),
            _ => DumpCommands::default(),
        };
        let command = if key == "dump" { &mut commands.dump } else { &mut commands.restore };
        *command = items;

        let is_removed = commands == DumpCommands::default();
        self.method = if is_removed { BackupMethod::Pause } else { BackupMethod::Dump(commands) };
        Ok(())
    }

    /// Returns the matcher of `exclude`.
    ///
    /// # Errors
    /// Fails on a malformed pattern, which a valid policy does not have.
    pub fn exclusions(&self) -> Result<IgnoreRules, String> {
        IgnoreRules::from_patterns(&self.exclude)
    }

    pub(super) fn set_words(&mut self, key: &str, text: &str) -> Result<(), String> {
        self.set_list(key, shlex::split(text).ok_or("expected words as in a shell, but a quote is not closed")?)
    }

    pub(super) fn set_pause(&mut self, value: &str) -> Result<(), String> {
        match (value, &self.method) {
            ("true", BackupMethod::Dump(_)) => return Err("a dump pauses nothing: remove `pause` or `dump`".into()),
            ("false", BackupMethod::Dump(_)) => {}
            ("true", _) => self.method = BackupMethod::Pause,
            ("false", _) => self.method = BackupMethod::Live,
            _ => return Err("expected true or false".into()),
        }
        Ok(())
    }

    /// Returns the settings of this module that differ from their defaults.
    pub(super) fn method_settings(&self) -> Vec<(String, String)> {
        let words = |key: &str, items: &[String]| {
            pair(key, &Vec::from_iter(items.iter().map(|item| crate::shell::quote(item))).join(" "))
        };

        let mut settings = match &self.method {
            BackupMethod::Pause => Vec::new(),
            BackupMethod::Live => vec![pair("pause", "false")],
            BackupMethod::Dump(commands) => vec![words("dump", &commands.dump), words("restore", &commands.restore)],
        };
        if !self.exclude.is_empty() {
            settings.push(words("exclude", &self.exclude));
        }
        settings
    }

    /// Checks that the settings of this module fit together.
    pub(super) fn check_method(&self) -> Result<(), String> {
        let BackupMethod::Dump(commands) = &self.method else { return Ok(()) };
        if commands.dump.is_empty() {
            return Err("restore needs dump: add the command that writes the dump to its standard output".into());
        }
        if commands.restore.is_empty() {
            return Err("dump needs restore: add the command that reads the dump from its standard input".into());
        }
        if !self.exclude.is_empty() {
            return Err("exclude does not apply to a dump: remove it, and use the options of the command".into());
        }
        Ok(())
    }
}

fn check_command(arguments: &[String]) -> Result<(), String> {
    let bytes: usize = arguments.iter().map(|argument| argument.len() + 1).sum();
    if bytes > COMMAND_MAX_BYTES || arguments.iter().any(|argument| argument.contains('\0')) {
        return Err(format!("expected at most {COMMAND_MAX_BYTES} bytes of text; put a longer script in a config"));
    }
    if arguments.first().is_some_and(String::is_empty) {
        return Err("expected a program as the first argument".into());
    }
    Ok(())
}

fn check_patterns(patterns: &[String]) -> Result<(), String> {
    if patterns.len() > PATTERNS_MAX || patterns.iter().any(|it| it.len() > PATTERN_MAX_BYTES || it.contains('\0')) {
        return Err(format!("expected at most {PATTERNS_MAX} patterns of {PATTERN_MAX_BYTES} bytes"));
    }

    for pattern in patterns {
        let rules = IgnoreRules::from_patterns([pattern]).map_err(|reason| format!("{pattern:?}: {reason}"))?;
        if rules.is_empty() || pattern.split('/').any(|name| name == "..") {
            return Err(format!("expected a path below the volume's root, such as cache or **/*.log, not {pattern:?}"));
        }
    }

    // Only a later `!` pattern can bring files back.
    let last = IgnoreRules::from_patterns(patterns.iter().rev().take_while(|pattern| !pattern.starts_with('!')))?;
    if UNRELATED_NAMES.iter().all(|name| last.ignores(name.as_bytes())) {
        return Err("the patterns exclude every file, so the backups would be empty; name the files to omit".into());
    }
    Ok(())
}

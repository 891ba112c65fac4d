//! Loads `docker-cli.tsv`, which lists Docker's commands and flags, and `refused.tsv`, which explains the unsupported
//! ones.

use std::collections::BTreeSet;

/// A Docker command, or one flag of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// The command, such as `container ls`. Empty for the top-level command.
    pub command: &'static str,
    /// The long flag, such as `--all`. Empty for the entry of the command itself.
    pub flag: &'static str,
    /// The short flag, such as `-a`. Empty if there is none.
    pub short: &'static str,
    /// The type of the flag's value, such as `string`, `list` or `bytes`. It is `bool` for a flag without a value.
    pub value: &'static str,
}

impl Entry {
    /// Returns whether Docker's flag parser accepts any value. Most lists have a validator.
    pub fn accepts_any_text(&self) -> bool {
        matches!(self.value, "string" | "strings" | "stringArray") || self.flag.starts_with("--constraint")
    }
}

/// The support status of a command or flag that Orca does not fully implement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SupportStatus {
    /// Not supported yet, but planned.
    Planned,
    /// Will not be supported.
    Unsupported,
    /// The flag is accepted only with this value, which matches Orca's fixed behaviour.
    Only(&'static str),
    /// The flag is accepted with any value, and causes a warning if it asks for something.
    Ignored,
}

/// A line of `refused.tsv`, which explains why some commands or flags are unsupported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    pub(super) commands: &'static str,
    pub(super) flags: &'static str,
    /// Whether support is planned, ruled out, or limited to one value.
    pub state: SupportStatus,
    /// The explanation, worded to follow a colon in the error message.
    pub reason: &'static str,
    /// The line number in the file, starting at 1.
    pub line: usize,
}

const DOCKER_CLI: &str = include_str!("docker-cli.tsv");

const RULES: &str = include_str!("refused.tsv");

/// Returns all of Docker's commands and flags.
pub fn entries() -> impl Iterator<Item = Entry> {
    DOCKER_CLI.lines().filter_map(parse_entry)
}

/// Returns the entries of `flag`. This parses only their lines, because it runs at every start of the CLI.
fn entries_with(flag: &'static str) -> impl Iterator<Item = Entry> {
    let lines = memchr::memmem::find_iter(DOCKER_CLI.as_bytes(), flag).filter_map(|position| {
        let start = DOCKER_CLI[..position].rfind('\n').map_or(0, |newline| newline + 1);
        DOCKER_CLI[start..].lines().next()
    });
    lines.filter_map(parse_entry).filter(move |entry| entry.flag == flag)
}

fn parse_entry(line: &'static str) -> Option<Entry> {
    let mut fields = line.split('\t').skip(1);
    let mut next = || fields.next().unwrap_or_default();
    let entry = Entry { command: next(), flag: next(), short: next(), value: next() };

    let is_empty = entry.command.is_empty() && entry.flag.is_empty();
    (!is_empty && !line.starts_with('#')).then_some(entry)
}

/// Returns all rules, in file order.
pub fn rules() -> impl Iterator<Item = Rule> {
    RULES.lines().enumerate().filter(|(_, line)| !line.starts_with('#')).filter_map(|(index, line)| {
        let mut fields = line.split('\t');
        let commands = fields.next()?;
        let flags = fields.next()?;
        let state = match fields.next()? {
            "planned" => SupportStatus::Planned,
            "refused" => SupportStatus::Unsupported,
            "ignored" => SupportStatus::Ignored,
            other => SupportStatus::Only(other.strip_prefix("only ")?),
        };
        Some(Rule { commands, flags, state, reason: fields.next()?, line: index + 1 })
    })
}

/// Returns the first rule in `refused.tsv` that matches `command` and `flag`. The last rule in the file matches
/// everything.
pub fn rule(command: &str, flag: &str) -> Option<Rule> {
    rules().find(|rule| rule.matches(command, flag))
}

/// Returns the no-op flags, each with the only value that it accepts. `None` accepts every value.
pub fn noop_flags() -> impl Iterator<Item = (Entry, Option<&'static str>)> {
    let rules: Vec<(Rule, Option<&'static str>)> = rules()
        .filter_map(|rule| match rule.state {
            SupportStatus::Only(value) => Some((rule, Some(value))),
            SupportStatus::Ignored => Some((rule, None)),
            _ => None,
        })
        .collect();

    let flags: BTreeSet<&str> = rules.iter().flat_map(|(rule, _)| rule.flags.split(',')).collect();
    flags.into_iter().filter(|flag| flag.starts_with("--")).flat_map(entries_with).filter_map(move |entry| {
        let (_, value) = rules.iter().find(|(rule, _)| rule.matches(entry.command, entry.flag))?;
        Some((entry, *value))
    })
}

impl Rule {
    fn matches(&self, command: &str, flag: &str) -> bool {
        let command = if command.is_empty() { "orca" } else { command };
        let is_command = |pattern: &str| match pattern.strip_suffix('*') {
            Some(prefix) => command.starts_with(prefix),
            None => command == pattern,
        };
        self.commands.split(',').any(is_command)
            && (self.flags == "*" || self.flags.split(',').any(|candidate| !flag.is_empty() && candidate == flag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_table_line_is_parsed() {
        let lines = |text: &str| text.lines().filter(|line| !line.starts_with('#')).count();
        assert_eq!(entries().count(), lines(DOCKER_CLI));
        assert_eq!(rules().count(), lines(RULES));
        assert!(rules().all(|rule| !rule.reason.is_empty() && !rule.reason.ends_with('.')));
    }

    #[test]
    fn searching_for_a_flag_finds_each_of_its_entries_once() {
        for flag in BTreeSet::from_iter(noop_flags().map(|(entry, _)| entry.flag)) {
            let expected = Vec::from_iter(entries().filter(|entry| entry.flag == flag));
            assert_eq!(Vec::from_iter(entries_with(flag)), expected);
        }
    }

    #[test]
    fn first_matching_rule_wins() {
        assert_eq!(rule("swarm init", "--autolock").unwrap().state, SupportStatus::Planned);
        assert!(rule("run", "--cpu-count").unwrap().reason.contains("Windows"));
        assert!(
            noop_flags()
                .any(|(entry, value)| (entry.command, entry.flag, value) == ("run", "--isolation", Some("default")))
        );
        assert_eq!(rule("", "--no-such").unwrap().state, SupportStatus::Planned);
        assert!(rule("images", "--tree").unwrap().reason.contains("--digests"));
    }
}

//! No-op flags: Docker flags that have no effect in Orca. Each is accepted only with the value that describes what Orca
//! always does, because scripts often pass that value explicitly. A flag that does not change the command's result is
//! accepted with any value, and causes a warning.

use std::collections::BTreeMap;

use clap::{Arg, ArgAction, ArgMatches, Command};

use super::tables::{self, Entry, SupportStatus};
use super::{go_bool, top_level_alias};

/// Adds the no-op flags to their commands, hidden from help.
pub fn with_noop_flags(root: Command) -> Command {
    tables::noop_flags().fold(root, |root, (entry, value)| {
        let root = add_flag(root, entry.command, noop_flag(entry, value));
        match top_level_alias(entry.command) {
            Some(short) => add_flag(root, short, noop_flag(entry, value)),
            None => root,
        }
    })
}

/// Returns one warning for each reason why flags of a parsed command line are ignored.
pub fn ignored_flag_warnings(mut matches: &ArgMatches) -> Vec<String> {
    let mut path = Vec::new();
    let mut ignored: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    while let Some((name, inner)) = matches.subcommand() {
        path.push(name);
        // Only no-op flags have IDs with dashes in front.
        for flag in inner.ids().map(clap::Id::as_str).filter(|id| id.starts_with("--")) {
            if let Some(rule) = tables::rule(&path.join(" "), flag)
                && rule.state == SupportStatus::Ignored
                && !inner.get_raw(flag).into_iter().flatten().all(|value| asks_for_nothing(&value.to_string_lossy()))
            {
                ignored.entry(rule.reason).or_default().push(flag);
            }
        }
        matches = inner;
    }
    ignored.into_iter().map(|(reason, flags)| format!("ignoring {}: {reason}", flags.join(", "))).collect()
}

fn asks_for_nothing(value: &str) -> bool {
    matches!(value, "" | "default") || go_bool(value) == Ok(false) || value.contains("disabled=true")
}

/// Adds `arg` to the subcommand at the space-separated `path`, if the tree includes it.
fn add_flag(command: Command, path: &str, arg: Arg) -> Command {
    let (name, rest) = path.split_once(' ').unwrap_or((path, ""));
    match name {
        "" => command.arg(arg),
        name if command.find_subcommand(name).is_none() => command,
        name => command.mut_subcommand(name, |command| add_flag(command, rest, arg)),
    }
}

fn noop_flag(entry: Entry, value: Option<&'static str>) -> Arg {
    let is_switch = entry.value == "bool";
    let is_value = move |text: &str, value: &str| match is_switch {
        true => go_bool(text).is_ok_and(|switch| value.split(" or ").any(|word| word == switch.to_string())),
        false => text == value,
    };

    // The reason that the user sees comes from `refused.tsv`.
    let parser = move |text: &str| match value {
        Some(value) if !is_value(text, value) => Err(format!("expected {value}")),
        _ => Ok(()),
    };
    let arg = Arg::new(entry.flag).long(entry.flag.trim_start_matches('-')).short(entry.short.chars().nth(1));
    let arg = arg.hide(true).action(ArgAction::Append).value_delimiter((entry.value == "strings").then_some(','));
    let arg = arg.value_name("VALUE").value_parser(parser).allow_hyphen_values(true);

    match is_switch {
        true => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        false => arg,
    }
}

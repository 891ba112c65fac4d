//! No-op flags: Docker flags that have no effect in Orca. Each is accepted only with the value that describes what Orca
//! always does, because scripts often pass that value explicitly.

use clap::{Arg, ArgAction, Command};

use super::tables::{self, Entry};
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

/// Adds `arg` to the subcommand at the space-separated `path`, if the tree includes it.
fn add_flag(command: Command, path: &str, arg: Arg) -> Command {
    let (name, rest) = path.split_once(' ').unwrap_or((path, ""));
    match name {
        "" => command.arg(arg),
        name if command.find_subcommand(name).is_none() => command,
        name => command.mut_subcommand(name, |command| add_flag(command, rest, arg)),
    }
}

fn noop_flag(entry: Entry, value: &'static str) -> Arg {
    let is_switch = entry.value == "bool";
    let is_value = move |text: &str| match is_switch {
        true => go_bool(text).is_ok_and(|switch| value.split(" or ").any(|word| word == switch.to_string())),
        false => text == value,
    };

    // The reason that the user sees comes from `refused.tsv`.
    let parser = move |text: &str| if is_value(text) { Ok(()) } else { Err(format!("expected {value}")) };
    let arg = Arg::new(entry.flag).long(entry.flag.trim_start_matches('-')).short(entry.short.chars().nth(1));
    let arg = arg.hide(true).action(ArgAction::Set).overrides_with(entry.flag);
    let arg = arg.value_name("VALUE").value_parser(parser).allow_hyphen_values(true);

    match is_switch {
        true => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        false => arg,
    }
}

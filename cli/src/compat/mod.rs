//! Docker CLI compatibility: accepts Docker's command-line syntax, and explains why a command or flag is unsupported.
//!
//! `docker-cli.tsv` lists all of Docker's commands and flags. A test checks that Orca either accepts each one, or
//! rejects it with an error that names it and gives the reason from `refused.tsv`. `docs/reference/docker-commands.md`
//! is generated from both files.

mod noop_flags;
mod tables;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod unused_flags;

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::error::Error;
use crate::opts::ValueError;
use crate::output::safe::SafeText;

pub use noop_flags::{ignored_flag_warnings, with_noop_flags};

/// Docker's exit code for an invalid flag, and for any failure before a container could run.
pub const BAD_FLAG: u8 = 125;

/// Docker's exit code for an unknown command or a missing argument. Compose also uses it for an invalid flag.
const BAD_COMMAND: u8 = 1;

/// A command line that could not be parsed, or that requested help or the version.
#[derive(Debug)]
pub struct UsageError {
    /// The explanation for an unsupported Docker command or flag. `None` if clap's own message is used.
    unsupported: Option<String>,
    /// The subcommand names from the root to the affected command.
    path: Vec<String>,
    error: clap::Error,
    /// The exit code of the process.
    pub code: u8,
}

impl UsageError {
    /// Prints the error. Help and version output go to standard output.
    ///
    /// Help is rendered from `plain`, the command tree without Docker's flag syntax, so that boolean flags are not
    /// shown with `[=<DETACH>]`.
    pub fn print(&self, plain: Command) {
        // Write errors are ignored, because the output may be a closed pipe.
        match (&self.unsupported, self.error.kind()) {
            (Some(message), _) => eprintln!("orca: {message}"),
            (None, ErrorKind::DisplayVersion) if runs_as_docker() => {
                let line = format!("Docker version {}, build orca\n", docker_types::ENGINE_VERSION);
                let _ = crate::output::format::write(&line);
            }
            (None, ErrorKind::DisplayVersion) => drop(self.error.print()),
            (None, ErrorKind::DisplayHelp) => drop(subcommand_at(plain, &self.path).print_help()),
            (None, ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand) => {
                SafeText::new(&subcommand_at(plain, &self.path).render_help().to_string()).eprint();
            }
            (None, _) => {
                let text = self.error.render().to_string();
                SafeText::new("orca: ").push(text.strip_prefix("error: ").unwrap_or(&text)).eprint();
            }
        }
    }
}

/// Returns whether the program was started as `docker`: through a link, or by the script of `orca daemon install`,
/// which sets a variable because `sh` cannot set a program's name.
pub fn runs_as_docker() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    std::path::Path::new(&program).ends_with("docker") || std::env::var_os("ORCA_AS_DOCKER").is_some()
}

/// Returns the subcommand at `path`.
fn subcommand_at(mut root: Command, path: &[String]) -> Command {
    root.build();
    path.iter().fold(root, |command, name| command.find_subcommand(name).cloned().unwrap_or(command))
}

/// Parses the command-line arguments, excluding the program name.
///
/// # Errors
/// Returns a [`UsageError`] if the arguments are invalid or request help or the version.
pub fn parse_args(mut root: Command, args: &[OsString]) -> Result<ArgMatches, UsageError> {
    let program = std::iter::once(OsString::from("orca"));
    let matches = root.try_get_matches_from_mut(program.chain(args.iter().cloned()));
    matches.map_err(|error| usage_error(&root, &to_words(args), error))
}

/// Returns the first argument that is not a flag of `root`, the value of such a flag, or a subcommand.
pub fn word_after_flags(root: &Command, args: &[OsString]) -> Option<String> {
    walk(root, &to_words(args)).rest.first().cloned()
}

fn to_words(args: &[OsString]) -> Vec<String> {
    args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect()
}

/// Flags that Docker accepts several times but Orca only once. A repetition is an error instead of overriding the first
/// value.
const SINGLE_USE_FLAGS: [&str; 2] = ["external_ca", "host"];

/// Gives every flag Docker's syntax: boolean flags accept `--flag=false`, a value may start with a dash, and the last
/// occurrence of a flag wins.
pub fn with_docker_flag_syntax(command: Command) -> Command {
    let command = command.mut_args(|mut arg| {
        if !arg.is_positional() && takes_value(&arg) {
            arg = arg.allow_hyphen_values(true);
        }

        let id = arg.get_id().clone();
        match arg.get_action() {
            ArgAction::SetTrue => bool_flag(arg).overrides_with(id),
            ArgAction::Set if matches!(arg.get_value_names(), Some([name]) if name.as_str() == "BOOL") => {
                arg.value_parser(go_bool).overrides_with(id)
            }
            ArgAction::Set if !arg.is_positional() && !SINGLE_USE_FLAGS.contains(&id.as_str()) => {
                arg.overrides_with(id)
            }
            _ => arg,
        }
    });
    command.mut_subcommands(with_docker_flag_syntax)
}

fn bool_flag(arg: Arg) -> Arg {
    // Read the flag's environment variable here instead of through clap. clap would treat the variable as a
    // command-line value, and reject anything that is not a valid boolean.
    let variable = arg.get_env().and_then(std::env::var_os);
    let is_set = variable.is_some_and(|value| compose::settings::compose_bool(&value.to_string_lossy()));
    arg.env(None::<&'static str>)
        .action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .default_value(if is_set { "true" } else { "false" })
        .default_missing_value("true")
        .value_parser(go_bool)
        .hide_default_value(true)
        .hide_possible_values(true)
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub fn go_bool(text: &str) -> Result<bool, ValueError> {
    Ok(model::parse_go_bool(text).ok_or("expected true or false")?)
}

fn usage_error(root: &Command, args: &[String], error: clap::Error) -> UsageError {
    let position = walk(root, args.strip_prefix(&["help".to_owned()]).unwrap_or(args));
    let in_compose = position.command.starts_with("compose");
    let code = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => 0,
        ErrorKind::InvalidSubcommand
        | ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::TooFewValues => BAD_COMMAND,
        _ if in_compose || is_checked_by_command(&position.command, &error) => BAD_COMMAND,
        _ => BAD_FLAG,
    };

    let unsupported = match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::UnknownArgument, Some(ContextValue::String(flag))) => unsupported_flag(&position.command, flag),
        (ErrorKind::ValueValidation, Some(ContextValue::String(arg))) => unsupported_value(&position.command, arg),
        (ErrorKind::InvalidSubcommand, _) => {
            host_only_command(&position).or_else(|| unsupported_command(&position.command, position.rest))
        }
        _ => None,
    };
    UsageError { unsupported, path: position.path, error, code }
}

/// The commands that the client-only build lacks.
const HOST_ONLY: [&str; 7] =
    ["daemon", "migrate", "registry", "runtime", "system check", "system reset", "system stop"];

/// Explains an unknown command if it is one of [`HOST_ONLY`].
fn host_only_command(position: &CommandPosition<'_>) -> Option<String> {
    let command = format!("{} {}", position.command, position.rest.first()?);
    let command = command.trim_start();
    HOST_ONLY.contains(&command).then(|| Error::HostOnly(command.into()).to_string())
}

/// Returns whether Docker's flag parser lets this mistake through, so that the command fails with its usual exit code.
fn is_checked_by_command(command: &str, error: &clap::Error) -> bool {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        _ => "",
    };
    let arg = context(ContextKind::InvalidArg).split(['[', ' ']).next().unwrap_or_default();

    match error.kind() {
        // These commands report invalid options with the same code as the parser.
        _ if matches!(command.trim_start_matches("container "), "run" | "create") => false,
        ErrorKind::ArgumentConflict | ErrorKind::TooManyValues => true,
        _ if !arg.starts_with('-') => true,
        // The flag lacks its value.
        ErrorKind::InvalidValue if context(ContextKind::InvalidValue).is_empty() => false,
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            tables::entries().any(|entry| entry.command == command && entry.flag == arg && entry.accepts_any_text())
        }
        _ => false,
    }
}

/// The result of matching a command line against the command tree: the subcommand that was reached, as named in
/// `docker-cli.tsv`, and the remaining arguments.
struct CommandPosition<'a> {
    command: String,
    /// The subcommand names from the root.
    path: Vec<String>,
    rest: &'a [String],
}

/// Matches the arguments against the command tree, and stops at the first one that is not a known flag or subcommand.
fn walk<'a>(root: &Command, args: &'a [String]) -> CommandPosition<'a> {
    let mut command = root;
    let mut path: Vec<&str> = Vec::new();
    let mut index = 0;
    while let Some(word) = args.get(index) {
        if word == "-" || word == "--" {
            break;
        }

        if word.starts_with('-') {
            let Some(words) = flag_arg_count(command, word) else { break };
            index += words;
        } else {
            let Some(next) = command.find_subcommand(word) else { break };
            path.push(next.get_name());
            command = next;
            index += 1;
        }
    }

    let typed = path.iter().map(ToString::to_string).collect();
    // `orca up` and `orca down` have the flags of their Compose equivalents.
    if matches!(path.first(), Some(&("up" | "down"))) {
        path.insert(0, "compose");
    }
    CommandPosition { command: path.join(" "), path: typed, rest: args.get(index..).unwrap_or_default() }
}

/// Returns the top-level alias of a command: `up` for `compose up`, and `down` for `compose down`.
fn top_level_alias(command: &str) -> Option<&str> {
    command.strip_prefix("compose ").filter(|subcommand| matches!(*subcommand, "up" | "down"))
}

/// Returns the number of arguments that a flag occupies, including its value, or `None` if the flag is unknown.
pub fn flag_arg_count(command: &Command, word: &str) -> Option<usize> {
    if let Some(long) = word.strip_prefix("--") {
        let (name, value) = long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
        let arg = find(command, |arg| has_long(arg, name))?;
        return Some(if value.is_none() && takes_value(arg) { 2 } else { 1 });
    }

    let letters: Vec<char> = word.chars().skip(1).collect();
    for (index, letter) in letters.iter().enumerate() {
        let arg = find(command, |arg| has_short(arg, *letter))?;
        let last = index + 1 == letters.len();
        if takes_value(arg) {
            return Some(if last { 2 } else { 1 });
        }
        if letters.get(index + 1) == Some(&'=') {
            break;
        }
    }
    Some(1)
}

/// Returns the first argument of `command` that satisfies `predicate`.
pub fn find(command: &Command, predicate: impl Fn(&Arg) -> bool) -> Option<&Arg> {
    command.get_arguments().find(|arg| predicate(arg))
}

pub fn has_long(arg: &Arg, name: &str) -> bool {
    arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
}

pub fn has_short(arg: &Arg, letter: char) -> bool {
    arg.get_short() == Some(letter) || arg.get_all_short_aliases().is_some_and(|aliases| aliases.contains(&letter))
}

/// Returns whether the flag takes the next argument as its value. A boolean flag only takes a value after `=`.
pub fn takes_value(arg: &Arg) -> bool {
    arg.get_action().takes_values() && !arg.is_require_equals_set()
}

/// Returns the message for a Docker flag that Orca does not support.
fn unsupported_flag(command: &str, flag: &str) -> Option<String> {
    let flag = flag.split('=').next().unwrap_or(flag);
    let entry = tables::entries().find(|entry| entry.command == command && [entry.flag, entry.short].contains(&flag));
    let name = entry.filter(|_| flag.starts_with('-'))?.flag;
    unsupported_message(command, name, flag)
}

/// Returns the error message for a no-op flag (see `noop_flags`) that was given an unsupported value, or `None` for any
/// other flag. `arg` is the flag as clap displays it.
fn unsupported_value(command: &str, arg: &str) -> Option<String> {
    let flag = arg.split(['[', ' ']).next()?;
    let is_noop = matches!(tables::rule(command, flag)?.state, tables::SupportStatus::Only(_));
    if is_noop { unsupported_message(command, flag, flag) } else { None }
}

/// Returns the message for a Docker command that Orca does not support. Uses the longest command that is a prefix of
/// the arguments.
fn unsupported_command(command: &str, rest: &[String]) -> Option<String> {
    let words = rest.iter().take_while(|word| !word.starts_with('-')).map(String::as_str);
    let words: Vec<&str> = command.split_whitespace().chain(words).collect();
    let known = (1..=words.len()).rev().map(|count| words[..count].join(" "));
    let mut known = known.filter(|name| name.len() > command.len());
    let name = known.find(|name| tables::entries().any(|entry| is_within(entry.command, name)))?;
    unsupported_message(&name, "", "")
}

/// Returns whether `command` is `name` or one of its subcommands.
fn is_within(command: &str, name: &str) -> bool {
    command.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

fn unsupported_message(command: &str, flag: &str, typed: &str) -> Option<String> {
    let rule = tables::rule(command, flag)?;
    let what = match rule.state {
        tables::SupportStatus::Planned => "is not supported yet".to_owned(),
        tables::SupportStatus::Unsupported => "is not supported".to_owned(),
        tables::SupportStatus::Only(value) => format!("only accepts {value}"),
        tables::SupportStatus::Ignored => return None,
    };
    let words = ["orca", command, typed].into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    let long = if typed == flag { String::new() } else { format!(" ({flag})") };
    Some(format!("`{words}`{long} {what}: {}", rule.reason))
}

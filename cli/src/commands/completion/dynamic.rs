//! Dynamic shell completion. `orca __complete WORD…` prints the candidates for the last word, one per line, each
//! followed by a tab and a description. The final line is `:4`, or `:0` if file names are candidates too. This is the
//! Docker CLI's protocol, so Docker's completion scripts also work.

use std::ffi::OsString;
use std::process::{Command as Process, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use clap::{Arg, Command};

use crate::compat::{find, flag_arg_count, has_long, has_short, takes_value};
use crate::output::format;

/// How long to wait for the list of object names.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The completion candidates for a word.
#[derive(Debug, Default, PartialEq, Eq)]
struct Candidates {
    /// Fixed candidates, each with a description.
    words: Vec<(String, String)>,
    /// Arguments for an `orca` command that prints more candidates, one per line. Empty if there is no such command.
    list_args: Vec<String>,
    /// Whether file names are candidates.
    files: bool,
}

/// Prints the completions for a command line whose last word is being typed.
pub fn main(words: impl Iterator<Item = OsString>) -> ExitCode {
    let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let mut root = crate::commands::help_command();
    root.build();
    let Candidates { words: mut found, list_args, files } = candidates(&root, &words);
    if !list_args.is_empty() {
        found.extend(list_names(&list_args).into_iter().map(|name| (name, String::new())));
    }

    let (last, before) = words.split_last().map_or(("", &[][..]), |(last, before)| (last.as_str(), before));
    let typed = value_part(last).unwrap_or(last);
    found.retain(|(word, _)| word.starts_with(typed) && !before.contains(word));
    let lines: String = found.iter().map(|(word, help_text)| format!("{word}\t{help_text}\n")).collect();

    // Write errors are ignored, because the output may be a closed pipe.
    let _ = format::write(&format!("{lines}:{}\n", if files { 0 } else { 4 }));
    ExitCode::SUCCESS
}

/// Runs `orca` with `args` and returns its output lines. Returns nothing on failure or timeout.
fn list_names(args: &[String]) -> Vec<String> {
    let Ok(program) = std::env::current_exe() else { return Vec::new() };
    let mut process = Process::new(program);
    process.args(args).stdin(Stdio::null()).stderr(Stdio::null());
    let (send, receive) = mpsc::channel();
    std::thread::spawn(move || send.send(process.output()));
    let Ok(Ok(output)) = receive.recv_timeout(TIMEOUT) else { return Vec::new() };
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.lines().filter(|line| !line.contains("<none>")).map(str::to_owned).collect()
}

/// Returns the value part of `--flag=value`.
fn value_part(word: &str) -> Option<&str> {
    word.strip_prefix("--")?.split_once('=').map(|(_, value)| value)
}

/// The parse state after all words except the one being completed.
struct ParseState<'a> {
    command: &'a Command,
    /// The subcommands typed so far, starting with the root command, each with the flags that were given to it.
    path: Vec<(&'a str, Vec<String>)>,
    /// The number of positional arguments so far.
    positionals: usize,
    /// Whether the remaining words can no longer be flags, as after `--` or in a container's command.
    flags_ended: bool,
}

fn candidates(root: &Command, words: &[String]) -> Candidates {
    let Some((last, before)) = words.split_last() else { return Candidates::default() };
    let mut typed = ParseState { command: root, path: vec![("", Vec::new())], positionals: 0, flags_ended: false };
    let mut rest = before;
    while let Some(word) = rest.first() {
        let mut count = 1;
        if !typed.flags_ended && word.starts_with('-') && word.len() > 1 {
            typed.flags_ended = word == "--";
            count = flag_arg_count(typed.command, word).unwrap_or(1);
            if count > rest.len() {
                return flag(typed.command, word).map_or_else(Candidates::default, |arg| typed.value(arg));
            }
            if let Some((_, flags)) = typed.path.last_mut() {
                flags.extend_from_slice(&rest[..count]);
            }
        } else if let Some(next) = typed.command.find_subcommand(word).filter(|_| typed.positionals == 0) {
            typed.command = next;
            typed.path.push((next.get_name(), Vec::new()));
        } else {
            typed.positionals += 1;
            typed.flags_ended |= typed.is_command_line();
        }
        rest = &rest[count..];
    }

    if typed.flags_ended || !last.starts_with('-') {
        let subcommands =
            typed.command.get_subcommands().filter(|subcommand| typed.positionals == 0 && !subcommand.is_hide_set());
        let subcommands: Vec<_> = subcommands
            .map(|subcommand| (subcommand.get_name().to_owned(), description(subcommand.get_about())))
            .collect();
        if typed.is_command_line() {
            return Candidates { files: true, ..Candidates::default() };
        }

        let argument = typed.next_positional().map_or_else(Candidates::default, |arg| typed.value(arg));
        return if subcommands.is_empty() {
            argument
        } else {
            Candidates { words: subcommands, ..Candidates::default() }
        };
    }

    if value_part(last).is_some() {
        return flag(typed.command, last).map_or_else(Candidates::default, |arg| typed.value(arg));
    }

    let flags = typed.command.get_arguments().filter(|arg| !arg.is_hide_set());
    let flags = flags.filter_map(|arg| Some((format!("--{}", arg.get_long()?), description(arg.get_help()))));
    Candidates { words: flags.collect(), ..Candidates::default() }
}

/// Returns the flag that `word` names, if it can take a value. For a group such as `-it`, this is the last flag.
fn flag<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let arg = match word.strip_prefix("--") {
        Some(long) => find(command, |arg| has_long(arg, long.split('=').next().unwrap_or(long))),
        None => word.chars().last().and_then(|letter| find(command, |arg| has_short(arg, letter))),
    };
    arg.filter(|arg| takes_value(arg) || arg.is_require_equals_set())
}

fn description(help: Option<&clap::builder::StyledStr>) -> String {
    help.map(ToString::to_string).unwrap_or_default().lines().next().unwrap_or_default().to_owned()
}

impl ParseState<'_> {
    /// Returns the next expected positional argument.
    fn next_positional(&self) -> Option<&Arg> {
        let mut all = self.command.get_positionals();
        let last =
            self.command.get_positionals().last().filter(|arg| arg.get_num_args().is_some_and(|n| n.max_values() > 1));
        all.nth(self.positionals).or(last)
    }

    /// Returns whether the remaining words are the command to run in a container, which follows the image or container
    /// name.
    fn is_command_line(&self) -> bool {
        self.positionals > 0 && self.next_positional().is_some_and(Arg::is_trailing_var_arg_set)
    }

    fn value(&self, arg: &Arg) -> Candidates {
        let values = arg.get_possible_values();
        if !values.is_empty() {
            let value =
                |value: &clap::builder::PossibleValue| (value.get_name().to_owned(), description(value.get_help()));
            return Candidates { words: values.iter().map(value).collect(), ..Candidates::default() };
        }

        let list_args =
            arg.get_value_names().and_then(|list_args| list_args.first()).map(|name| name.as_str().to_owned());
        let name = list_args.unwrap_or_else(|| arg.get_id().as_str().to_uppercase());
        let list_args = self.list_command(&name, arg.is_positional()).unwrap_or_default();
        let is_file = ["FILE", "DIR", "PATH", "COMMAND", "SOURCE", "TARGET"].iter().any(|word| name.contains(word));
        Candidates { files: list_args.is_empty() && is_file, list_args, ..Candidates::default() }
    }

    /// Returns the arguments of an `orca` command that lists the candidates for a placeholder such as `CONTAINER` or
    /// `IMAGE`. `name` is the placeholder.
    fn list_command(&self, name: &str, positional: bool) -> Option<Vec<String>> {
        let path: Vec<&str> = self.path.iter().map(|(name, _)| *name).collect();
        let noun = *path.get(1)?;
        let subcommand = *path.last()?;
        let in_compose = ["compose", "up", "down"].contains(&noun);

        // Offer no candidates if the argument is the name of a new object.
        let is_new =
            positional && (subcommand == "create" || subcommand == "rename" && self.positionals > 0) && name != "IMAGE";
        let list: &[&str] = match name.split(['=', ':', '[', '|']).next()?.trim_end_matches('S') {
            _ if is_new => return None,
            "SERVICE" if in_compose => &["config", "--services"],
            "CONTAINER" if ["attach", "exec", "kill", "pause", "stop", "top"].contains(&subcommand) => {
                &["ps", "--format", "{{.Names}}"]
            }
            "CONTAINER" => &["ps", "--all", "--format", "{{.Names}}"],
            "NAME" if subcommand == "inspect" && path.len() == 2 => &["ps", "--all", "--format", "{{.Names}}"],
            "IMAGE" | "REFERENCE" => &["images", "--format", "{{.Repository}}:{{.Tag}}"],
            "SOURCE" if subcommand == "tag" => &["images", "--format", "{{.Repository}}:{{.Tag}}"],
            "VOLUME" => &["volume", "ls", "--format", "{{.Name}}"],
            "NETWORK" => &["network", "ls", "--format", "{{.Name}}"],
            "SERVICE" => &["service", "ls", "--format", "{{.Name}}"],
            "NODE" => &["node", "ls", "--format", "{{.Hostname}}"],
            "STACK" => &["stack", "ls", "--format", "{{.Name}}"],
            "SECRET" => &["secret", "ls", "--format", "{{.Name}}"],
            "CONFIG" => &["config", "ls", "--format", "{{.Name}}"],
            "NAME" if noun == "secret" => &["secret", "ls", "--format", "{{.Name}}"],
            "NAME" if noun == "config" => &["config", "ls", "--format", "{{.Name}}"],
            "NAME" if noun == "context" => &["context", "ls", "--format", "{{.Name}}"],
            _ => return None,
        };

        // Pass on the global flags and the Compose flags, so that the same daemon and Compose files are used.
        let mut all = self.path.first()?.1.clone();
        if in_compose {
            all.push("compose".to_owned());
            all.extend(self.path.iter().filter(|(name, _)| *name == "compose").flat_map(|(_, flags)| flags.clone()));
        }

        all.extend(list.iter().map(ToString::to_string));
        Some(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates(line: &str) -> Candidates {
        let mut root = crate::commands::help_command();
        root.build();
        super::candidates(&root, &line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn arguments_complete_to_object_names_of_the_expected_kind() {
        let containers = "ps --all --format {{.Names}}";
        let images = "images --format {{.Repository}}:{{.Tag}}";
        for (line, names) in [
            ("rm -f ", containers),
            ("rm one ", containers),
            ("stop ", "ps --format {{.Names}}"),
            ("container exec -it ", "ps --format {{.Names}}"),
            ("-H tcp://x:1 logs ", "-H tcp://x:1 ps --all --format {{.Names}}"),
            ("run --rm -it ", images),
            ("run --network ", "network ls --format {{.Name}}"),
            ("run --network=b", "network ls --format {{.Name}}"),
            ("tag ", images),
            ("rmi ", images),
            ("volume rm ", "volume ls --format {{.Name}}"),
            ("network connect ", "network ls --format {{.Name}}"),
            ("network connect net ", containers),
            ("service scale ", "service ls --format {{.Name}}"),
            ("node ps ", "node ls --format {{.Hostname}}"),
            ("stack rm ", "stack ls --format {{.Name}}"),
            ("context use ", "context ls --format {{.Name}}"),
            ("secret rm ", "secret ls --format {{.Name}}"),
            ("compose -f a.yml logs ", "compose -f a.yml config --services"),
            ("up ", "compose config --services"),
            ("rename ", containers),
            ("rename one ", ""),
            ("network create ", ""),
            ("volume create ", ""),
            ("run busybox ", ""),
            ("run busybox --", ""),
        ] {
            assert_eq!(candidates(line).list_args.join(" "), names, "{line:?}");
        }
    }

    #[test]
    fn completes_commands_flags_values_and_files() {
        let words = |line: &str| candidates(line).words.into_iter().map(|(word, _)| word).collect::<Vec<_>>();
        assert!(words("").contains(&"volume".to_owned()));
        assert!(!words("").contains(&"man".to_owned()));
        assert!(words("volume ").contains(&"prune".to_owned()));
        assert!(words("run --").contains(&"--memory".to_owned()));
        assert!(words("completion ").contains(&"fish".to_owned()));
        assert!(words("ps --all --x=").is_empty());
        assert!(words("nothing --").is_empty() == words("--").is_empty());
        assert!(candidates("run --env-file ").files);
        assert!(candidates("run busybox ").files);
        assert!(!candidates("run --name ").files);
    }
}

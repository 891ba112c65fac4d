//! Dynamic shell completion. `orca __complete WORD…` prints the candidates for the last word, one per line, each
//! followed by a tab and a description. The final line is `:4`, or `:0` if file names are candidates too. This is the
//! Docker CLI's protocol, so Docker's completion scripts also work.

use std::ffi::OsString;
use std::process::{Command as Process, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use clap::{Arg, Command};

use super::{find, has_long, has_short, takes_value, words_of_flag};
use crate::output::format;

/// How long to wait for the list of object names.
const PATIENCE: Duration = Duration::from_secs(2);

/// The completion candidates for a word.
#[derive(Debug, Default, PartialEq, Eq)]
struct Wanted {
    /// Fixed candidates, each with a description.
    words: Vec<(String, String)>,
    /// Arguments for an `orca` command that prints more candidates, one per line. Empty if there is no such command.
    names: Vec<String>,
    /// Whether file names are candidates.
    files: bool,
}

/// Prints the completions for a command line whose last word is being typed.
pub fn main(words: impl Iterator<Item = OsString>) -> ExitCode {
    let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let mut root = crate::commands::plain();
    root.build();
    let Wanted { words: mut found, names, files } = wanted(&root, &words);
    if !names.is_empty() {
        found.extend(listed(&names).into_iter().map(|name| (name, String::new())));
    }
    let (last, before) = words.split_last().map_or(("", &[][..]), |(last, before)| (last.as_str(), before));
    let typed = value_part(last).unwrap_or(last);
    found.retain(|(word, _)| word.starts_with(typed) && !before.contains(word));
    let lines: String = found.iter().map(|(word, meaning)| format!("{word}\t{meaning}\n")).collect();
    // Write errors are ignored, because the output may be a closed pipe.
    let _ = format::write(&format!("{lines}:{}\n", if files { 0 } else { 4 }));
    ExitCode::SUCCESS
}

/// Runs `orca` with `args` and returns its output lines. Returns nothing on failure or timeout.
fn listed(args: &[String]) -> Vec<String> {
    let Ok(program) = std::env::current_exe() else { return Vec::new() };
    let mut process = Process::new(program);
    process.args(args).stdin(Stdio::null()).stderr(Stdio::null());
    let (send, receive) = mpsc::channel();
    std::thread::spawn(move || send.send(process.output()));
    let Ok(Ok(output)) = receive.recv_timeout(PATIENCE) else { return Vec::new() };
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.lines().filter(|line| !line.contains("<none>")).map(str::to_owned).collect()
}

/// Returns the value part of `--flag=value`.
fn value_part(word: &str) -> Option<&str> {
    word.strip_prefix("--")?.split_once('=').map(|(_, value)| value)
}

/// The parse state after all words except the one being completed.
struct Typed<'a> {
    command: &'a Command,
    /// The subcommand names, each with the flags that precede the next subcommand.
    path: Vec<(&'a str, Vec<String>)>,
    /// The number of positional arguments so far.
    place: usize,
    /// Whether flag parsing has ended.
    ended: bool,
}

fn wanted(root: &Command, words: &[String]) -> Wanted {
    let Some((last, before)) = words.split_last() else { return Wanted::default() };
    let mut typed = Typed { command: root, path: vec![("", Vec::new())], place: 0, ended: false };
    let mut rest = before;
    while let Some(word) = rest.first() {
        let mut count = 1;
        if !typed.ended && word.starts_with('-') && word.len() > 1 {
            typed.ended = word == "--";
            count = words_of_flag(typed.command, word).unwrap_or(1);
            if count > rest.len() {
                return flag(typed.command, word).map_or_else(Wanted::default, |arg| typed.value(arg));
            }
            if let Some((_, flags)) = typed.path.last_mut() {
                flags.extend_from_slice(&rest[..count]);
            }
        } else if let Some(next) = typed.command.find_subcommand(word).filter(|_| typed.place == 0) {
            typed.command = next;
            typed.path.push((next.get_name(), Vec::new()));
        } else {
            typed.place += 1;
            typed.ended |= typed.is_command_line();
        }
        rest = &rest[count..];
    }
    if typed.ended || !last.starts_with('-') {
        let verbs = typed.command.get_subcommands().filter(|verb| typed.place == 0 && !verb.is_hide_set());
        let verbs: Vec<_> = verbs.map(|verb| (verb.get_name().to_owned(), meaning(verb.get_about()))).collect();
        if typed.is_command_line() {
            return Wanted { files: true, ..Wanted::default() };
        }
        let argument = typed.argument().map_or_else(Wanted::default, |arg| typed.value(arg));
        return if verbs.is_empty() { argument } else { Wanted { words: verbs, ..Wanted::default() } };
    }
    if value_part(last).is_some() {
        return flag(typed.command, last).map_or_else(Wanted::default, |arg| typed.value(arg));
    }
    let flags = typed.command.get_arguments().filter(|arg| !arg.is_hide_set());
    let flags = flags.filter_map(|arg| Some((format!("--{}", arg.get_long()?), meaning(arg.get_help()))));
    Wanted { words: flags.collect(), ..Wanted::default() }
}

/// Returns the flag that `word` names, if it can take a value. For a group such as `-it`, this is the last flag.
fn flag<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let arg = match word.strip_prefix("--") {
        Some(long) => find(command, |arg| has_long(arg, long.split('=').next().unwrap_or(long))),
        None => word.chars().last().and_then(|letter| find(command, |arg| has_short(arg, letter))),
    };
    arg.filter(|arg| takes_value(arg) || arg.is_require_equals_set())
}

fn meaning(help: Option<&clap::builder::StyledStr>) -> String {
    help.map(ToString::to_string).unwrap_or_default().lines().next().unwrap_or_default().to_owned()
}

impl Typed<'_> {
    /// Returns the next expected positional argument.
    fn argument(&self) -> Option<&Arg> {
        let mut all = self.command.get_positionals();
        let last =
            self.command.get_positionals().last().filter(|arg| arg.get_num_args().is_some_and(|n| n.max_values() > 1));
        all.nth(self.place).or(last)
    }

    /// Returns whether the remaining words are the command to run in a container, which follows the image or container
    /// name.
    fn is_command_line(&self) -> bool {
        self.place > 0 && self.argument().is_some_and(Arg::is_trailing_var_arg_set)
    }

    fn value(&self, arg: &Arg) -> Wanted {
        let values = arg.get_possible_values();
        if !values.is_empty() {
            let value = |value: &clap::builder::PossibleValue| (value.get_name().to_owned(), meaning(value.get_help()));
            return Wanted { words: values.iter().map(value).collect(), ..Wanted::default() };
        }
        let names = arg.get_value_names().and_then(|names| names.first()).map(|name| name.as_str().to_owned());
        let name = names.unwrap_or_else(|| arg.get_id().as_str().to_uppercase());
        let names = self.names(&name, arg.is_positional()).unwrap_or_default();
        let is_file = ["FILE", "DIR", "PATH", "COMMAND", "SOURCE", "TARGET"].iter().any(|word| name.contains(word));
        Wanted { files: names.is_empty() && is_file, names, ..Wanted::default() }
    }

    /// Returns the `orca` arguments that list the possible values of an argument with the value name `name`.
    fn names(&self, name: &str, positional: bool) -> Option<Vec<String>> {
        let path: Vec<&str> = self.path.iter().map(|(name, _)| *name).collect();
        let (noun, verb) = (*path.get(1)?, *path.last()?);
        let in_compose = ["compose", "up", "down"].contains(&noun);
        // The name of a new object cannot be completed.
        let is_new = positional && (verb == "create" || verb == "rename" && self.place > 0) && name != "IMAGE";
        let list: &[&str] = match name.split(['=', ':', '[', '|']).next()?.trim_end_matches('S') {
            _ if is_new => return None,
            "SERVICE" if in_compose => &["config", "--services"],
            "CONTAINER" if ["attach", "exec", "kill", "pause", "stop", "top"].contains(&verb) => {
                &["ps", "--format", "{{.Names}}"]
            }
            "CONTAINER" => &["ps", "--all", "--format", "{{.Names}}"],
            "NAME" if verb == "inspect" && path.len() == 2 => &["ps", "--all", "--format", "{{.Names}}"],
            "IMAGE" | "REFERENCE" => &["images", "--format", "{{.Repository}}:{{.Tag}}"],
            "SOURCE" if verb == "tag" => &["images", "--format", "{{.Repository}}:{{.Tag}}"],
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

    fn wanted(line: &str) -> Wanted {
        let mut root = crate::commands::plain();
        root.build();
        super::wanted(&root, &line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn names_are_those_of_what_is_due() {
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
            assert_eq!(wanted(line).names.join(" "), names, "{line:?}");
        }
    }

    #[test]
    fn commands_flags_values_and_files() {
        let words = |line: &str| wanted(line).words.into_iter().map(|(word, _)| word).collect::<Vec<_>>();
        assert!(words("").contains(&"volume".to_owned()) && !words("").contains(&"man".to_owned()));
        assert!(words("volume ").contains(&"prune".to_owned()));
        assert!(words("run --").contains(&"--memory".to_owned()));
        assert!(words("completion ").contains(&"fish".to_owned()));
        assert!(words("ps --all --x=").is_empty() && words("nothing --").is_empty() == words("--").is_empty());
        assert!(wanted("run --env-file ").files && wanted("run busybox ").files && !wanted("run --name ").files);
    }
}

//! Names a remote daemon before a command changes something on it, and before it asks for confirmation.

use clap::ArgMatches;

use crate::client::DaemonTarget;
use crate::context::DEFAULT;
use crate::output::options::{self, Style};

/// The subcommands that only read, in whichever group they are.
const READING_VERBS: &[&str] = &[
    "config", "convert", "df", "diff", "du", "events", "export", "history", "images", "info", "inspect", "logs", "ls",
    "plan", "port", "ps", "save", "search", "services", "stats", "top", "version", "volumes", "wait", "why",
];

/// The other commands and groups that leave the selected daemon as it is. All that are not listed count as changes.
const UNCHANGING: &[&str] = &[
    "backup rebuild",
    "buildx create",
    "buildx imagetools",
    "buildx install",
    "buildx use",
    "dashboard",
    "login",
    "logout",
    "manifest",
    "network doctor",
    "port-forward",
    "route ca",
    "swarm backup",
    "swarm join-token",
    "swarm unlock-key",
    "swarm verify",
    "system audit",
    "system check",
];

/// The flags with which a command changes something that it would otherwise only read.
const CHANGING_FLAGS: &[&str] = &["build", "down_project", "rotate"];

/// The flags with which a command changes nothing, or must print nothing but its result.
const SILENCING_FLAGS: &[&str] = &["dry_run", "plan", "quiet"];

/// Whether a command names a remote daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteNotice {
    Wanted,
    Unwanted,
}

impl RemoteNotice {
    /// Decides by the parsed command line.
    pub fn of(root: &ArgMatches) -> Self {
        let levels = Vec::from_iter(std::iter::successors(root.subcommand(), |(_, parent)| parent.subcommand()));
        let Some(&(verb, args)) = levels.last() else { return Self::Unwanted };
        let path = Vec::from_iter(levels.iter().map(|(name, _)| *name));
        let has_any = |flags: &[&str]| flags.iter().any(|id| matches!(args.try_get_one::<bool>(id), Ok(Some(true))));

        let is_listed = UNCHANGING.iter().any(|listed| path.starts_with(&Vec::from_iter(listed.split(' '))));
        let changes = !(READING_VERBS.contains(&verb) || is_listed) || has_any(CHANGING_FLAGS);

        // Builds have their own progress modes, and BuildKit's JSON has no form for a message.
        let mut progress = args.try_get_raw("progress").ok().flatten().into_iter().flatten();
        let is_silent = has_any(SILENCING_FLAGS) || progress.any(|it| it == "rawjson" || it == "quiet" || it == "none");

        if changes && !is_silent { Self::Wanted } else { Self::Unwanted }
    }

    /// Prints the notice to standard error if it is wanted and `host` is remote. The output options must be set.
    pub fn print(self, host: &DaemonTarget) {
        if self == Self::Unwanted || !host.is_remote() {
            return;
        }

        let message = match host.context.as_str() {
            DEFAULT => format!("using the daemon at {}", host.address),
            context => format!("using the context {context} ({})", host.address),
        };
        match options::style() {
            Style::Tty | Style::Plain => eprintln!("orca: {message}"),
            Style::Json => eprintln!("{}", serde_json::json!({ "level": "info", "msg": message })),
            Style::Quiet => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::command;

    fn notice(line: &str) -> RemoteNotice {
        RemoteNotice::of(&command().try_get_matches_from(format!("orca {line}").split(' ')).unwrap())
    }

    #[test]
    fn changes_name_the_daemon() {
        for line in [
            "up --quiet-pull",
            "compose down -v",
            "compose wait --down-project web",
            "stack remove shop",
            "config rm settings",
            "system prune",
            "exec db ls",
            "plan --stack shop --build",
            "swarm join-token --rotate worker",
        ] {
            assert_eq!(notice(line), RemoteNotice::Wanted, "{line}");
        }
    }

    #[test]
    fn reads_previews_and_quiet_commands_do_not() {
        for line in [
            "service list",
            "net doctor",
            "manifest rm app",
            "swarm join-token worker",
            "compose --dry-run up",
            "service rebalance --plan",
            "stack deploy -q -c compose.yml shop",
            "build --progress rawjson .",
        ] {
            assert_eq!(notice(line), RemoteNotice::Unwanted, "{line}");
        }
    }

    #[test]
    fn listed_commands_exist() {
        let root = command();
        for path in UNCHANGING {
            assert!(path.split(' ').try_fold(&root, |parent, name| parent.find_subcommand(name)).is_some(), "{path}");
        }
    }
}

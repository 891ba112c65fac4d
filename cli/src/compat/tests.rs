//! Checks the compatibility tables against the CLI in both directions, and checks `docs/reference/docker-commands.md`,
//! which is generated from them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::PathBuf;

use clap::{Arg, ArgAction, Command};

use super::tables::{self, Entry, SupportStatus};
use super::{
    SINGLE_USE_FLAGS, UsageError, find, has_long, has_short, parse_args, takes_value, with_docker_flag_syntax,
};
use crate::commands;

/// Returns the subcommand at a space-separated path from the table.
fn command<'a>(root: &'a Command, words: &str) -> Option<&'a Command> {
    words.split_whitespace().try_fold(root, |command, word| command.find_subcommand(word))
}

/// Returns whether the CLI has the entry's command and long flag.
fn accepts(root: &Command, entry: &Entry) -> bool {
    let Some(command) = command(root, entry.command) else { return false };
    entry.flag.is_empty() || find(command, |arg| has_long(arg, &entry.flag[2..])).is_some()
}

fn tree() -> Command {
    let mut root = commands::command();
    root.build();
    root
}

/// Docker's value types for flags that can be repeated.
const REPEATABLE_TYPES: [&str; 16] = [
    "config",
    "external-ca",
    "filter",
    "gpu-request",
    "ipNetSlice",
    "list",
    "map",
    "mount",
    "network",
    "port",
    "pref",
    "secret",
    "stringArray",
    "stringToString",
    "strings",
    "ulimit",
];

/// Flags whose command splits comma-separated values itself.
const SELF_SPLITTING_FLAGS: [&str; 2] = ["--cache-from", "--driver-opt"];

#[test]
fn accepted_flags_have_docker_syntax() {
    let root = tree();
    let mut wrong = Vec::new();
    for entry in tables::entries().filter(|entry| !entry.flag.is_empty() && accepts(&root, entry)) {
        let flag_name = format!("orca {} {}", entry.command, entry.flag);
        let found =
            command(&root, entry.command).and_then(|command| find(command, |arg| has_long(arg, &entry.flag[2..])));
        let Some(arg) = found else { continue };
        if let Some(short) = entry.short.chars().nth(1)
            && !has_short(arg, short)
        {
            wrong.push(format!("{flag_name}: Docker's short name is {}", entry.short));
        }

        if takes_value(arg) == (entry.value == "bool") {
            wrong.push(format!("{flag_name}: Docker's value type is {}", entry.value));
        }

        let is_list =
            matches!(arg.get_action(), ArgAction::Append) || SINGLE_USE_FLAGS.contains(&arg.get_id().as_str());
        if REPEATABLE_TYPES.contains(&entry.value) && !is_list {
            wrong.push(format!("{flag_name}: repeatable in Docker, but here only the last value would be used"));
        }

        // Some values, such as cache options, contain commas themselves.
        if entry.value == "strings"
            && arg.get_value_delimiter() != Some(',')
            && !SELF_SPLITTING_FLAGS.contains(&entry.flag)
        {
            wrong.push(format!("{flag_name}: Docker accepts a comma-separated list"));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// Returns the rule for an unsupported entry. If the whole command is unsupported, its rule applies instead of the
/// flag's.
fn rule(root: &Command, entry: &Entry) -> tables::Rule {
    let flag = if command(root, entry.command).is_some() { entry.flag } else { "" };
    tables::rule(entry.command, flag).unwrap()
}

fn parse_error(root: &Command, line: &str) -> Option<UsageError> {
    let args: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
    parse_args(root.clone(), &args).err()
}

#[test]
fn unsupported_commands_and_flags_are_rejected_with_reason() {
    let root = tree();
    let mut wrong = Vec::new();
    for entry in tables::entries().filter(|entry| !accepts(&root, entry)) {
        let is_flag = command(&root, entry.command).is_some();
        let names = [entry.flag, entry.short].into_iter().filter(|name| !name.is_empty());
        for name in if is_flag { names.collect() } else { vec![entry.flag] } {
            let line = format!("{} {name}", entry.command);
            let message = parse_error(&root, &line).and_then(|error| error.unsupported).unwrap_or_default();
            let what = if is_flag { name } else { entry.command };
            if !message.contains(what) || !message.contains(rule(&root, &entry).reason) {
                wrong.push(format!("orca {line}: {message}"));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn usage_errors_have_expected_messages_and_exit_codes() {
    let root = tree();
    let error_of = |line: &str| {
        let error = parse_error(&root, line).unwrap();
        (error.unsupported.unwrap_or_default(), error.code)
    };
    let (words, code) = error_of("run -d --name x --io-maxiops=2 busybox");
    assert!(words.starts_with("`orca run --io-maxiops` is not supported: "), "{words}");
    assert!(code == 125, "{words}");

    let (words, code) = error_of("swarm ca --ca-key x");
    assert!(words.starts_with("`orca swarm ca --ca-key` is not supported: "), "{words} {code}");
    assert!(code == 125, "{words} {code}");
    let (words, code) = error_of("plugin frobnicate");
    assert!(words.starts_with("`orca plugin` is not supported: "), "{words}");
    assert!(code == 1, "{words}");
    assert_eq!(error_of("compose ps --no-such-flag"), (String::new(), 1));
    assert_eq!(error_of("run --no-such-flag x"), (String::new(), 125));
    assert_eq!(error_of("run -itY x"), (String::new(), 125));
    assert_eq!(error_of("no-such-command"), (String::new(), 1));
    assert_eq!(error_of("rm").1, 1);
    for line in ["node update --role x n", "swarm join-token x", "service ls extra", "node inspect --pretty -f x n"] {
        assert_eq!(error_of(line).1, 1, "{line}");
    }
    for line in ["node update n --role", "service create --replicas x i", "service ls --no-such-flag"] {
        assert_eq!(error_of(line).1, 125, "{line}");
    }

    assert!(parse_error(&root, "create -l -x image").is_none());
    for valid in ["run -it x --rm -Y", "run -e A=b --name=x -- x", "exec -it x sh -c --y", "ps -aq --no-trunc=false"] {
        assert!(parse_error(&root, valid).is_none(), "{valid}");
    }
}

#[test]
fn noop_flags_accept_only_their_fixed_value() {
    let root = tree();
    let message = |line: &str| {
        let error = parse_error(&root, line)?;
        Some((error.unsupported.unwrap_or_default(), error.code))
    };

    for valid in [
        "compose up --menu=false",
        "up -d --menu=0",
        "pull --disable-content-trust x",
        "build --force-rm=false --rm .",
        "buildx build --provenance=false --sbom false --builder default .",
        "compose build --provenance=false",
        "images --all=false",
        "run --kernel-memory 10m --cpu-count 2 x",
        "swarm init --max-snapshots 3 --snapshot-interval 5000",
        "run --isolation=default --disable-content-trust=true x",
        "network connect --gw-priority -1 a b",
        "network create --scope local --ipam-driver default a",
    ] {
        assert_eq!(message(valid), None, "{valid}");
    }

    for (line, prefix, code) in [
        ("compose pull --no-parallel=x", "`orca compose pull --no-parallel` only accepts true or false: ", 1),
        ("run --isolation hyperv x", "`orca run --isolation` only accepts default: ", 125),
        ("push --disable-content-trust=false x", "`orca push --disable-content-trust` only accepts true: ", 125),
    ] {
        let (words, found) = message(line).unwrap();
        assert!(words.starts_with(prefix), "{line}: {words} {found}");
        assert!(found == code, "{line}: {words} {found}");
    }
}

#[test]
fn ignored_flags_cause_one_warning_per_reason() {
    let root = tree();
    let warnings = |line: &str| {
        let args: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        super::ignored_flag_warnings(&parse_args(root.clone(), &args).unwrap())
    };

    assert_eq!(
        warnings("buildx b --attest type=sbom --attest type=provenance --sbom true ."),
        ["ignoring --attest, --sbom: Orca does not generate attestations"]
    );
    assert!(warnings("build --rm --sbom=false --attest type=provenance,disabled=true --builder default .").is_empty());
}

#[test]
fn bool_flags_accept_go_syntax_and_last_occurrence_wins() {
    let flag =
        |name: &'static str| Arg::new(name).long(name).short(name.chars().next()).action(clap::ArgAction::SetTrue);
    let root = with_docker_flag_syntax(Command::new("x").subcommand(Command::new("y").args([flag("all"), flag("rm")])));
    let all = |args: &[&str]| {
        let matches = root.clone().try_get_matches_from([&["x", "y"], args].concat())?;
        let matches = matches.subcommand().unwrap().1.clone();
        Ok::<_, clap::Error>((matches.get_flag("all"), matches.get_flag("rm")))
    };
    assert_eq!(all(&[]).unwrap(), (false, false));
    assert_eq!(all(&["-ar"]).unwrap(), (true, true));
    assert_eq!(all(&["--all=false", "--rm"]).unwrap(), (false, true));
    assert_eq!(all(&["--all", "--all=0", "-r=T"]).unwrap(), (false, true));
    assert!(all(&["--all=maybe"]).is_err());
}

#[test]
fn docker_md_is_up_to_date() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/docker-commands.md");
    let text = document(&tree());
    if std::env::var_os("ORCA_BLESS").is_some() {
        std::fs::write(&path, &text).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    let differs = text.lines().zip(written.lines()).find(|(now, then)| now != then);
    assert!(
        text == written,
        "docs/reference/docker-commands.md is out of date; run with ORCA_BLESS=1 to regenerate it: {differs:?}"
    );
}

#[test]
fn every_refusal_names_an_alternative_and_is_documented() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs/compatibility.md");
    let page = std::fs::read_to_string(path).unwrap();
    let subjects = Vec::from_iter(page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next()));
    let has_row = |name: &str| {
        let mut spans = subjects.iter().flat_map(|subject| subject.split('`').skip(1).step_by(2));
        spans.any(|span| format!(" {} ", span.replace('=', " ")).contains(&format!(" {name} ")))
    };

    for rule in tables::rules() {
        let is_accepted = matches!(rule.state, SupportStatus::Ignored | SupportStatus::Only("true or false"));
        if is_accepted || rule.state == SupportStatus::Planned {
            continue;
        }

        let is_advice = |clause: &str| ["use ", "pass ", "remove "].iter().any(|verb| clause.starts_with(verb));
        assert!(rule.reason.split("; ").any(is_advice), "line {} of refused.tsv names no alternative", rule.line);

        let names = if rule.flags == "*" { rule.commands } else { rule.flags };
        for name in names.split(',') {
            assert!(has_row(name.trim_end_matches('*')), "docs/compatibility.md has no row for `{name}`");
        }
    }
}

/// Checks that every rule in `refused.tsv` matches at least one command or flag. The final catch-all rule is exempt.
#[test]
fn no_rule_is_stale() {
    let root = tree();
    let missing: Vec<Entry> = tables::entries()
        .filter(|entry| !accepts(&root, entry))
        .chain(tables::noop_flags().map(|(entry, _)| entry))
        .collect();
    let used: BTreeSet<usize> =
        missing.iter().filter_map(|entry| Some(tables::rule(entry.command, entry.flag)?.line)).collect();
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/compat/refused.tsv");
    let last = tables::rules().last().unwrap().line;
    let stale: BTreeSet<usize> =
        tables::rules().map(|rule| rule.line).filter(|line| !used.contains(line) && *line != last).collect();

    if std::env::var_os("ORCA_BLESS").is_some() && !stale.is_empty() {
        let text = std::fs::read_to_string(&path).unwrap();
        let kept = text.lines().enumerate().filter(|(index, _)| !stale.contains(&(index + 1)));
        std::fs::write(&path, kept.map(|(_, line)| format!("{line}\n")).collect::<String>()).unwrap();
        return;
    }

    assert!(
        stale.is_empty(),
        "lines {stale:?} of refused.tsv no longer match anything; run with ORCA_BLESS=1 to remove them"
    );
}

const INTRO: &str = "# Docker's command line\n\nThis page lists every command and flag of Docker 28 and Compose 5 with its status in Orca:\n\n- **done**: works as Docker documents it, or better.\n- **only** a value: accepted with this value, which matches Orca's fixed behaviour.\n- **ignored**: accepted with a warning that gives the reason shown.\n- **planned** or **refused**: rejected with an error that names it and gives the reason shown.\n\nThe list and the reasons are in `cli/src/compat`. A test checks this page against the CLI; regenerate it with\n`ORCA_BLESS=1 cargo test -p orca compat`.\n\nOverlay networks are always encrypted, with or without `network create -d overlay --opt encrypted`.\n";

fn document(root: &Command) -> String {
    let mut text = INTRO.to_owned();
    for (title, compose) in [("Docker", false), ("Compose", true)] {
        let _ = write!(text, "\n## {title}\n\n| command | state | flags |\n|---|---|---|\n");
        let entries = tables::entries().filter(|entry| super::is_within(entry.command, "compose") == compose);
        let mut commands: Vec<(&str, Vec<Entry>)> = Vec::new();
        for entry in entries {
            match commands.last_mut() {
                Some((name, entries)) if *name == entry.command => entries.push(entry),
                _ => commands.push((entry.command, vec![entry])),
            }
        }

        for (name, entries) in commands {
            text.push_str(&rows(root, name, &entries));
        }
    }

    text.push_str(&additions(root));
    text
}

/// Returns one table row for each support status that the command or its flags have.
fn rows(root: &Command, name: &str, entries: &[Entry]) -> String {
    let mut states: BTreeMap<(u8, String), Vec<String>> = BTreeMap::new();
    for entry in entries {
        let names = [entry.short, entry.flag].into_iter().filter(|name| !name.is_empty()).collect::<Vec<_>>().join(" ");
        let flags = states.entry(state(root, entry)).or_default();
        flags.extend((!names.is_empty()).then(|| format!("`{names}`")));
    }
    let words = ["orca", name].into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    let row = |((_, state), flags): (&(u8, String), &Vec<String>)| {
        format!("| `{words}` | {state} | {} |\n", flags.join(", "))
    };
    states.iter().map(row).collect()
}

fn state(root: &Command, entry: &Entry) -> (u8, String) {
    let rule = rule(root, entry);
    match rule.state {
        SupportStatus::Only(value) => (1, format!("only `{value}`: {}", rule.reason)),
        SupportStatus::Ignored => (1, format!("ignored: {}", rule.reason)),
        _ if accepts(root, entry) => (0, "done".into()),
        SupportStatus::Planned => (2, format!("planned: {}", rule.reason)),
        SupportStatus::Unsupported => (3, format!("refused: {}", rule.reason)),
    }
}

/// Returns the table of commands and flags that Orca has and Docker does not.
fn additions(root: &Command) -> String {
    let mut text = "\n## Orca extensions\n\n| command | flags |\n|---|---|\n".to_owned();
    let known: BTreeSet<(&str, &str)> = tables::entries().map(|entry| (entry.command, entry.flag)).collect();
    let mut waiting: Vec<(String, &Command, Option<&Command>)> = vec![(String::new(), root, None)];
    while let Some((name, command, parent)) = waiting.pop() {
        let mut children: Vec<&Command> = command.get_subcommands().filter(|sub| !sub.is_hide_set()).collect();
        children.sort_by_key(|sub| std::cmp::Reverse(sub.get_name()));
        let words = |sub: &Command| format!("{name} {}", sub.get_name()).trim().to_owned();
        waiting.extend(children.iter().map(|sub| (words(sub), *sub, Some(command))));
        let is_known = tables::entries().any(|entry| super::is_within(entry.command, &name));
        let long = |arg: &Arg| Some(format!("--{}", arg.get_long().filter(|long| *long != "help")?));

        // A global flag that is inherited from the parent command is listed only for the parent.
        let is_inherited =
            |arg: &Arg| parent.is_some_and(|parent| parent.get_arguments().any(|it| it.get_id() == arg.get_id()));
        let is_own = |arg: &&Arg| !(arg.is_hide_set() || arg.is_global_set() && is_inherited(arg));
        let flags = command.get_arguments().filter(is_own).filter_map(long);
        let mut flags: Vec<String> = flags
            .filter(|flag| !known.contains(&(name.as_str(), flag.as_str())))
            .map(|flag| format!("`{flag}`"))
            .collect();
        flags.sort();

        // `up` and `down` have Compose's flags.
        let short = matches!(name.as_str(), "up" | "down");
        if short {
            flags = vec![format!("same as `orca compose` and `orca compose {name}`")];
        }
        if (!is_known && children.is_empty()) || !flags.is_empty() {
            let _ = writeln!(text, "| `orca {name}` | {} |", flags.join(", "));
        }
    }
    text
}

#[test]
fn help_shows_bool_flags_without_value() {
    let root = tree();
    let help = |line: &str| {
        let error = parse_error(&root, line).unwrap();
        super::subcommand_at(commands::help_command(), &error.path).render_help().to_string()
    };

    for line in ["run --help", "help run", "container run --help"] {
        let help = help(line);
        assert!(help.contains("  -d, --detach\n"), "{line}: {help}");
        assert!(help.contains("[OPTIONS] IMAGE [COMMAND] [ARG...]"), "{line}: {help}");
    }

    assert!(help("up --help").contains("Usage: orca up [OPTIONS] [SERVICES]..."));
    assert!(help("--help").contains("Usage: orca [OPTIONS] <COMMAND>"));
}

//! Crash tests that kill the daemon, netd or a shim before each step of a command. Removed resources must be cleaned
//! up, and all others must survive.
//!
//! `ORCA_FAULTS=n` tries `n` steps and `ORCA_FAULTS=all` tries every step. `ORCA_SEED=n` selects different steps.

use std::process::{Command, Stdio};

use crate::remains::{self, Remains};
use crate::steps::{self, Steps, Who};
use crate::support::Node;

const VERBS: [&str; 4] = ["create", "start", "stop", "rm"];

fn kill(pid: i32) {
    // The process may already have exited.
    let _ = Command::new("kill").args(["-9", &pid.to_string()]).stderr(Stdio::null()).status();
}

fn shims(node: &Node) -> Vec<i32> {
    let found = remains::processes(&node.data_dir().display().to_string());
    found.into_iter().filter(|(_, line)| line.contains("--bundle")).map(|(pid, _)| pid).collect()
}

/// Returns the node's daemon, netd and shim processes.
fn processes(node: &Node) -> Vec<(Who, i32)> {
    let netd = remains::netd(node).map(|pid| (Who::Netd, pid));
    let shims = shims(node).into_iter().map(|pid| (Who::Shim, pid));
    [(Who::Daemon, node.daemon_pid())].into_iter().chain(netd).chain(shims).collect()
}

fn strike(node: &Node, victim: Who) {
    match victim {
        Who::Daemon => kill(node.daemon_pid()),
        Who::Netd => remains::netd(node).into_iter().for_each(kill),
        Who::Shim => shims(node).into_iter().for_each(kill),
    }
}

/// Selects the crash points: all of them, or `ORCA_FAULTS` of them spread across every command and victim.
fn chosen(made: &[(&'static str, Steps)]) -> Vec<(&'static str, Who, u64)> {
    let wanted = std::env::var("ORCA_FAULTS").unwrap_or_else(|_| "20".into());
    let seed: u64 = std::env::var("ORCA_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    let kinds: Vec<(&str, Who, u64)> = made
        .iter()
        .flat_map(|(verb, steps)| steps.iter().map(move |(who, count)| (*verb, *who, *count)))
        .filter(|(.., count)| *count > 0)
        .collect();
    let of_kind = |(verb, who, count): (&'static str, Who, u64)| {
        let tries = match wanted.as_str() {
            "all" => count,
            number => (number.parse::<u64>().unwrap() / kinds.len() as u64).clamp(1, count),
        };
        let offset = seed.wrapping_mul(0x9e37_79b9) % count;
        (0..tries).map(move |number| (verb, who, 1 + (offset + number * count / tries) % count)).collect::<Vec<_>>()
    };
    kinds.iter().copied().flat_map(of_kind).collect()
}

#[test]
fn a_kill_before_any_step_orphans_nothing_and_loses_no_volume() {
    let mut node = Node::start().with_busybox();
    node.ok(&["run", "--rm", "-p", "8093:80", "-v", "kept:/kept", "busybox", "sh", "-c", "echo precious > /kept/file"]);
    let clean = remains::at_rest(&node);
    let made = VERBS.map(|verb| {
        prepare(&node, verb);
        let followed = steps::follow(node.orca_command(&command(verb)), &processes(&node), None);
        node.orca(&["rm", "-f", "-v", "cu"]);
        check(&node, &clean, &format!("{verb}, without a kill"));
        (verb, followed.steps)
    });
    println!("steps: {made:?}");
    for (verb, steps) in &made {
        assert!(steps.get(&Who::Daemon).is_some_and(|count| *count > 0), "{verb} was not traced: {steps:?}");
        let of_shim = steps.get(&Who::Shim).is_some_and(|count| *count > 0);
        assert!(of_shim || *verb == "create", "{verb} was not traced: {steps:?}");
    }
    for (verb, victim, step) in chosen(&made) {
        let what = format!("{victim:?} killed before its step {step} of {verb}");
        try_once(&mut node, verb, victim, step, &what);
        check(&node, &clean, &what);
    }
}

fn check(node: &Node, clean: &Remains, what: &str) {
    remains::wait_until_again(node, clean, what);
    let kept = node.data_dir().join("volumes/kept/_data/file");
    assert_eq!(std::fs::read_to_string(kept).unwrap(), "precious\n", "{what}");
}

const ARGS: [&str; 11] =
    ["--name", "cu", "-p", "8093:80", "-v", "kept:/kept", "-v", "/anonymous", "busybox", "sleep", "1000"];

/// Creates the state that the command needs.
fn prepare(node: &Node, verb: &str) {
    match verb {
        "create" => {}
        "start" => drop(node.ok(&[&["create"], &ARGS[..]].concat())),
        _ => drop(node.ok(&[&["run", "-d"], &ARGS[..]].concat())),
    }
}

fn command(verb: &'static str) -> Vec<&'static str> {
    match verb {
        "create" => [&["create"], &ARGS[..]].concat(),
        "stop" => vec!["stop", "-t", "0", "cu"],
        "rm" => vec!["rm", "-f", "-v", "cu"],
        _ => vec![verb, "cu"],
    }
}

fn try_once(node: &mut Node, verb: &'static str, victim: Who, step: u64, what: &str) {
    prepare(node, verb);
    let followed = steps::follow(node.orca_command(&command(verb)), &processes(node), Some((victim, step)));
    match followed.struck {
        Some(call) => println!("{what}: system call {call}"),
        // This run had fewer steps, so the crash point was not reached.
        None => strike(node, victim),
    }
    if victim == Who::Daemon {
        node.kill_daemon();
        node.start_daemon();
    }
    if node.ok(&["ps", "-aq"]).is_empty() {
        return;
    }
    // A container that was not removed must be able to start again, whatever happened to it.
    if verb != "rm" {
        node.wait_for(&format!("the container runs again: {what}"), || {
            node.orca(&["start", "cu"]);
            node.orca(&["exec", "cu", "cat", "/kept/file"]).stdout == b"precious\n"
        });
    }
    node.orca(&["rm", "-f", "-v", "cu"]);
}

/// netd serves DNS and holds published ports. Without it, names do not resolve and another process could take a port.
#[test]
fn a_killed_netd_is_back_without_anybody_asking() {
    let node = Node::start().with_busybox();
    node.ok(&["run", "-d", "--name", "web", "-p", "8094:80", "busybox", "httpd", "-f", "-p", "80", "-h", "/etc"]);
    let first = remains::netd(&node).unwrap();
    kill(first);
    node.wait_for("a new netd is running", || remains::netd(&node).is_some_and(|netd| netd != first));
    assert!(node.get("http://127.0.0.1:8094/passwd").is_some());
    node.wait_for("names resolve again", || node.orca(&["exec", "web", "nslookup", "web"]).status.success());
}

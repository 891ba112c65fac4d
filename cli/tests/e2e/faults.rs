//! Crash tests that kill the daemon, netd or a shim before each step of a command. Removed resources must be cleaned
//! up, and all others must survive.
//!
//! `ORCA_FAULTS=n` tries `n` steps and `ORCA_FAULTS=all` tries every step. `ORCA_SEED=n` selects different steps.

use std::process::{Command, Stdio};

use crate::crash_points::{self, Component, StepCounts};
use crate::leak_check::{self, Resources};
use crate::support::Node;

const COMMANDS: [&str; 4] = ["create", "start", "stop", "rm"];

fn kill(pid: i32) {
    // The process may already have exited.
    let _ = Command::new("kill").args(["-9", &pid.to_string()]).stderr(Stdio::null()).status();
}

fn shims(node: &Node) -> Vec<i32> {
    let found = leak_check::processes(&node.data_dir().display().to_string());
    found.into_iter().filter(|(_, line)| line.contains("--bundle")).map(|(pid, _)| pid).collect()
}

/// Returns the node's daemon, netd and shim processes.
fn processes(node: &Node) -> Vec<(Component, i32)> {
    let netd = leak_check::netd_pid(node).map(|pid| (Component::Netd, pid));
    let shims = shims(node).into_iter().map(|pid| (Component::Shim, pid));
    [(Component::Daemon, node.daemon_pid())].into_iter().chain(netd).chain(shims).collect()
}

fn kill_component(node: &Node, victim: Component) {
    match victim {
        Component::Daemon => kill(node.daemon_pid()),
        Component::Netd => leak_check::netd_pid(node).into_iter().for_each(kill),
        Component::Shim => shims(node).into_iter().for_each(kill),
    }
}

/// Selects the crash points to test, as tuples of command, component and step. `ORCA_FAULTS` is `all`, or the number of
/// points to spread across the commands and components.
fn select_crash_points(step_counts: &[(&'static str, StepCounts)]) -> Vec<(&'static str, Component, u64)> {
    let setting = std::env::var("ORCA_FAULTS").unwrap_or_else(|_| "20".into());
    let seed: u64 = std::env::var("ORCA_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    let kinds: Vec<(&str, Component, u64)> = step_counts
        .iter()
        .flat_map(|(subcommand, steps)| steps.iter().map(move |(component, count)| (*subcommand, *component, *count)))
        .filter(|(.., count)| *count > 0)
        .collect();

    let crash_points_for = |(subcommand, component, count): (&'static str, Component, u64)| {
        let tries = match setting.as_str() {
            "all" => count,
            number => (number.parse::<u64>().unwrap() / kinds.len() as u64).clamp(1, count),
        };
        let offset = seed.wrapping_mul(0x9e37_79b9) % count;
        (0..tries)
            .map(move |number| (subcommand, component, 1 + (offset + number * count / tries) % count))
            .collect::<Vec<_>>()
    };
    kinds.iter().copied().flat_map(crash_points_for).collect()
}

#[test]
fn crash_at_any_step_leaks_nothing_and_keeps_volumes() {
    let mut node = Node::start().with_busybox();
    node.ok(&["run", "--rm", "-p", "8093:80", "-v", "kept:/kept", "busybox", "sh", "-c", "echo precious > /kept/file"]);
    let clean = leak_check::stable_snapshot(&node);
    let step_counts = COMMANDS.map(|subcommand| {
        prepare(&node, subcommand);
        let trace = crash_points::trace_command(node.orca_command(&command_args(subcommand)), &processes(&node), None);
        node.orca(&["rm", "-f", "-v", "cu"]);
        assert_clean(&node, &clean, &format!("{subcommand}, without a kill"));
        (subcommand, trace.steps)
    });

    println!("steps: {step_counts:?}");
    for (subcommand, steps) in &step_counts {
        assert!(
            steps.get(&Component::Daemon).is_some_and(|count| *count > 0),
            "{subcommand} was not traced: {steps:?}"
        );
        let shim_traced = steps.get(&Component::Shim).is_some_and(|count| *count > 0);
        assert!(shim_traced || *subcommand == "create", "{subcommand} was not traced: {steps:?}");
    }

    for (subcommand, victim, step) in select_crash_points(&step_counts) {
        let case = format!("{victim:?} killed before its step {step} of {subcommand}");
        run_with_crash(&mut node, subcommand, victim, step, &case);
        assert_clean(&node, &clean, &case);
    }
}

fn assert_clean(node: &Node, clean: &Resources, case: &str) {
    leak_check::wait_until_restored(node, clean, case);
    let kept = node.data_dir().join("volumes/kept/_data/file");
    assert_eq!(std::fs::read_to_string(kept).unwrap(), "precious\n", "{case}");
}

const ARGS: [&str; 11] =
    ["--name", "cu", "-p", "8093:80", "-v", "kept:/kept", "-v", "/anonymous", "busybox", "sleep", "1000"];

/// Creates the state that the command needs.
fn prepare(node: &Node, subcommand: &str) {
    match subcommand {
        "create" => {}
        "start" => drop(node.ok(&[&["create"], &ARGS[..]].concat())),
        _ => drop(node.ok(&[&["run", "-d"], &ARGS[..]].concat())),
    }
}

fn command_args(subcommand: &'static str) -> Vec<&'static str> {
    match subcommand {
        "create" => [&["create"], &ARGS[..]].concat(),
        "stop" => vec!["stop", "-t", "0", "cu"],
        "rm" => vec!["rm", "-f", "-v", "cu"],
        _ => vec![subcommand, "cu"],
    }
}

fn run_with_crash(node: &mut Node, subcommand: &'static str, victim: Component, step: u64, case: &str) {
    prepare(node, subcommand);
    let trace = crash_points::trace_command(
        node.orca_command(&command_args(subcommand)),
        &processes(node),
        Some((victim, step)),
    );

    match trace.killed_at {
        Some(call) => println!("{case}: system call {call}"),
        // This run had fewer steps, so the crash point was not reached.
        None => kill_component(node, victim),
    }

    if victim == Component::Daemon {
        node.kill_daemon();
        node.start_daemon();
    }

    if node.ok(&["ps", "-aq"]).is_empty() {
        return;
    }

    // A container that was not removed must be able to start again, whatever happened to it.
    if subcommand != "rm" {
        node.wait_for(&format!("the container runs again: {case}"), || {
            node.orca(&["start", "cu"]);
            node.orca(&["exec", "cu", "cat", "/kept/file"]).stdout == b"precious\n"
        });
    }
    node.orca(&["rm", "-f", "-v", "cu"]);
}

#[test]
fn start_that_was_interrupted_before_the_shim_is_retried() {
    let mut node = Node::start().with_busybox();
    node.ok(&["network", "create", "named"]);
    node.ok(&["run", "-d", "--network", "named", "busybox", "sleep", "1000"]);

    // With a `net.*` sysctl, the agent waits for netd before it spawns the shim.
    let create = ["create", "--name", "job", "--network", "named", "--sysctl", "net.core.somaxconn=99"];
    let id = node.ok(&[&create[..], &["busybox", "echo", "ran"]].concat());
    let spec = node.data_dir().join("containers").join(id.trim()).join(model::shim::SPEC_FILE);
    let netd = leak_check::netd_pid(&node).unwrap().to_string();
    node.in_host(&["kill", "-STOP", &netd]);

    let mut start = node.orca_command(&["start", "job"]).spawn().unwrap();
    node.wait_for("the bundle is written", || spec.exists());
    node.ok(&["volume", "create", "flushes-the-database"]);
    node.kill_daemon();
    node.in_host(&["kill", "-CONT", &netd]);
    node.start_daemon();
    start.wait().unwrap();
    node.wait_for("the job has exited", || node.ok(&["inspect", "-f", "{{.State.Status}}", "job"]) == "exited\n");
    assert_eq!(node.ok(&["logs", "job"]), "ran\n");
}

#[test]
fn namespace_of_an_interrupted_start_does_not_fail_the_next_start() {
    let mut node = Node::start().with_busybox();
    // With several containers, some start before the daemon removes the unused namespaces.
    let ids = [(); 8].map(|()| node.ok(&["run", "-d", "--restart", "always", "busybox", "sleep", "1000"]));
    for id in &ids {
        node.ok(&["stop", "-t", "0", id.trim()]);
    }

    node.kill_daemon();
    for id in &ids {
        net::netlink::netns::create(&node.run_dir().join(format!("netns/{}.2", id.trim()))).unwrap();
    }

    node.start_daemon();
    node.wait_for("all containers run", || node.ok(&["ps", "-q", "-f", "status=running"]).lines().count() == ids.len());
}

/// netd serves DNS and holds published ports. Without it, names do not resolve and another process could take a port.
#[test]
fn killed_netd_restarts_automatically() {
    let node = Node::start().with_busybox();
    node.ok(&["network", "create", "named"]);
    let run = ["run", "-d", "--name", "web", "--network", "named", "-p", "8094:80"];
    node.ok(&[&run[..], &["busybox", "httpd", "-f", "-p", "80", "-h", "/etc"]].concat());
    node.wait_for_listener("web", 80);
    let first = leak_check::netd_pid(&node).unwrap();
    kill(first);
    node.wait_for("a new netd is running", || leak_check::netd_pid(&node).is_some_and(|netd| netd != first));
    assert!(node.get("http://127.0.0.1:8094/passwd").is_some());
    node.wait_for("names resolve again", || node.orca(&["exec", "web", "nslookup", "web"]).status.success());
}

//! `cluster up HOSTS`: starts a cluster of daemons on simulated hosts and opens a prompt for injecting faults.
//! Everything is removed on exit.

use std::io::{BufRead, Write};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};

use testkit::{Cluster, Host};

const USAGE: &str = "usage: cluster up HOSTS [--managers N] [--disk SIZE] [--orca PROGRAM] [-- DAEMON FLAGS...]\n\nStarts HOSTS daemons, each in separate namespaces, and joins them into one cluster.\n  --managers N    number of managers (default: 3, or 1 with fewer than 3 hosts)\n  --disk SIZE     give each host a data disk of this size, such as 256m, for use with fill\n  --orca PROGRAM  the orca binary (default: the one next to this program, which `cargo run` builds first)";

const HELP: &str = "orca N ARGUMENTS...          run orca against host N\nrun N PROGRAM ARGUMENTS...   run a program on host N\nkill N | term N | start N    kill, gracefully stop or start the daemon\nstop N | cont N              suspend or resume the daemon\ncut N | boot N               power the host off or on\nunplug N | plug N            take the network link down or up\nslow N KBIT | slow N off     set or remove an inbound bandwidth limit\nmute A B                     drop packets from A to B\npart A,B C,D                 partition two groups of hosts\nheal                         undo mute and part\nfill N | free N              fill or free the data disk (needs --disk)\nhosts                        list addresses and sockets\nnetns N                      print the path of the host's network namespace\nquit                         remove everything and exit";

struct Options {
    hosts: usize,
    managers: usize,
    disk: Option<String>,
    orca: PathBuf,
    daemon_flags: Vec<String>,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let options = match parse(&arguments) {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };

    // Catch SIGINT so that Ctrl-C stops a child command but not the prompt. Only `quit` should exit, because it cleans
    // up.
    // SAFETY: the handler does nothing.
    let caught =
        unsafe { libc::signal(libc::SIGINT, ignore_signal as extern "C" fn(libc::c_int) as libc::sighandler_t) };

    if caught == libc::SIG_ERR {
        eprintln!("cannot install the SIGINT handler: {}", std::io::Error::last_os_error());
        return ExitCode::FAILURE;
    }

    let mut cluster = Cluster::empty(&options.orca, options.disk.as_deref());
    cluster.has_demo_image = std::env::var_os("ORCA_NO_DEMO_IMAGE").is_none_or(|value| value != "true");
    let daemon_flags: Vec<&str> = options.daemon_flags.iter().map(String::as_str).collect();
    (0..options.hosts).for_each(|_| cluster.add(&daemon_flags));
    cluster.form(options.managers, options.hosts - options.managers);
    print_hosts(&cluster);
    println!("type help to list the commands, or quit to remove everything");

    for line in prompt_lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        if words == ["quit"] {
            break;
        }
        if let Err(error) = execute(&mut cluster, &words) {
            eprintln!("{error}");
        }
    }
    ExitCode::SUCCESS
}

extern "C" fn ignore_signal(_: libc::c_int) {}

fn parse(arguments: &[String]) -> Result<Options, String> {
    let [command, hosts, options @ ..] = arguments else { return Err("missing number of hosts".into()) };
    if command != "up" {
        return Err(format!("unknown command {command}"));
    }

    let count = |text: &String| match text.parse() {
        Ok(number @ 1..=200) => Ok(number),
        _ => Err(format!("{text} is not a number from 1 to 200")),
    };
    let hosts = count(hosts)?;
    let managers = if hosts < 3 { 1 } else { 3 };
    let mut parts = options.splitn(2, |option| option == "--");
    let options = parts.next().unwrap_or_default();
    let daemon_flags = parts.next().unwrap_or_default().to_vec();
    let mut parsed = Options { hosts, managers, disk: None, orca: PathBuf::new(), daemon_flags };
    for pair in options.chunks(2) {
        let [name, value] = pair else { return Err(format!("{} needs a value", pair[0])) };
        match name.as_str() {
            "--managers" => parsed.managers = count(value)?,
            "--disk" => parsed.disk = Some(value.clone()),
            "--orca" => parsed.orca = value.into(),
            other => return Err(format!("unknown option {other}")),
        }
    }

    if parsed.managers > hosts {
        return Err(format!("cannot have {} managers: there are not enough hosts", parsed.managers));
    }
    if parsed.orca.as_os_str().is_empty() {
        parsed.orca = default_orca_binary()?;
    }

    match parsed.orca.canonicalize() {
        Ok(orca) => Ok(Options { orca, ..parsed }),
        Err(error) => Err(format!("{}: {error}; build it with `cargo build -p orca`", parsed.orca.display())),
    }
}

/// Returns the path of the `orca` binary next to this executable. When run by Cargo, builds that binary first, so that
/// both come from the same source tree.
fn default_orca_binary() -> Result<PathBuf, String> {
    let own = std::env::current_exe().map_err(|error| format!("cannot locate the current executable: {error}"))?;
    if let Some(tree) = std::env::var_os("CARGO_MANIFEST_DIR") {
        let is_release = own.parent().is_some_and(|dir| dir.ends_with("release"));
        let mut build = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        build.current_dir(tree).args(["build", "--locked", "-p", "orca"]).args(is_release.then_some("--release"));
        run_in_terminal(&mut build)
            .map_err(|why| format!("`cargo build -p orca`: {why}; specify a binary with --orca"))?;
    }
    Ok(own.with_file_name("orca"))
}

/// Returns the lines of standard input, printing a prompt before each.
fn prompt_lines() -> impl Iterator<Item = String> {
    let mut lines = std::io::stdin().lock().lines();
    std::iter::from_fn(move || {
        print!("> ");
        std::io::stdout().flush().ok()?;
        lines.next()?.ok()
    })
}

fn print_hosts(cluster: &Cluster) {
    for host in &cluster.hosts {
        let power = if host.has_power() { "" } else { "  powered off" };
        println!("{}  {}  export ORCA_HOST={}{power}", host.name(), host.address(), host.socket());
    }
}

fn execute(cluster: &mut Cluster, words: &[&str]) -> Result<(), String> {
    let number = |text: &str| match text.parse() {
        Ok(number) if (1..=cluster.hosts.len()).contains(&number) => Ok(number),
        _ => Err(format!("invalid host number {text}")),
    };
    let numbers = |text: &str| text.split(',').map(number).collect::<Result<Vec<usize>, String>>();

    match words {
        [] => {}
        ["help"] => println!("{HELP}"),
        ["hosts"] => print_hosts(cluster),
        ["netns", n] => println!("{}", powered_host(cluster, number(n)?)?.network().display()),
        ["heal"] => cluster.heal(),
        ["mute", from, to] => cluster.mute(number(from)?, number(to)?),
        ["part", one, other] => cluster.partition(&numbers(one)?, &numbers(other)?),
        ["slow", n, "off"] => cluster.slow(number(n)?, None),
        ["slow", n, rate] => {
            let rate = rate.parse().map_err(|_| format!("invalid rate {rate}: expected kilobits per second"))?;
            cluster.slow(number(n)?, Some(rate));
        }
        ["orca", n, arguments @ ..] => {
            let host = cluster.host(number(n)?);
            run_in_terminal(Command::new(host.program()).env("ORCA_HOST", host.socket()).args(arguments))?;
        }
        ["run", n, program, arguments @ ..] => {
            let host = powered_host(cluster, number(n)?)?;
            run_in_terminal(host.command(program).args(arguments))?;
        }
        [command, n] => host_command(cluster, command, number(n)?)?,
        [command, ..] => {
            return Err(format!("unknown command {command} with {} arguments; see help", words.len() - 1));
        }
    }
    Ok(())
}

/// Executes a command whose only argument is a host number.
fn host_command(cluster: &mut Cluster, command: &str, number: usize) -> Result<(), String> {
    let power = cluster.host(number).has_power();
    let daemon = cluster.host(number).has_daemon();
    let needs = |condition: bool, what: &str| if condition { Ok(()) } else { Err(format!("host {number} has {what}")) };
    match command {
        "boot" => needs(!power, "already been powered on").map(|()| cluster.boot(number)),
        "cut" => needs(power, "no power").map(|()| cluster.cut_power(number)),
        "start" => {
            needs(power && !daemon, "no power, or its daemon is already running").map(|()| cluster.start_daemon(number))
        }
        "kill" => needs(daemon, "no daemon").map(|()| cluster.kill_daemon(number)),
        "term" => needs(daemon, "no daemon").map(|()| cluster.stop_daemon(number)),
        "stop" => needs(daemon, "no daemon").map(|()| cluster.suspend_daemon(number)),
        "cont" => needs(daemon, "no daemon").map(|()| cluster.resume_daemon(number)),
        "unplug" => needs(power, "no power").map(|()| cluster.unplug(number)),
        "plug" => needs(power, "no power").map(|()| cluster.plug(number)),
        "fill" | "free" if !cluster.has_disks() => Err("the hosts have no data disks; restart with --disk".into()),
        "fill" => needs(power, "no power").map(|()| cluster.host(number).fill_disk()),
        "free" => needs(power, "no power").map(|()| cluster.host(number).free_disk()),
        other => Err(format!("unknown host command {other}; see help")),
    }
}

fn powered_host(cluster: &Cluster, number: usize) -> Result<&Host, String> {
    let host = cluster.host(number);
    if host.has_power() { Ok(host) } else { Err(format!("host {number} has no power")) }
}

/// Runs `command` with its output on this program's terminal.
fn run_in_terminal(command: &mut Command) -> Result<(), String> {
    let status = command.stdin(Stdio::null()).status().map_err(|error| format!("cannot start the command: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("the command failed with {status}")) }
}

//! `sim [--seed N] [--seeds N] [--nodes N] [--scenario NAME]` replays one run, or searches many seeds for a failure and
//! prints its last events.
//!
//! `sim --scale TASKS` measures the time and memory that a leader needs to get that many tasks running, and prints one
//! line of JSON.

use std::process::ExitCode;
use std::time::Instant;

use simulator::{
    Failure, RunConfig, Summary, canary, recovery, scale, schedules, shutdown, simulate, simulate_removal,
};

const USAGE: &str = "usage: sim [--seed N] [--seeds N] [--nodes N] [--scenario NAME] | sim --scale TASKS";
/// The default number of seeds to run.
const SEEDS: u64 = 1000;

type Scenario = fn(RunConfig) -> Result<Summary, Failure>;

/// The mode selected on the command line.
enum Mode {
    Runs { scenario: Scenario, seeds: std::ops::Range<u64>, nodes: Option<u64> },
    Scale(u32),
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let done = match parse(&arguments) {
        Ok(Mode::Runs { scenario, seeds, nodes }) => search(scenario, seeds, nodes),
        Ok(Mode::Scale(tasks)) => measure(tasks),
        Err(error) => {
            eprintln!("{error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };

    match done {
        Ok(line) => {
            println!("{line}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn search(scenario: Scenario, seeds: std::ops::Range<u64>, nodes: Option<u64>) -> Result<String, String> {
    let mut events = 0;
    let mut count = 0u64;
    for seed in seeds {
        let summary = scenario(RunConfig { seed, nodes, mutant: None }).map_err(|failure| failure.to_string())?;
        (events, count) = (events + summary.events, count + 1);
    }
    Ok(format!("{count} runs, {events} events: all converged"))
}

fn measure(tasks: u32) -> Result<String, String> {
    let start = Instant::now();
    let scale::ScaleStats { nodes, services, tasks, entries, bytes } = scale::run(tasks, in_parallel)?;
    let seconds = start.elapsed().as_secs_f64();
    let each = seconds * 1e6 / f64::from(tasks);
    let log = bytes >> 20;
    let peak = peak_memory()? >> 10;
    Ok(format!(
        "{{\"tasks\":{tasks},\"nodes\":{nodes},\"services\":{services},\"seconds\":{seconds:.2},\
         \"microseconds_a_task\":{each:.1},\"peak_memory_mib\":{peak},\"entries\":{entries},\"log_mib\":{log}}}"
    ))
}

fn in_parallel(one: &mut (dyn FnMut() + Send), other: &mut dyn FnMut()) {
    std::thread::scope(|scope| {
        scope.spawn(one);
        other();
    });
}

/// Returns the peak resident memory of this process, in KiB.
fn peak_memory() -> Result<u64, String> {
    let status = std::fs::read_to_string("/proc/self/status").map_err(|error| format!("/proc/self/status: {error}"))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
    peak.ok_or_else(|| "/proc/self/status has no VmHWM".into())
}

fn scenario_named(name: &str) -> Result<Scenario, String> {
    match name {
        "canary" => Ok(canary::simulate),
        "groups" => Ok(recovery::simulate_groups),
        "recovery" => Ok(recovery::simulate),
        "removal" => Ok(simulate_removal),
        "schedules" => Ok(schedules::simulate),
        "previews" => Ok(simulator::tenants::previews::simulate),
        "quarantine" => Ok(simulator::quarantine::simulate),
        "shutdown" => Ok(shutdown::simulate),
        "standby" => Ok(simulator::standby::simulate),
        "tenants" => Ok(simulator::tenants::simulate),
        _ => Err(format!(
            "unknown scenario {name}; use canary, groups, previews, quarantine, recovery, removal, schedules, \
             shutdown, standby or tenants"
        )),
    }
}

fn parse(arguments: &[String]) -> Result<Mode, String> {
    let mut first = None;
    let mut count = None;
    let mut nodes = None;
    let mut tasks = None;
    let mut scenario: Scenario = simulate;
    for pair in arguments.chunks(2) {
        let [name, value] = pair else { return Err(format!("{} needs a value", pair[0])) };
        if name == "--scenario" {
            scenario = scenario_named(value)?;
            continue;
        }

        let number: u64 = value.parse().map_err(|_| format!("{value} is not a number"))?;
        let option = match name.as_str() {
            "--seed" => &mut first,
            "--seeds" => &mut count,
            "--nodes" => &mut nodes,
            "--scale" => &mut tasks,
            other => return Err(format!("unknown option {other}")),
        };
        *option = Some(number);
    }

    if let Some(tasks) = tasks {
        return u32::try_from(tasks).map(Mode::Scale).map_err(|_| format!("too many tasks: {tasks}"));
    }

    let start = first.unwrap_or(0);
    let count = count.unwrap_or(if first.is_some() { 1 } else { SEEDS });
    Ok(Mode::Runs { scenario, seeds: start..start.saturating_add(count), nodes })
}

//! `sim [--seed N] [--seeds N] [--nodes N]` replays one run, or searches many seeds for a failure and prints its last
//! events.
//!
//! `sim --scale TASKS` measures the time and memory that a leader needs to get that many tasks running, and prints one
//! line of JSON.

use std::process::ExitCode;
use std::time::Instant;

use chaos_tests::{Run, scale, simulate};

const USAGE: &str = "usage: sim [--seed N] [--seeds N] [--nodes N] | sim --scale TASKS";
/// The default number of seeds to run.
const SEEDS: u64 = 1000;

/// The mode selected on the command line.
enum Wanted {
    Runs { seeds: std::ops::Range<u64>, nodes: Option<u64> },
    Scale(u32),
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let done = match parse(&arguments) {
        Ok(Wanted::Runs { seeds, nodes }) => search(seeds, nodes),
        Ok(Wanted::Scale(tasks)) => measure(tasks),
        Err(why) => {
            eprintln!("{why}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(line) => {
            println!("{line}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn search(seeds: std::ops::Range<u64>, nodes: Option<u64>) -> Result<String, String> {
    let (mut events, mut count) = (0, 0u64);
    for seed in seeds {
        let summary = simulate(Run { seed, nodes, mutant: None }).map_err(|failure| failure.to_string())?;
        (events, count) = (events + summary.events, count + 1);
    }
    Ok(format!("{count} runs, {events} events: all converged"))
}

fn measure(tasks: u32) -> Result<String, String> {
    let begin = Instant::now();
    let scale::Outcome { nodes, services, tasks, entries, bytes } = scale::run(tasks, at_once)?;
    let seconds = begin.elapsed().as_secs_f64();
    let (each, log, peak) = (seconds * 1e6 / f64::from(tasks), bytes >> 20, peak_memory()? >> 10);
    Ok(format!(
        "{{\"tasks\":{tasks},\"nodes\":{nodes},\"services\":{services},\"seconds\":{seconds:.2},\
         \"microseconds_a_task\":{each:.1},\"peak_memory_mib\":{peak},\"entries\":{entries},\"log_mib\":{log}}}"
    ))
}

fn at_once(one: &mut (dyn FnMut() + Send), other: &mut dyn FnMut()) {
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

fn parse(arguments: &[String]) -> Result<Wanted, String> {
    let (mut first, mut count, mut nodes, mut tasks) = (None, None, None, None);
    for pair in arguments.chunks(2) {
        let [name, value] = pair else { return Err(format!("{} needs a number", pair[0])) };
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
        return u32::try_from(tasks).map(Wanted::Scale).map_err(|_| format!("too many tasks: {tasks}"));
    }
    let begin = first.unwrap_or(0);
    let count = count.unwrap_or(if first.is_some() { 1 } else { SEEDS });
    Ok(Wanted::Runs { seeds: begin..begin.saturating_add(count), nodes })
}

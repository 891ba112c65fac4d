//! The commands `state`, `list` and `ps`.

use std::process::Command;

use serde_json::{Value, json};

use crate::args::Format;
use crate::container::{Container, Status};
use crate::error::{Error, Result};
use crate::json::print;
use crate::log::Log;
use crate::store::Store;

const COLUMNS: [&str; 6] = ["id", "pid", "status", "bundle", "created", "owner"];

/// Prints the OCI state, with runc's additional fields.
pub fn state(container: &Container) -> Result<()> {
    print(format_args!("{:#}", describe(container)?))
}

fn describe(container: &Container) -> Result<Value> {
    let record = &container.record;
    let status = container.status()?;

    let mut state = serde_json::to_value(&record.state).map_err(Error::system("encode the state"))?;
    state["status"] = json!(status.name());
    state["pid"] = json!(if status == Status::Stopped { 0 } else { container.pid() });
    state["rootfs"] = json!(record.rootfs.to_string_lossy());
    state["created"] = json!(record.created);
    state["owner"] = match container.entry.owner()? {
        0 => json!("root"),
        uid => json!(format!("#{uid}")),
    };
    Ok(state)
}

/// Prints all containers.
pub fn list(store: &Store, format: Format, quiet: bool, log: &Log) -> Result<()> {
    let mut states = Vec::new();
    for id in store.ids()? {
        match Container::open(store, &id).and_then(|container| describe(&container)) {
            Ok(state) => states.push(state),
            Err(Error::NotFound(_)) => {}
            Err(error) => log.warn(error),
        }
    }

    match format {
        _ if quiet => states.iter().try_for_each(|state| print(text(&state["id"]))),
        Format::Json => print(Value::Array(states)),
        Format::Table => print_table(&states),
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn print_table(states: &[Value]) -> Result<()> {
    let mut lines = vec![String::new(); states.len() + 1];
    for column in COLUMNS {
        let start = lines.iter().map(String::len).max().unwrap_or(0);
        let cells = std::iter::once(column.to_uppercase()).chain(states.iter().map(|state| text(&state[column])));

        for (line, cell) in lines.iter_mut().zip(cells) {
            *line = format!("{line}{}{cell}   ", " ".repeat(start - line.len()));
        }
    }
    lines.iter().try_for_each(|line| print(line.trim_end()))
}

/// Prints the container's PIDs, or their lines in the output of the host's ps(1).
pub fn ps(container: &Container, format: Format, options: &[String]) -> Result<()> {
    let pids = container.record.cgroup.require("list the processes of")?.processes();
    if format == Format::Json {
        return print(json!(pids));
    }

    let mut options: Vec<&str> = options.iter().map(String::as_str).filter(|option| !option.is_empty()).collect();
    if options.is_empty() {
        options.push("-ef");
    }

    let output = Command::new("ps").args(options).output().map_err(Error::system("run ps"))?;
    if !output.status.success() {
        return Err(Error::Ps(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }

    let table = String::from_utf8_lossy(&output.stdout);
    let header = table.lines().next().unwrap_or_default();
    let column = header.split_whitespace().position(|title| title == "PID");
    let column = column.ok_or(Error::Usage("the options for ps must select the column PID"))?;
    let pid_of = |line: &str| line.split_whitespace().nth(column)?.parse::<i32>().ok();

    print(header)?;
    table.lines().filter(|line| pid_of(line).is_some_and(|pid| pids.contains(&pid))).try_for_each(print)
}

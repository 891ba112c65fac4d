//! Reads the reasons that the managers store for a failed update or release. Pure.
//!
//! They keep Swarm's wording for Docker's clients, and may quote a container. Such a quote can at worst select another
//! task of the same service.

use model::{REDACTED, Task, TaskId};

pub(super) const OUT_OF_MEMORY: &str = "it ran out of memory and was killed (OOM)";
pub(super) const UNHEALTHY: &str = "its health check fails";

/// The most characters to show of one line of a container's output.
const LINE_MAX: usize = 300;

/// Rewords a stored reason or status message without task IDs. The commands that it quotes stay whole.
pub fn plain(text: &str) -> String {
    let reword = |(index, part): (usize, &str)| if index % 2 == 0 { without_ids(part) } else { part.to_owned() };
    Vec::from_iter(text.split('`').enumerate().map(reword)).join("`")
}

fn without_ids(text: &str) -> String {
    let mut plain = text.replace(" paused due to ", " paused: ");
    for id in text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| word.parse::<TaskId>().is_ok()) {
        for mention in [
            format!("failure or early termination of task {id}: "),
            format!(" (retried as task {id})"),
            format!(".{id}"),
        ] {
            plain = plain.replace(&mention, "");
        }
    }
    plain
}

/// Splits the failure of a release into the name of the service and its reason.
pub(super) fn split_release_failure(failure: &str) -> Option<(&str, &str)> {
    let rest = failure.strip_prefix("service ").or_else(|| failure.strip_prefix("job "))?;
    rest.split_once(" failed: ").filter(|(name, _)| !name.contains(' '))
}

/// Returns whether `reason` is about `task`. A task with a `container_name` has no ID in its name.
pub(super) fn mentions(reason: &str, task: &Task) -> bool {
    reason.contains(&task.id.to_string()) || reason.contains(&format!("task {} ", task.name))
}

/// Returns `cause` as one line, and separately the output of a health check that it quotes.
pub(super) fn split_health_check(cause: &str) -> (String, Option<String>) {
    let cause = Vec::from_iter(cause.split_whitespace()).join(" ");
    match cause.split_once(&format!("{UNHEALTHY}: ")) {
        Some((before, output)) => (format!("{before}{UNHEALTHY}"), health_check_line(output)),
        None => (cause, None),
    }
}

/// Returns the last line of a health check's output, unless it is empty or the reader may not see it.
pub(super) fn health_check_line(output: &str) -> Option<String> {
    output.trim().lines().last().filter(|line| !line.ends_with(REDACTED)).map(readable_line)
}

/// Shortens a line of a container's output, and removes its colours and other control characters.
pub(super) fn readable_line(line: &str) -> String {
    // A progress bar overwrites its line after each carriage return.
    let mut rest = line.trim_end().rsplit('\r').next().unwrap_or_default().chars().peekable();
    let mut shown = Vec::new();

    while let Some(character) = rest.next() {
        match character {
            _ if shown.len() >= LINE_MAX => return shown.into_iter().chain("...".chars()).collect(),
            '\x1b' if rest.next_if_eq(&'[').is_some() => {
                rest.find(|it| ('@'..='~').contains(it));
            }
            '\t' => shown.extend([' '; 4]),
            _ if character.is_control() => shown.push('?'),
            _ => shown.push(character),
        }
    }
    shown.into_iter().collect()
}

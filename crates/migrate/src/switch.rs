//! Stops and starts the containers of either daemon, and moves subnets between them. Every step can be repeated.

use std::cmp::Reverse;
use std::time::Duration;

use futures::future::join_all;
use model::compose_label::PROJECT;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::document::{Container, Inventory, MIGRATED, is_migrated, name, text};
use crate::engine::Engine;
use crate::error::{Error, Result, if_found};
use crate::journal::Journal;
use crate::plan::{Handover, Member, State};
use crate::{Reporter, request, survey};

/// How long dependents wait for a container to become healthy. They are started in any case.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a rejected start is repeated. A log collector, for example, needs time before it listens.
const RETRY_TIME: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Turns the restart policies of Docker's containers off, or restores them. With `always`, even a stopped container
/// starts whenever dockerd does.
pub async fn allow_restarts(docker: &Engine, members: &[Member], is_allowed: bool) -> Result<()> {
    for member in members.iter().filter(|it| !matches!(text(&it.restart_policy["Name"]), "" | "no")) {
        let policy = if is_allowed { member.restart_policy.clone() } else { json!({ "Name": "no" }) };
        if_found(docker.post(&format!("/containers/{}/update", member.id), &json!({ "RestartPolicy": policy })).await)?;
    }
    Ok(())
}

/// Stops the containers that were up, dependents first.
pub async fn stop(engine: &Engine, members: &[Member], reporter: &dyn Reporter) -> Result<()> {
    for level in members.chunk_by(|a, b| a.level == b.level).rev() {
        let stops = level.iter().filter(|it| it.is_up()).map(|it| stop_one(engine, &it.name, reporter));
        join_all(stops).await.into_iter().collect::<Result<()>>()?;
    }
    Ok(())
}

/// Completes the stops of an interrupted attempt, which would otherwise end a start. Skips containers that are back.
pub async fn finish_stops(docker: &Engine, journal: &Journal, reporter: &dyn Reporter) -> Result<()> {
    let mut pending = Vec::new();
    for member in &journal.members {
        let container = Container(docker.inspect(&member.name).await?);
        if container.is_up() && !journal.has_restarted(&container) {
            pending.push(member.clone());
        }
    }
    stop(docker, &pending, reporter).await
}

async fn stop_one(engine: &Engine, container: &str, reporter: &dyn Reporter) -> Result<()> {
    let title = format!("Container {container}");
    reporter.working(&title, &format!("Stopping in {}", engine.name));
    if_found(engine.stop(container).await)?;
    reporter.done(&title, &format!("Stopped in {}", engine.name));
    Ok(())
}

/// Starts those containers of one level that were up, and returns the errors.
pub async fn start(engine: &Engine, level: &[Member], reporter: &dyn Reporter) -> Vec<Error> {
    let starts = level.iter().filter(|it| it.is_up()).map(|it| start_one(engine, it, reporter));
    join_all(starts).await.into_iter().filter_map(Result::err).collect()
}

async fn start_one(engine: &Engine, member: &Member, reporter: &dyn Reporter) -> Result<()> {
    let container = &member.name;
    if engine.inspect(container).await?["State"]["Paused"] == true {
        return Ok(());
    }

    let title = format!("Container {container}");
    reporter.working(&title, &format!("Starting in {}", engine.name));
    retry(RETRY_TIME, || engine.act(container, "start")).await?;

    if member.state == State::Paused {
        engine.act(container, "pause").await?;
    } else if member.is_awaited && !becomes_healthy(engine, container).await? {
        reporter.warn(&format!("container {container} is not healthy; its dependents are started anyway"));
    }
    reporter.done(&title, &format!("Started in {}", engine.name));
    Ok(())
}

/// Repeats a request for up to `limit` while the daemon rejects it, unless its object does not exist.
async fn retry<F: Future<Output = Result<()>>>(limit: Duration, mut request: impl FnMut() -> F) -> Result<()> {
    let deadline = Instant::now() + limit;
    loop {
        match request().await {
            Err(Error::Request { status, .. }) if status != 404 && Instant::now() < deadline => {
                sleep(RETRY_INTERVAL).await
            }
            result => return result,
        }
    }
}

async fn becomes_healthy(engine: &Engine, container: &str) -> Result<bool> {
    let deadline = Instant::now() + HEALTH_TIMEOUT;
    loop {
        let details = engine.inspect(container).await?;
        let state = &details["State"];
        if state["Status"] == "exited" {
            let code = &state["ExitCode"];
            return Err(Error::Precondition(format!(
                "container {container} exited with code {code} in {}",
                engine.name
            )));
        }
        if state["Health"]["Status"] != "starting" || Instant::now() > deadline {
            return Ok(state["Health"]["Status"] == "healthy");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails if one of the containers runs in Docker.
pub async fn check_stopped(docker: &Engine, members: &[Member]) -> Result<()> {
    for Member { name, .. } in members {
        if Container(docker.inspect(name).await?).is_up() {
            return Err(Error::Precondition(format!(
                "container {name} was started again in Docker; disable the systemd unit, cron job or tool that did that"
            )));
        }
    }
    Ok(())
}

/// Removes a network from Docker, and replaces Orca's stand-in with one that has the same addresses.
pub async fn hand_over(docker: &Engine, orca: &Engine, handover: &Handover, members: &[Member]) -> Result<()> {
    let mut moved = handover.clone();
    moved.endpoints.retain(|container, _| members.iter().any(|it| it.name == *container));
    let path = format!("/networks/{}", name(&moved.network));

    docker.delete(&path).await?;
    disconnect(orca, &moved).await?;
    orca.delete(&path).await?;
    orca.post("/networks/create", &request::network(&moved.network)).await?;
    connect(orca, &moved).await
}

/// Recreates a network in Docker. Its containers still refer to the old ID, so they are connected again.
pub async fn hand_back(docker: &Engine, handover: &Handover) -> Result<()> {
    let existing = if_found(docker.get(&format!("/networks/{}", name(&handover.network))).await)?;
    match existing {
        Some(network) if network["Id"] == handover.network["Id"] => return Ok(()),
        Some(_) => {}
        None => drop(docker.post("/networks/create", &handover.network).await?),
    }

    let mut pending = handover.clone();
    for title in handover.endpoints.keys() {
        let container = Container(docker.inspect(title).await?);
        if container.is_up() && container.is_on(name(&handover.network)) {
            pending.endpoints.remove(title);
        }
    }
    disconnect(docker, &pending).await?;
    connect(docker, &pending).await
}

async fn disconnect(engine: &Engine, handover: &Handover) -> Result<()> {
    let network = name(&handover.network);
    for container in handover.endpoints.keys() {
        if Container(engine.inspect(container).await?).is_on(network) {
            let body = json!({ "Container": container, "Force": true });
            engine.post(&format!("/networks/{network}/disconnect"), &body).await?;
        }
    }
    Ok(())
}

async fn connect(engine: &Engine, handover: &Handover) -> Result<()> {
    for (container, settings) in &handover.endpoints {
        if !engine.inspect(container).await?.is_null() {
            let body = json!({ "Container": container, "EndpointConfig": settings });
            engine.post(&format!("/networks/{}/connect", name(&handover.network)), &body).await?;
        }
    }
    Ok(())
}

/// Returns whether Orca's container is one that has moved, or has replaced one.
pub fn is_successor(container: &Container, members: &[Member]) -> bool {
    container.label(MIGRATED).is_some()
        || members.iter().any(|it| it.name == container.name())
        || has_project(members, container.project())
}

fn has_project(members: &[Member], project: Option<&str>) -> bool {
    project.is_some() && members.iter().any(|it| it.project.as_deref() == project)
}

/// Removes the moved containers and their networks from Orca. Volumes and images stay.
pub async fn clear(orca: &Engine, journal: &Journal, reporter: &dyn Reporter) -> Result<()> {
    let members = &journal.members;
    let mut inventory = survey::inventory(orca).await?;
    let mut removed: Vec<_> = inventory.containers.iter().filter(|it| is_successor(it, members)).collect();

    removed
        .sort_by_key(|own| Reverse(members.iter().find(|it| it.name == own.name()).map_or(usize::MAX, |it| it.level)));
    for container in removed {
        if container.is_up() {
            stop_one(orca, container.name(), reporter).await?;
        }
        orca.delete(&format!("/containers/{}?force=1", container.id())).await?;
    }

    inventory.networks.sort_by_key(|network| network["ConfigOnly"] == true);
    for network in inventory.networks.iter().filter(|it| is_cleared(it, &inventory, journal)) {
        orca.delete(&format!("/networks/{}", name(network))).await?;
    }
    Ok(())
}

/// Returns whether [`clear`] removes one of Orca's networks.
pub fn is_cleared(network: &Value, orca: &Inventory, journal: &Journal) -> bool {
    let title = name(network);
    let is_dockers = journal.handovers.iter().any(|it| name(&it.network) == title);
    let is_ours = is_migrated(network) || has_project(&journal.members, network["Labels"][PROJECT].as_str());
    let is_used = orca.containers.iter().any(|it| it.is_on(title) && !is_successor(it, &journal.members));
    is_dockers || (is_ours && !is_used)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn rejected_start_is_repeated_for_a_limited_time() {
        for (status, seconds, is_started) in [(500, 3600, true), (500, 0, false), (404, 3600, false)] {
            let mut error =
                Some(Error::Request { engine: "Orca", request: String::new(), status, message: String::new() });
            let start = || std::future::ready(error.take().map_or(Ok(()), Err));
            assert_eq!(retry(Duration::from_secs(seconds), start).await.is_ok(), is_started);
        }
    }
}

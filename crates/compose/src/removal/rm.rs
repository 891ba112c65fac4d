//! Stops and selects the containers that `rm` removes.

use api::node::Container;
use client::projects::containers;
use docker_types::convert::summary;

use crate::containers::progress::Progress;
use crate::containers::selection::Selection;
use crate::error::Result;
use crate::foreign::{Action, ForeignReplicas};
use crate::lifecycle::Lifecycle;
use crate::session::Session;

/// Stops the containers of the selected services, or only reports the steps in a dry run.
pub async fn stop(session: &Session, target: Selection<'_>, dry_run: bool) -> Result<()> {
    let (view, containers) = session.state_with_containers(target.name).await?;
    let lifecycle = Lifecycle::new(session, target.name);
    let graph = target.graph(&view);
    ForeignReplicas::select(&containers, |key| target.selects(key)).apply(lifecycle, Action::Stop, dry_run).await?;

    match dry_run {
        true => lifecycle.dry_run_stop(&view, &graph, target.named).await,
        false => lifecycle.stop(&graph, target.named, &mut Progress::new(session)).await,
    }
}

/// Returns the stopped replicas of the selected services. With `assume_stopped`, includes the running ones.
pub async fn removable(session: &Session, target: Selection<'_>, assume_stopped: bool) -> Result<Vec<Container>> {
    let replicas = target.replicas(session, true).await?;
    // The containers of `pre_start` steps are removed with the last container of their service.
    let is_removable = |container: &Container| {
        let is_stopped = !summary::is_up(container) || assume_stopped;
        let is_replica = containers::project_of_replica(container).is_some() || containers::is_foreign(container);
        is_stopped && is_replica && !containers::is_step(container)
    };

    Ok(replicas.into_iter().filter(is_removable).collect())
}

//! The leader's work for stacks that needs a call to a node. A new leader finds what is unfinished in the state.
//!
//! - `previews`: copies the data of a new preview, and deletes the volumes of one that has ended
//! - `image_updates`: looks up the tags that services follow, and deploys new images

mod image_updates;
mod previews;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::client::Transport;
use api::orders::node_orders_client::NodeOrdersClient;
use model::access::Scope;
use model::preview::PreviewPhase;
use model::{NodeId, Timestamp};
use tokio::task::{AbortHandle, JoinSet};

use crate::backups::Runner;
use crate::raft::Leadership;
use crate::raft::store::now;

/// The minimum interval between two looks at the state.
const COALESCE_INTERVAL: Duration = Duration::from_millis(50);

/// The longest sleep before a check of images, which bounds the delay after a clock jump or a suspend.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The most stacks whose images are checked at one time.
const RUNNING_MAX: usize = 4;

/// A piece of work. The state calls for it until it is done.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    /// Has the preview, and the time at which its copy was requested.
    Copy(String, Timestamp),
    Cleanup(NodeId, String),
    CheckImages(String),
}

fn client(runner: &Runner, node: NodeId, scope: Option<Scope>) -> NodeOrdersClient<Transport> {
    NodeOrdersClient::new(runner.proxy.transport(node, scope))
}

/// Does the work whenever this manager is the leader. Returns when Raft stops.
pub(crate) async fn run(runner: Arc<Runner>) {
    let mut leadership = runner.store.leadership();
    loop {
        let is_leader = match *leadership.borrow_and_update() {
            Leadership::Stopped { .. } => return,
            Leadership::Leader { .. } => true,
            Leadership::Follower { .. } => false,
        };
        tokio::select! {
            () = lead(&runner), if is_leader => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

async fn lead(runner: &Arc<Runner>) {
    let mut changes = runner.store.watch();
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<Job, AbortHandle> = BTreeMap::new();
    loop {
        changes.mark_unchanged();
        running.retain(|_, task| !task.is_finished());
        let state = runner.store.snapshot();
        let mut due = crate::stacks::image_updates::due(&state, now());

        let copying = state.previews.values().filter(|preview| preview.phase == PreviewPhase::Copying);
        let mut wanted = Vec::from_iter(copying.map(|preview| Job::Copy(preview.stack.clone(), preview.since)));
        running
            .iter()
            .filter(|(job, _)| matches!(job, Job::Copy(..)) && !wanted.contains(job))
            .for_each(|(_, task)| task.abort());
        wanted.extend(state.preview_leftovers().map(|(node, stack)| Job::Cleanup(node, stack.to_owned())));
        wanted.extend(due.stacks.keys().cloned().map(Job::CheckImages));
        drop(state);

        for job in wanted {
            let mut similar = running.keys().filter(|other| job.competes_with(other));
            if running.contains_key(&job) || similar.nth(job.limit() - 1).is_some() {
                continue;
            }

            let runner = runner.clone();
            let task = match job.clone() {
                Job::Copy(stack, since) => tasks.spawn(previews::copy(runner, stack, since)),
                Job::Cleanup(node, stack) => tasks.spawn(previews::clean_up(runner, node, stack)),
                Job::CheckImages(stack) => {
                    let services = due.stacks.remove(&stack).unwrap_or_default();
                    tasks.spawn(image_updates::check(runner, stack, services))
                }
            };
            running.insert(job, task);
        }

        let delay = due.wake_at.map(|at| at.since(now()).min(RECHECK_INTERVAL));
        tokio::time::sleep(COALESCE_INTERVAL).await;
        tokio::select! {
            Ok(()) = changes.changed() => {}
            Some(_) = tasks.join_next() => {}
            () = tokio::time::sleep(delay.unwrap_or_default()), if delay.is_some() => {}
            else => std::future::pending().await,
        }
    }
}

impl Job {
    /// Returns whether both jobs count against one [limit](Self::limit). Copies of one parent would wait for each
    /// other's locks with containers paused, and a node that does not respond must not hold up the others.
    fn competes_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Copy(one, _), Self::Copy(other, _)) => model::preview::root(one) == model::preview::root(other),
            (Self::Cleanup(one, _), Self::Cleanup(other, _)) => one == other,
            (Self::CheckImages(_), Self::CheckImages(_)) => true,
            _ => false,
        }
    }

    fn limit(&self) -> usize {
        if matches!(self, Self::CheckImages(_)) { RUNNING_MAX } else { 1 }
    }
}

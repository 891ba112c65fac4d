//! Stops everything on the node, for `orca system stop`.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use crate::containers::PROPAGATION_DELAY;
use crate::node::Node;

/// How long replicas get to start on other nodes.
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the managers may take to reply. It covers the reconnect after a transfer of leadership.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Moves replicas away if the node `has_session` with a manager, and then stops the containers, the proxy and netd.
/// Returns a message for each that did not stop properly. The daemon must exit afterwards.
pub async fn stop_node(node: &Node, has_session: bool) -> Vec<String> {
    node.containers.suspend_starts();
    node.conditions.send_modify(|conditions| conditions.stopping = true);
    let noticed_at = Instant::now() + node.proxy.announce_stop();
    if has_session && node.barrier.is_in_cluster() {
        evacuate(node).await;
    }
    sleep_until(noticed_at).await;

    let mut failures = node.containers.interrupt_all().await;
    node.proxy.stop().await;
    // The rules must go with netd, or they would capture ports that it no longer reserves.
    failures.extend(node.networks.teardown().await.err().map(|error| format!("networks: {error}")));
    failures
}

/// Waits until the node has left the load balancers, and the replicas that can move have done so.
async fn evacuate(node: &Node) {
    let deadline = Instant::now() + EVACUATION_TIMEOUT;
    let mut has_replied = false;
    loop {
        match node.barrier.pass(REPLY_TIMEOUT).await {
            Some(reply) if !reply.is_evacuating => break,
            Some(_) if Instant::now() < deadline => {
                has_replied = true;
                sleep(POLL_INTERVAL).await;
            }
            // The managers may be electing a leader.
            None if has_replied && Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            _ => {
                tracing::warn!("the managers have not confirmed that all replicas have moved; stopping them anyway");
                return;
            }
        }
    }

    if !node.networks.assignments().peers.is_empty() {
        sleep(PROPAGATION_DELAY).await;
    }
}

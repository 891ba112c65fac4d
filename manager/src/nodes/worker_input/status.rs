//! Validates the task statuses that a node reports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::{Attachment, AttachmentSpec, ErrorText, Network, NetworkMode, Task, TaskId, TaskStatus};

use super::Sender;
use super::description::is_unicast;
use super::text::{sanitize_line, sanitize_multiline};
use crate::nodes::assignment::is_address_owned_by;
use crate::state::{BRIDGE, State};

// Maximum lengths in bytes.
const MESSAGE_MAX: usize = 1 << 10;
const ERROR_MAX: usize = 8 << 10;
const PATH_MAX: usize = 255;
/// Maximum number of paths of anonymous volumes.
const PATHS_MAX: usize = 16;
/// Highest status revision accepted from an agent. The range above it is reserved for managers, which need a higher
/// revision to orphan a task. Agents start counting from their clock in nanoseconds, which fits in an `i64`.
const REVISION_MAX: u64 = u64::MAX - u32::MAX as u64;

/// Returns the status to store for a task, or `None` if the report must be ignored.
///
/// A report is ignored if it is stale, is about another node's task, or names another node's container. Text is
/// truncated and stripped of control characters. IP addresses that a worker's task is not entitled to are removed,
/// because other nodes would add them to DNS and to their load balancers.
pub fn validate_status(state: &State, sender: Sender, task: TaskId, status: TaskStatus) -> Option<TaskStatus> {
    let task = state.tasks.get(&task).filter(|task| task.node == Some(sender.node))?;
    if status.revision > REVISION_MAX || !task.status.accepts(&status) {
        return None;
    }

    // Destructure without `..`, so that adding a field fails to compile until it is validated here.
    let TaskStatus {
        state: reached,
        revision,
        at,
        message,
        error,
        mut container,
        mut members,
        mut volumes,
        has_anonymous_volume,
        anonymous_paths,
        storage,
    } = status;
    volumes.retain(|name, _| task.volumes.contains_key(name));
    members.retain(|name, _| task.spec.group.member(name).is_some());
    members.values_mut().for_each(|member| member.attachments = Vec::new());

    let is_foreign = |id| state.tasks_with_container(id).any(|other| other.node != task.node);
    if sender.is_worker() && container.iter().chain(members.values()).any(|it| is_foreign(it.id)) {
        return None;
    }
    if let Some(container) = container.as_mut().filter(|_| sender.is_worker()) {
        container.attachments = own_attachments(state, task, &container.attachments);
    }

    let message = sanitize_multiline(&message, MESSAGE_MAX);
    let error = error.map(ErrorText::into_parts).map(|(full, public)| {
        ErrorText::from_parts(sanitize_multiline(&full, ERROR_MAX), sanitize_multiline(&public, MESSAGE_MAX))
    });
    Some(TaskStatus {
        state: reached,
        revision,
        at,
        message,
        error,
        container,
        members,
        volumes,
        has_anonymous_volume,
        anonymous_paths: anonymous_paths.iter().take(PATHS_MAX).map(|path| sanitize_line(path, PATH_MAX)).collect(),
        storage: if task.storage_check_since.is_some() { storage } else { Default::default() },
    })
}

fn own_attachments(state: &State, task: &Task, reported: &[Attachment]) -> Vec<Attachment> {
    let mut local_left = local_networks(state, task);
    let mut seen = BTreeSet::new();
    let mut kept = Vec::new();
    for attachment in reported.iter().filter(|attachment| seen.insert(attachment.network)) {
        match state.networks.get(&attachment.network) {
            Some(network) => {
                let mut specs = task.spec.network.attachments().iter();
                let spec = specs.find(|spec| !spec.local && spec.network == network.spec.name);
                let is_valid = |spec: &AttachmentSpec, at: IpAddr| match network.spec.config_from {
                    Some(_) => may_be_local(state, at),
                    None => owns(state, task, (network, spec), at),
                };
                kept.extend(spec.map(|spec| retain(attachment, |at| is_valid(spec, at))));
            }
            None if local_left > 0 => {
                local_left -= 1;
                kept.push(retain(attachment, |at| may_be_local(state, at)));
            }
            None => {}
        }
    }
    kept
}

/// Counts the task's node-local networks. Managers do not know the IDs or subnets of these networks.
fn local_networks(state: &State, task: &Task) -> usize {
    let is_local =
        |on: &&AttachmentSpec| on.local || on.network == BRIDGE || state.network_named(&on.network).is_none();
    match &task.spec.network {
        NetworkMode::Networks(specs) if specs.is_empty() => 1,
        mode => mode.attachments().iter().filter(is_local).count(),
    }
}

/// Keeps the first address of each family, if it is valid.
fn retain(attachment: &Attachment, is_valid: impl Fn(IpAddr) -> bool) -> Attachment {
    let mut families = BTreeSet::new();
    let addresses = attachment.addresses.iter().copied();
    let addresses = addresses.filter(|address| families.insert(address.is_ipv4()) && is_valid(*address)).collect();
    Attachment { network: attachment.network, addresses }
}

/// Returns whether the task may use `address`. The address must either be a static IP in the task's spec, or lie in the
/// node's address blocks without being the static IP of a task on another node.
fn owns(state: &State, task: &Task, (network, spec): (&Network, &AttachmentSpec), address: IpAddr) -> bool {
    let fixes = |spec: &AttachmentSpec| [spec.ipv4_address, spec.ipv6_address].contains(&Some(address));
    let holds = |other: &Task| other.node != task.node && other.spec.network.attachments().iter().any(fixes);
    fixes(spec)
        || task.node.is_some_and(|node| is_address_owned_by(network, address, node))
            && !state.static_ip_tasks().any(holds)
}

/// Returns whether `address` is acceptable on a node-local network: a unicast, non-loopback address that belongs to no
/// cluster network or node.
fn may_be_local(state: &State, address: IpAddr) -> bool {
    let mut subnets = state.networks.values().flat_map(|network| &network.subnets);
    let text = address.to_string();
    is_unicast(address)
        && !address.is_loopback()
        && !subnets.any(|subnet| subnet.contains(address))
        && state.nodes.with_address(&text).next().is_none()
}

//! Splits a diff of assignments into messages of bounded size, and joins them again.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use prost::Message;

use crate::convert::RevisionSpecs;
use crate::types;

/// The size in bytes at which a part is complete. Its last entry may exceed it.
const PART_BYTES: usize = 256 << 10;

/// Encodes a diff part by part, so that a slow agent holds little of the manager's memory.
pub struct DiffSplitter {
    rest: model::AssignmentsDiff,
    specs: RevisionSpecs,
    part: types::AssignmentsDiff,
}

impl DiffSplitter {
    /// Starts splitting `diff`.
    pub fn new(diff: model::AssignmentsDiff) -> Self {
        Self { rest: diff, specs: RevisionSpecs::default(), part: types::AssignmentsDiff::default() }
    }

    /// Returns the next part, or `None` once the rest fits into the message that [`finish`](Self::finish) returns.
    pub fn next_part(&mut self) -> Option<types::AssignmentsDiff> {
        let mut bytes = 0;
        while bytes < PART_BYTES {
            bytes += self.move_entry()?;
        }
        Some(take(&mut self.part))
    }

    /// Returns the rest of the diff.
    pub fn finish(self) -> types::AssignmentsDiff {
        DiffJoiner(self.part).finish(self.rest.into())
    }

    /// Moves one entry into the current part, and returns its size in bytes.
    fn move_entry(&mut self) -> Option<usize> {
        let rest = &mut self.rest.upserts;
        let part = &mut self.part;

        Some(if let Some((_, task)) = rest.tasks.pop_first() {
            push(&mut part.tasks, self.specs.encode(Arc::unwrap_or_clone(task)))
        } else if let Some((_, network)) = rest.networks.pop_first() {
            push(&mut part.networks, network.into())
        } else if let Some((id, data)) = rest.secrets.pop_first() {
            insert(&mut part.secrets, id.to_string(), data.reveal().to_vec())
        } else if let Some((id, data)) = rest.configs.pop_first() {
            insert(&mut part.configs, id.to_string(), Arc::unwrap_or_clone(data))
        } else if let Some((id, data)) = rest.pull_credentials.pop_first() {
            insert(&mut part.pull_credentials, id.to_string(), data.reveal().to_vec())
        } else if let Some((host, credentials)) = rest.hosts.pop_first() {
            insert(&mut part.hosts, host, credentials.into())
        } else if let Some((name, binding)) = rest.volumes.pop_first() {
            insert(&mut part.volumes, name, binding.into())
        } else {
            let (image, service) = Arc::make_mut(&mut rest.images).pop_first()?;
            insert(&mut part.images, image, service)
        })
    }
}

fn push<W: Message>(list: &mut Vec<W>, item: W) -> usize {
    let bytes = item.encoded_len();
    list.push(item);
    bytes
}

fn insert<W: Message>(map: &mut BTreeMap<String, W>, key: String, value: W) -> usize {
    let bytes = key.len() + value.encoded_len();
    map.insert(key, value);
    bytes
}

/// The parts that one session has received of its next diff.
#[derive(Default)]
pub struct DiffJoiner(types::AssignmentsDiff);

impl DiffJoiner {
    /// Adds the next part.
    pub fn stage(&mut self, mut part: types::AssignmentsDiff) {
        move_entries(&mut part, &mut self.0);
    }

    /// Returns the whole diff that ends with `last`, and starts the next one.
    pub fn finish(&mut self, mut last: types::AssignmentsDiff) -> types::AssignmentsDiff {
        // The tasks must keep their order, because only the first of a revision carries the spec.
        move_entries(&mut last, &mut self.0);
        move_entries(&mut self.0, &mut last);
        last
    }
}

/// Moves the kinds of entries that a part can have.
fn move_entries(from: &mut types::AssignmentsDiff, to: &mut types::AssignmentsDiff) {
    to.tasks.extend(take(&mut from.tasks));
    to.networks.extend(take(&mut from.networks));
    to.secrets.extend(take(&mut from.secrets));
    to.configs.extend(take(&mut from.configs));
    to.pull_credentials.extend(take(&mut from.pull_credentials));
    to.hosts.extend(take(&mut from.hosts));
    to.volumes.extend(take(&mut from.volumes));
    to.images.extend(take(&mut from.images));
}

//! Link aliases that differ between the replicas of a service.
//!
//! In Docker Compose, replica N of a service knows a linked service as `SERVICE-N`. Source: its `getLinks`.

use crate::NetworkMode;

/// The suffix of an alias that stands for the replica number of the container that has the link.
pub const REPLICA: &str = "{{.Task.Slot}}";

/// Replaces [`REPLICA`] with `number`. Removes such aliases for a one-off container, which has no number.
pub fn expand(mut mode: NetworkMode, number: Option<u32>) -> NetworkMode {
    let NetworkMode::Networks(attachments) = &mut mode else { return mode };
    for links in attachments.iter_mut().map(|attachment| &mut attachment.links) {
        let numbered: Vec<_> = links.extract_if(.., |alias, _| alias.ends_with(REPLICA)).collect();
        let Some(number) = number else { continue };
        for (alias, target) in numbered {
            links.entry(alias.replace(REPLICA, &number.to_string())).or_insert(target);
        }
    }
    mode
}

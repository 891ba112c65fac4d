//! Deletes the record of a preview. It never outlives the preview's services.

use model::preview::{is_own_host, main_host};

use crate::state::{Draft, Event};

/// Deletes the record of `stack` if it is a preview, and the certificates of its hosts. Those of other stacks outlive
/// their routes, but the host of a preview rarely returns.
pub(crate) fn forget_preview(draft: &mut Draft, stack: &str) {
    let Some(preview) = draft.state.previews.remove(stack) else { return };
    let main = main_host(stack, &preview.settings.domain);

    // The leader must first delete the DNS records of an unfinished order.
    let state = &draft.state;
    let records =
        state.certificates.hosts.iter().filter(|(host, it)| is_own_host(host, &main) && it.dns_records.is_empty());
    let is_unused = |host: &String| state.routes_of_host(host).all(|(it, _)| it.spec.owning_stack() == Some(stack));
    for host in Vec::from_iter(records.map(|(host, _)| host.clone()).filter(is_unused)) {
        draft.state.certificates.hosts.remove(&host);
        draft.events.insert(Event::Certificates);
    }
}

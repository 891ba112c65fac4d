//! Decides whether the change of one service can concern those that are not related to it. Pure.

use std::collections::BTreeSet;

use model::{ConfigId, SecretId, Service};

/// Returns whether a service that was `old` and is `new` takes the same ports and static addresses from the others.
pub fn has_same_claims(old: Option<&Service>, new: Option<&Service>) -> bool {
    let claims = |service: Option<&Service>| {
        let ports = service.filter(|it| it.wants_containers()).into_iter().flat_map(|it| &it.spec.ports);
        let ports = Vec::from_iter(ports.filter_map(|port| Some((port.protocol, port.published?))));

        let attachments = service.into_iter().flat_map(Service::attachments);
        let addresses = Vec::from_iter(attachments.flat_map(|on| on.ipv4_address.into_iter().chain(on.ipv6_address)));
        (ports, addresses, service.is_some_and(|it| !it.removing && it.all_routes().next().is_some()))
    };

    // The allocator gives out only free ports, so a further one takes nothing away.
    let [held, kept] = [old, new].map(|service| service.map_or(&[][..], |it| &it.endpoint.ports));
    claims(old) == claims(new) && (held.is_empty() || held == kept)
}

/// A network, secret or config that a service refers to.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Reference<'a> {
    Network(&'a str),
    /// Without an ID, this is the secret that currently has the name.
    Secret(&'a str, Option<SecretId>),
    Config(&'a str, Option<ConfigId>),
}

/// Returns whether a service that was `old` and is `new` no longer keeps some network, secret or config in use.
pub fn drops_references(old: &Service, new: Option<&Service>) -> bool {
    !references(old).is_subset(&new.map(references).unwrap_or_default())
}

fn references(service: &Service) -> BTreeSet<Reference<'_>> {
    let mut all = BTreeSet::new();
    for spec in service.specs() {
        all.extend(spec.network.attachments().iter().map(|on| Reference::Network(&on.network)));
        all.extend(spec.secret_files().map(|file| Reference::Secret(&file.secret, file.id)));
        all.extend(spec.config_files().map(|file| Reference::Config(&file.config, file.id)));
        all.extend(spec.route_secrets().map(|name| Reference::Secret(name, None)));
        all.extend(spec.backend_cas.iter().map(|ca| Reference::Secret(&ca.name, Some(ca.id))));
    }
    all
}

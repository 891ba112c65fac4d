//! Definitions that managers and nodes share to keep the services of a deployer inside their stack.

use std::collections::BTreeMap;

use crate::IpSubnet;

/// The label that managers set on a service that a deployer has written, and copy to the containers of its new tasks.
/// The value is the stack's name. A node lets such a container mount only plain volumes of that stack.
pub const CONFINED_LABEL: &str = "io.orca.confined";

/// The label in which managers list the digests of a confined service's backup commands that an admin wrote.
pub const ADMIN_COMMANDS_LABEL: &str = "io.orca.admin-commands";

/// The default and the highest limit on the processes and threads of a confined container.
pub const PIDS_MAX: i64 = 4096;

/// The label of a network, secret or config that lists, separated by commas, the other stacks whose deployers may use
/// the object.
pub const SHARED_WITH_LABEL: &str = "io.orca.shared-with";

/// Returns whether a repository, in its familiar form and without a tag, is `STACK_*` or `registry.orca/STACK/*`.
pub fn is_own_image(stack: &str, familiar_repository: &str) -> bool {
    let rest = match familiar_repository.split_once('/') {
        Some(("registry.orca", path)) => path.strip_prefix(stack).and_then(|rest| rest.strip_prefix('/')),
        Some(_) => None,
        None => familiar_repository.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_')),
    };
    rest.is_some_and(|rest| !rest.is_empty())
}

/// Returns the stacks with which an object that has these labels is shared.
pub fn shared_with(labels: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    let stacks = labels.get(SHARED_WITH_LABEL).into_iter().flat_map(|list| list.split(','));
    stacks.map(str::trim).filter(|stack| !stack.is_empty())
}

/// Returns whether the [`SHARED_WITH_LABEL`] among an object's `labels` lists `stack`.
pub fn is_shared_with(labels: &BTreeMap<String, String>, stack: &str) -> bool {
    shared_with(labels).any(|it| it == stack)
}

/// Returns the prefixes at which cloud providers serve instance metadata, including credentials.
///
/// These are all IPv4 link-local addresses (RFC 3927), and the additional addresses of Alibaba, Azure, Oracle, AWS,
/// Google and Scaleway.
pub fn metadata_prefixes(is_ipv4: bool) -> impl Iterator<Item = IpSubnet> {
    let prefixes = match is_ipv4 {
        true => ["169.254.0.0/16", "100.100.100.200/32", "168.63.129.16/32", "192.0.0.192/32"],
        false => ["fd00:ec2::/32", "fd20:ce::254/128", "fd00:c1::a9fe:a9fe/128", "fd00:42::42/128"],
    };
    prefixes.into_iter().filter_map(|prefix| prefix.parse().ok())
}

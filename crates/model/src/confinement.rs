//! Definitions that managers and nodes share to keep the services of a deployer inside their stack (ADR 65).

use crate::IpSubnet;

/// The label that managers set on a service that a deployer has written, and copy to the containers of its new tasks.
/// The value is the stack's name. A node lets such a container mount only plain volumes of that stack.
pub const CONFINED_LABEL: &str = "io.orca.confined";

/// The label of a network, secret or config that lists, separated by commas, the other stacks whose deployers may use
/// the object.
pub const SHARED_WITH_LABEL: &str = "io.orca.shared-with";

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

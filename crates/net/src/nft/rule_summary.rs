//! What Orca understands of another program's rule, whether nftables or iptables-legacy holds it. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::IpSubnet;

/// A condition on the name of an interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InterfaceMatch {
    /// The name in the notation of iptables, in which a final `+` matches any rest.
    pub pattern: String,
    pub is_negated: bool,
}

impl InterfaceMatch {
    /// Returns whether the pattern includes the interface `name`, regardless of negation.
    pub fn names(&self, name: &str) -> bool {
        self.pattern.strip_suffix('+').map_or(self.pattern == name, |prefix| name.starts_with(prefix))
    }

    /// Returns whether the pattern is for `docker0`, `docker_gwbridge`, or `br-` with a network's ID.
    pub fn is_docker_bridge(&self) -> bool {
        let name = self.pattern.trim_end_matches('+');
        let is_id = |id: &str| id.bytes().all(|it| it.is_ascii_hexdigit());
        name.starts_with("docker") || name.strip_prefix("br-").is_some_and(is_id)
    }
}

/// The source addresses that a rule lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sources {
    /// The prefix that starts at this address.
    Prefix(IpAddr),
    Set,
}

impl Sources {
    /// Parses the leading bytes of an address that has `length` bytes.
    pub fn from_prefix(leading: &[u8], length: usize) -> Option<Self> {
        let mut bytes = leading.to_vec();
        bytes.resize(length, 0);
        let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
        v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok().map(Self::Prefix)
    }
}

/// What a rule does with a packet that it matches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Continues with the next rule, for example after logging.
    #[default]
    Continue,
    Accept,
    Return,
    /// Drops or rejects the packet.
    Deny,
    /// Jumps or goes to this chain.
    Jump(String),
}

/// The verdict of a rule, and some of its conditions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RuleSummary {
    pub input: Option<InterfaceMatch>,
    pub output: Option<InterfaceMatch>,
    /// The destination port, if the rule names a single one.
    pub port: Option<u16>,
    /// The source addresses, if the rule matches only those that it lists.
    pub sources: Option<Sources>,
    /// Whether the rule matches connections whose destination was translated.
    pub tests_dnat: bool,
    pub verdict: Verdict,
}

/// Returns whether `rules` deny more than listed source addresses, which is all that fail2ban does.
pub(super) fn do_more_than_ban(rules: &[RuleSummary]) -> bool {
    rules.iter().any(|rule| rule.verdict == Verdict::Deny && rule.sources.is_none())
}

/// Returns the rules of the chain `start`, and of every chain that a packet can reach from there.
pub(super) fn reachable<E>(
    start: &str,
    mut rules_of: impl FnMut(&str) -> Result<Vec<RuleSummary>, E>,
) -> Result<Vec<RuleSummary>, E> {
    let mut seen = BTreeSet::from([start.to_owned()]);
    let mut waiting = vec![start.to_owned()];
    let mut all = Vec::new();
    while let Some(chain) = waiting.pop() {
        for rule in rules_of(&chain)? {
            if let Verdict::Jump(next) = &rule.verdict
                && seen.insert(next.clone())
            {
                waiting.push(next.clone());
            }
            all.push(rule);
        }
    }
    Ok(all)
}

/// The rules of the host's input chains. A policy counts as a rule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InputRules(pub(super) Vec<RuleSummary>);

impl InputRules {
    /// Returns whether a rule is about this port.
    pub fn name_port(&self, port: u16) -> bool {
        self.0.iter().any(|rule| rule.port == Some(port))
    }

    /// Returns Docker's bridges, and those of `subnets`, from which a rule accepts packets.
    pub fn accepted_docker_networks(&self, subnets: &[IpSubnet]) -> BTreeSet<String> {
        let mut accepted = BTreeSet::new();
        for rule in self.0.iter().filter(|rule| rule.verdict == Verdict::Accept) {
            let bridge = rule.input.as_ref().filter(|input| !input.is_negated && input.is_docker_bridge());
            accepted.extend(bridge.map(|bridge| bridge.pattern.clone()));
            if let Some(Sources::Prefix(first)) = rule.sources {
                accepted.extend(subnets.iter().filter(|subnet| subnet.contains(first)).map(ToString::to_string));
            }
        }
        accepted
    }

    /// Returns whether a rule treats packets differently because they arrive on this interface.
    pub fn name_interface(&self, name: &str) -> bool {
        let deciding = self.0.iter().filter(|rule| rule.verdict != Verdict::Continue);
        deciding.filter_map(|rule| rule.input.as_ref()).any(|input| input.names(name))
    }
}

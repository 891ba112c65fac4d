//! What Orca understands of another program's rule, whether nftables or iptables-legacy holds it. Pure.

use std::collections::BTreeSet;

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
    pub verdict: Verdict,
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

/// The rules of the host's input chains.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InputRules(pub(super) Vec<RuleSummary>);

impl InputRules {
    /// Returns whether a rule is about this port.
    pub fn name_port(&self, port: u16) -> bool {
        self.0.iter().any(|rule| rule.port == Some(port))
    }

    /// Returns whether a rule treats packets differently because they arrive on this interface.
    pub fn name_interface(&self, name: &str) -> bool {
        let deciding = self.0.iter().filter(|rule| rule.verdict != Verdict::Continue);
        deciding.filter_map(|rule| rule.input.as_ref()).any(|input| input.names(name))
    }
}

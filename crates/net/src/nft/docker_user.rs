//! Decides whether the rules of the `DOCKER-USER` chain restrict Orca's published ports as they would Docker's. Pure.

use super::rule_summary::{InterfaceMatch, RuleSummary, Verdict};

pub(super) const CHAIN: &str = "DOCKER-USER";

/// The effect of the host's `DOCKER-USER` chains, from the mildest to the most severe.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DockerUser {
    /// No rule denies anything.
    #[default]
    Open,
    /// The rules apply to published ports.
    Restricts,
    /// A rule would be ignored, so ports are not published to other machines.
    Conflicts(DockerUserConflict),
}

impl DockerUser {
    /// Returns why ports cannot be published to other machines.
    pub const fn conflict(&self) -> Option<&DockerUserConflict> {
        if let Self::Conflicts(conflict) = self { Some(conflict) } else { None }
    }
}

/// The reason why a rule of `DOCKER-USER` cannot apply.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum DockerUserConflict {
    /// After the host's input rules have accepted a first packet, it is forwarded from the re-injection interface.
    #[error(
        "the DOCKER-USER chain has a rule with `-i {0}`, which cannot restrict published ports on a host that also has input rules"
    )]
    InputInterface(String),
    #[error("the DOCKER-USER chain has a rule with `-o {0}`, which matches none of Orca's containers")]
    DockerBridge(String),
    /// Orca does not write to the tables of this program.
    #[error("the DOCKER-USER chain of {0} has rules, but no packet passes it")]
    Unreached(&'static str),
}

impl DockerUserConflict {
    /// Returns how to resolve the conflict.
    pub fn remedy(&self) -> String {
        match self {
            Self::InputInterface(_) | Self::DockerBridge(_) => {
                "remove the interface from that rule, or replace the rule with `orca firewall` or an input rule".into()
            }
            Self::Unreached(program) => format!("run `{program} -I FORWARD -j DOCKER-USER`, and do so at each boot"),
        }
    }
}

/// Who sends forwarded packets through the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    /// Docker's daemon, or a rule of the administrator.
    Host,
    Orca,
    /// Nobody does, in the tables of this iptables-legacy program.
    Nobody(&'static str),
}

/// What the effect of the rules depends on.
pub(super) struct Context<'a> {
    pub caller: Caller,
    pub has_input_rules: bool,
    /// The name prefix of the node's interfaces, and the custom names of its bridges.
    pub own_devices: &'a [String],
}

/// Judges the rules that a packet can reach from `DOCKER-USER`.
pub(super) fn judge(rules: &[RuleSummary], context: &Context<'_>) -> DockerUser {
    if rules.iter().all(|rule| rule.verdict != Verdict::Deny) {
        return DockerUser::Open;
    }
    if let Caller::Nobody(program) = context.caller {
        return DockerUser::Conflicts(DockerUserConflict::Unreached(program));
    }
    rules.iter().find_map(|rule| conflict(rule, context)).map_or(DockerUser::Restricts, DockerUser::Conflicts)
}

fn conflict(rule: &RuleSummary, context: &Context<'_>) -> Option<DockerUserConflict> {
    let is_own = |device: &InterfaceMatch| context.own_devices.iter().any(|own| device.pattern.starts_with(own));
    let allows = matches!(rule.verdict, Verdict::Accept | Verdict::Return);
    if rule.verdict == Verdict::Continue {
        return None;
    }

    // A rule for packets that leave through another interface is not about Orca's ports, unless it was written for a
    // Docker that is gone.
    if let Some(output) = rule.output.as_ref().filter(|it| !it.is_negated && it.pattern != "+" && !is_own(it)) {
        let replaces_docker = context.caller == Caller::Orca && is_docker_bridge(output) && !allows;
        return replaces_docker.then(|| DockerUserConflict::DockerBridge(output.pattern.clone()));
    }

    // An exception for one interface admits no further client if it fails to match.
    let input = rule.input.as_ref().filter(|it| it.is_negated || !allows)?;
    let is_external = !is_own(input) && !is_docker_bridge(input) && input.pattern != "lo";
    (is_external && context.has_input_rules).then(|| DockerUserConflict::InputInterface(input.pattern.clone()))
}

/// Returns whether the pattern is for `docker0`, `docker_gwbridge`, or `br-` with a network's ID.
fn is_docker_bridge(device: &InterfaceMatch) -> bool {
    let name = device.pattern.trim_end_matches('+');
    name.starts_with("docker") || name.strip_prefix("br-").is_some_and(|id| id.bytes().all(|it| it.is_ascii_hexdigit()))
}

#[cfg(test)]
mod tests {
    use super::DockerUser::{Conflicts, Open, Restricts};
    use super::DockerUserConflict::{DockerBridge, InputInterface, Unreached};
    use super::*;

    /// Parses rules such as `-i !eth0 -o docker0 DROP`, separated by semicolons.
    fn judged(rules: &str, caller: Caller, has_input_rules: bool) -> DockerUser {
        let parse = |rule: &str| {
            let words: Vec<&str> = rule.split_whitespace().collect();
            let interface = |flag: &str| {
                let name = words.windows(2).find(|pair| pair[0] == flag)?[1];
                Some(InterfaceMatch { pattern: name.trim_start_matches('!').into(), is_negated: name.starts_with('!') })
            };
            let verdict = match *words.last().unwrap() {
                "DROP" => Verdict::Deny,
                "RETURN" => Verdict::Return,
                "LOG" => Verdict::Continue,
                chain => Verdict::Jump(chain.into()),
            };
            RuleSummary { input: interface("-i"), output: interface("-o"), port: None, verdict }
        };

        let own_devices = ["oabcdef".to_owned(), "br-cafe".to_owned()];
        let rules: Vec<_> = rules.split(';').map(parse).collect();
        judge(&rules, &Context { caller, has_input_rules, own_devices: &own_devices })
    }

    #[test]
    fn rules_for_an_uplink_conflict_only_with_input_rules() {
        for rules in ["-i eth0 DROP", "-i eth0 FILTERS; DROP", "-i !eth0 RETURN; DROP", "-i eth0 -o br-cafe DROP"] {
            assert_eq!(judged(rules, Caller::Orca, false), Restricts, "{rules}");
            assert_eq!(judged(rules, Caller::Host, true), Conflicts(InputInterface("eth0".into())), "{rules}");
        }
    }

    #[test]
    fn rules_that_can_open_no_port_never_conflict() {
        assert_eq!(judged("-i !eth0 RETURN; RETURN", Caller::Orca, true), Open);
        for rules in
            ["DROP", "-i wg0 RETURN; -i eth0 LOG; DROP", "-i eth0 -o wg0 DROP", "-i !docker0 DROP", "-i oabcdef+ DROP"]
        {
            assert_eq!(judged(rules, Caller::Orca, true), Restricts, "{rules}");
        }
    }

    #[test]
    fn rules_for_dockers_bridges_conflict_without_docker() {
        for bridge in ["docker0", "br-+", "br-0123456789ab"] {
            let rule = format!("-o {bridge} DROP");
            assert_eq!(judged(&rule, Caller::Orca, false), Conflicts(DockerBridge(bridge.into())));
            assert_eq!(judged(&rule, Caller::Host, false), Restricts);
        }
        assert_eq!(judged("-o br-lan DROP", Caller::Orca, false), Restricts);
    }

    #[test]
    fn legacy_rules_need_a_jump() {
        let caller = Caller::Nobody("iptables-legacy");
        assert_eq!(judged("RETURN", caller, true), Open);
        assert_eq!(judged("DROP", caller, true), Conflicts(Unreached("iptables-legacy")));
    }
}

//! Decides whether the host's forward rules, above all those of `DOCKER-USER`, can restrict published ports. Pure.

use super::rule_summary::{InputRules, InterfaceMatch, RuleSummary, Verdict, do_more_than_ban};

pub(super) const DOCKER_USER: &str = "DOCKER-USER";

/// The effect of the host's forward rules, from the mildest to the most severe.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ForwardRules {
    /// `DOCKER-USER` denies nothing.
    #[default]
    Open,
    /// `DOCKER-USER` applies to published ports.
    Restricts,
    /// A rule is for an uplink, and would miss a packet that is re-injected after the host's input rules. As on
    /// Docker, published ports therefore skip those.
    ReplacesInputRules(UplinkRule),
    /// A rule would be ignored, so ports are not published to other machines.
    Conflicts(RuleConflict),
}

impl ForwardRules {
    /// Turns the skipping of input rules into a conflict, unless they only ban addresses. Bans come and go unattended,
    /// and must not close a port.
    pub(super) fn with_input_rules<E>(self, read: impl FnOnce() -> Result<InputRules, E>) -> Result<Self, E> {
        Ok(match self {
            Self::ReplacesInputRules(uplink) if do_more_than_ban(&read()?.0) => {
                Self::Conflicts(RuleConflict::InputInterface(uplink))
            }
            other => other,
        })
    }

    /// Returns why ports cannot be published to other machines.
    pub const fn conflict(&self) -> Option<&RuleConflict> {
        if let Self::Conflicts(conflict) = self { Some(conflict) } else { None }
    }
}

/// A forward rule that depends on the interface on which a client's packet arrives.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UplinkRule {
    pub chain: String,
    pub interface: String,
}

/// The reason why a forward rule cannot apply.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum RuleConflict {
    #[error(
        "the {} chain has a rule with `-i {}`, which cannot restrict published ports on a host that also has input rules", .0.chain, .0.interface
    )]
    InputInterface(UplinkRule),
    #[error("the DOCKER-USER chain has a rule with `-o {0}`, which matches none of Orca's containers")]
    DockerBridge(String),
    /// Orca does not write to the tables of this program.
    #[error("the DOCKER-USER chain of {0} has rules, but no packet passes it")]
    Unreached(&'static str),
}

impl RuleConflict {
    /// Returns how to resolve the conflict.
    pub fn remedy(&self) -> String {
        match self {
            Self::InputInterface(_) | Self::DockerBridge(_) => {
                "remove the interface from that rule, or replace the rule with \
                 `orca firewall allow SUBNET --port PORT` or an input rule"
                    .into()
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
    /// No rule does, in the tables of this iptables-legacy program.
    Nobody(&'static str),
}

/// What the effect of the rules depends on.
pub(super) struct Context<'a> {
    pub caller: Caller,
    /// The name prefix of the node's interfaces, and the custom names of its bridges.
    pub own_devices: &'a [String],
}

/// Judges the rules that a packet can reach from `DOCKER-USER`.
pub(super) fn judge(rules: &[RuleSummary], context: &Context<'_>) -> ForwardRules {
    if rules.iter().all(|rule| rule.verdict != Verdict::Deny) {
        return ForwardRules::Open;
    }
    if let Caller::Nobody(program) = context.caller {
        return ForwardRules::Conflicts(RuleConflict::Unreached(program));
    }

    // Among mere bans, it hardly matters whether an exception matches.
    let needs_exceptions = do_more_than_ban(rules);
    let deciding = rules.iter().filter(|rule| match rule.verdict {
        Verdict::Continue => false,
        Verdict::Accept | Verdict::Return => needs_exceptions,
        Verdict::Deny | Verdict::Jump(_) => true,
    });
    deciding.filter_map(|rule| special_effect(rule, context)).max().unwrap_or(ForwardRules::Restricts)
}

fn special_effect(rule: &RuleSummary, context: &Context<'_>) -> Option<ForwardRules> {
    let allows = matches!(rule.verdict, Verdict::Accept | Verdict::Return);

    // A rule for packets that leave through another interface is not about Orca's ports, unless it was written for a
    // Docker that is gone.
    if let Some(output) = other_output(rule, context.own_devices) {
        let replaces_docker = context.caller == Caller::Orca && output.is_docker_bridge() && !allows;
        return replaces_docker.then(|| ForwardRules::Conflicts(RuleConflict::DockerBridge(output.pattern.clone())));
    }

    let input = rule.input.as_ref()?;
    let is_external = !is_own(input, context.own_devices) && !input.is_docker_bridge() && input.pattern != "lo";
    is_external.then(|| uplink_effect(DOCKER_USER, &input.pattern))
}

/// Returns the effect of a rule in `chain` that names an uplink.
pub(super) fn uplink_effect(chain: &str, interface: &str) -> ForwardRules {
    ForwardRules::ReplacesInputRules(UplinkRule { chain: chain.into(), interface: interface.into() })
}

/// Returns the rules, among those that a packet can reach from a forward chain, that may keep the clients of one
/// interface from a published port. There are none if the chain accepts forwarded ports, as firewalld's does.
pub(super) fn interface_denials<'a>(rules: &'a [RuleSummary], own_devices: &[String]) -> Vec<&'a RuleSummary> {
    if rules.iter().any(|rule| rule.tests_dnat && rule.verdict == Verdict::Accept) {
        return Vec::new();
    }

    let denies = |rule: &&RuleSummary| matches!(rule.verdict, Verdict::Deny | Verdict::Jump(_));
    let names_input = |rule: &&RuleSummary| rule.input.as_ref().is_some_and(|input| !input.is_negated);
    rules.iter().filter(denies).filter(names_input).filter(|rule| other_output(rule, own_devices).is_none()).collect()
}

fn is_own(device: &InterfaceMatch, own_devices: &[String]) -> bool {
    own_devices.iter().any(|own| device.pattern.starts_with(own))
}

/// Returns the output interface of a rule that cannot match a packet to Orca's containers.
fn other_output<'a>(rule: &'a RuleSummary, own_devices: &[String]) -> Option<&'a InterfaceMatch> {
    rule.output.as_ref().filter(|it| !it.is_negated && it.pattern != "+" && !is_own(it, own_devices))
}

#[cfg(test)]
mod tests {
    use super::super::rule_summary::Sources;
    use super::ForwardRules::{Conflicts, Open, ReplacesInputRules, Restricts};
    use super::RuleConflict::{DockerBridge, InputInterface, Unreached};
    use super::*;

    fn eth0() -> UplinkRule {
        UplinkRule { chain: DOCKER_USER.into(), interface: "eth0".into() }
    }

    /// Parses rules such as `-i !eth0 -o docker0 DROP`, separated by semicolons. Without input rules, the host has
    /// only a ban.
    fn judged(rules: &str, caller: Caller, has_input_rules: bool) -> ForwardRules {
        let parse = |rule: &str| {
            let words: Vec<&str> = rule.split_whitespace().collect();
            let interface = |flag: &str| {
                let name = words.windows(2).find(|pair| pair[0] == flag)?[1];
                Some(InterfaceMatch { pattern: name.trim_start_matches('!').into(), is_negated: name.starts_with('!') })
            };
            let verdict = match *words.last().unwrap() {
                "DROP" | "BAN" => Verdict::Deny,
                "RETURN" => Verdict::Return,
                "LOG" => Verdict::Continue,
                chain => Verdict::Jump(chain.into()),
            };
            RuleSummary {
                input: interface("-i"),
                output: interface("-o"),
                sources: words.contains(&"BAN").then_some(Sources::Set),
                verdict,
                ..RuleSummary::default()
            }
        };

        let own_devices = ["oabcdef".to_owned(), "br-cafe".to_owned()];
        let rules: Vec<_> = rules.split(';').map(parse).collect();
        let input = RuleSummary {
            verdict: Verdict::Deny,
            sources: (!has_input_rules).then_some(Sources::Set),
            ..RuleSummary::default()
        };
        let effect = judge(&rules, &Context { caller, own_devices: &own_devices });
        effect.with_input_rules(|| Ok::<_, ()>(InputRules(vec![input]))).unwrap()
    }

    #[test]
    fn rules_for_an_uplink_conflict_only_with_input_rules() {
        for rules in ["-i eth0 DROP", "-i eth0 FILTERS; DROP", "-i eth0 RETURN; DROP", "-i eth0 -o br-cafe DROP"] {
            assert_eq!(judged(rules, Caller::Orca, false), ReplacesInputRules(eth0()), "{rules}");
            assert_eq!(judged(rules, Caller::Host, true), Conflicts(InputInterface(eth0())), "{rules}");
        }
    }

    #[test]
    fn rules_that_can_open_no_port_never_conflict() {
        assert_eq!(judged("-i !eth0 RETURN; RETURN", Caller::Orca, true), Open);
        for rules in
            ["DROP", "-i wg0 RETURN; -i eth0 LOG; BAN", "-i eth0 -o wg0 DROP", "-i !docker0 DROP", "-i oabcdef+ DROP"]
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

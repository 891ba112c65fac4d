//! Fits the node's traffic into the host's firewall.
//!
//! Orca overrides only default denials, so explicit rules still apply. Its own table decides which traffic is allowed.
//! - A forward chain that denies by default gets two accept rules, and two for each bridge with a custom name. They are
//!   its last rules, or precede its final rejection, ufw's default rejection, or firewalld's dispatch to zones.
//! - Docker 26 relies on that denial to close unpublished ports, so a rule before those drops the packets to each of
//!   its bridges.
//! - If firewalld's table cannot take the rules, the interfaces join its zone `trusted`.
//! - Re-injected packets pass the output hook although they are incoming traffic. An output chain that denies by
//!   default gets one rule at its start that accepts them.
//!
//! Two things are as in Docker. If Orca has turned forwarding on, the policy of iptables' `FORWARD` chain is `DROP`.
//! Packets between containers and other machines pass the `DOCKER-USER` chain, if it exists.
//!
//! iptables-legacy tables are only inspected, never modified.

use std::collections::BTreeSet;
use std::convert::Infallible;

use super::expression::Target;
use super::firewalld::{self, Binding};
use super::forward_rules::{self, Caller, Context, DOCKER_USER, ForwardRules};
use super::host_rules::{FORWARD, HostChain, HostRule, INPUT, OUTPUT, Position, host_chains};
use super::iptables_legacy::{LegacyTable, UFW_REJECT_CHAINS};
use super::rule_summary::{InputRules, RuleSummary, Verdict, do_more_than_ban};
use super::{begin, commit, iptables_forward};
use crate::netlink::message::Batch;
use crate::netlink::outside_link::Uplink;
use crate::plan::{Family, NodeKey};
use crate::ruleset::Match;
use crate::{Error, netlink};

/// The name suffix of the chains in which firewalld 1 dispatches packets to zones.
const ZONES_SUFFIX: &str = "_ZONES";
/// The chain in which Docker accepts the packets to its published ports.
const DOCKER_PORTS: &str = "DOCKER";

/// How the host firewall treats forwarded and incoming packets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForwardPolicy {
    /// Chains to which Orca has just added accept rules, as `TABLE CHAIN`.
    pub opened: BTreeSet<String>,
    /// Chains that reject forwarded packets and cannot take Orca's accept rules, as `TABLE CHAIN`, or `PROGRAM CHAIN`
    /// for iptables-legacy.
    pub blocking: BTreeSet<String>,
    /// Whether the host has rules for incoming packets.
    pub filters_input: bool,
    /// Input chains that deny packets by default.
    pub default_deny_input: BTreeSet<String>,
    pub forward_rules: ForwardRules,
}

/// One of the rules that precede the default denial of a forward chain.
struct ForwardRule {
    matches: Vec<Match>,
    target: Target<'static>,
    comment: String,
}

/// The interfaces of a node, and the comments of its rules in other programs' chains.
struct Node<'a> {
    key: &'a NodeKey,
    /// The name prefix of the interfaces, followed by the custom names of bridges.
    devices: Vec<String>,
    /// The start of the comments of the rules that override a default denial.
    accept_mark: String,
    jump_mark: String,
}

impl<'a> Node<'a> {
    fn new(key: &'a NodeKey, named_bridges: &[String]) -> Self {
        let prefix = key.device_prefix();
        Self {
            key,
            accept_mark: format!("orca {prefix}"),
            jump_mark: format!("restrict orca {prefix}"),
            devices: [prefix].into_iter().chain(named_bridges.iter().cloned()).collect(),
        }
    }

    fn is_accept(&self, rule: &HostRule) -> bool {
        rule.comment.starts_with(&self.accept_mark)
    }

    fn has_added(&self, rule: &HostRule) -> bool {
        self.is_accept(rule) || rule.comment == self.jump_mark
    }

    /// Returns the rules that a forward chain needs before its default denial. `existing` are the chain's rules.
    fn forward_rules(&self, existing: &[HostRule]) -> Vec<ForwardRule> {
        // The terminating NUL turns a prefix into an exact name.
        let named =
            self.devices.iter().skip(1).map(|name| (format!("{name}\0"), format!("{} {name}", self.accept_mark)));
        let patterns = [(self.key.device_prefix(), self.accept_mark.clone())].into_iter().chain(named);
        let docker_bridges = self.docker_bridges(existing);

        let mut rules = Vec::new();
        for (name, comment) in patterns {
            let from = Match::FromDevices(name.clone());
            rules.extend(docker_bridges.iter().map(|bridge| ForwardRule {
                matches: vec![from.clone(), Match::ToDevices(format!("{bridge}\0"))],
                target: Target::Drop,
                comment: format!("{comment} to {bridge}"),
            }));
            rules.extend([from, Match::ToDevices(name)].map(|condition| ForwardRule {
                matches: vec![condition],
                target: Target::Accept,
                comment: comment.clone(),
            }));
        }
        rules
    }

    /// Returns the bridges for which Docker accepts replies and published ports, and leaves the rest to the chain.
    ///
    /// A bridge with a custom name is left out, because `dockerd --bridge` may name the host's uplink.
    fn docker_bridges<'r>(&self, rules: &'r [HostRule]) -> BTreeSet<&'r str> {
        let to_ports = |rule: &&HostRule| matches!(&rule.summary.verdict, Verdict::Jump(to) if to == DOCKER_PORTS);
        let outputs = rules.iter().filter(to_ports).filter_map(|rule| rule.summary.output.as_ref());
        let bridges =
            outputs.filter(|it| !it.is_negated && it.is_docker_bridge() && !self.devices.contains(&it.pattern));
        bridges.map(|bridge| bridge.pattern.as_str()).collect()
    }

    /// Returns the interfaces, in firewalld's notation, for which `wanted` accepts the name or the prefix.
    fn firewalld_interfaces(&self, wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let notation = |(index, name): (usize, &String)| if index == 0 { format!("{name}+") } else { name.clone() };
        self.devices.iter().enumerate().filter(|(_, name)| wanted(name)).map(notation).collect()
    }

    /// Returns the filter base chains at `hook`, except this node's own. For the input hook, also skips the tables of
    /// other Orca daemons. For the other hooks, skips the table that exists only while firewalld reloads.
    fn chains_at<'c>(&self, chains: &'c [HostChain], hook: u32) -> impl Iterator<Item = &'c HostChain> {
        let own_table = self.key.table();
        let is_skipped = move |table: &str| match hook {
            INPUT => table.starts_with("orca_"),
            _ => table == own_table || table == firewalld::RELOAD_TABLE,
        };
        chains.iter().filter(move |chain| chain.hook == Some(hook) && !is_skipped(&chain.table))
    }
}

/// The state of the host firewall, and the changes that the node needs there.
struct Changes {
    policy: ForwardPolicy,
    /// An uncommitted transaction.
    batch: Batch,
    /// Whether the transaction makes the `FORWARD` chain deny by default.
    sets_policy: bool,
    /// The interfaces that must join firewalld's zone `trusted`.
    untrusted: Vec<String>,
}

/// Changes the host firewall as the module describes, and returns its state afterwards.
///
/// If other rules were appended after Orca's, moves Orca's rules back to the end. `named_bridges` are the bridges whose
/// names lack the node's prefix.
///
/// # Errors
/// Fails if the rules cannot be read or written.
pub fn allow_forwarding(key: &NodeKey, named_bridges: &[String]) -> Result<ForwardPolicy, Error> {
    let node = Node::new(key, named_bridges);
    let Changes { policy, batch, sets_policy, untrusted } = plan_changes(&node, host_chains()?)?;

    // The batch always contains the begin message.
    if batch.len() > 1 {
        commit(batch)?;
    }
    if sets_policy {
        tracing::info!(
            "Orca has turned IP forwarding on, so it sets the policy of the FORWARD chain to DROP; add accept rules there for other traffic"
        );
    }
    if untrusted.is_empty() {
        return Ok(policy);
    }

    // After a failure, the chain is reported as blocking.
    if let Err(error) = firewalld::bind(Binding::Add, &untrusted) {
        tracing::warn!(%error, "failed to add the node's interfaces to firewalld's zone trusted");
    }
    Ok(ForwardPolicy { opened: policy.opened, ..plan_changes(&node, host_chains()?)?.policy })
}

/// Returns what [`allow_forwarding`] would report, without changing any rule.
///
/// # Errors
/// Fails if the rules cannot be read, which requires `CAP_NET_ADMIN`.
pub fn inspect_firewall(key: &NodeKey) -> Result<ForwardPolicy, Error> {
    let chains = host_chains()?;
    let has_asked_firewalld = chains.iter().any(|chain| chain.table == key.table());
    let mut policy = plan_changes(&Node::new(key, &[]), chains)?.policy;
    policy.blocking.retain(|chain| has_asked_firewalld || !chain.starts_with(firewalld::TABLE));
    Ok(policy)
}

/// Returns the part of [`inspect_firewall`] that concerns iptables-legacy. It does not make the kernel load nftables.
pub fn inspect_legacy_firewall(key: &NodeKey) -> ForwardPolicy {
    let policy = legacy_policy(&Node::new(key, &[]));
    let Ok(forward_rules) =
        policy.forward_rules.with_input_rules(|| Ok::<_, Infallible>(InputRules(legacy_input_rules())));
    ForwardPolicy { forward_rules, ..policy }
}

/// Returns the rules that an incoming packet can reach. The interfaces of firewalld's zones are left out, because a
/// server's uplink is normally in the default zone.
///
/// # Errors
/// Fails if the rules cannot be read.
pub fn input_rules(key: &NodeKey) -> Result<InputRules, Error> {
    let mut all = legacy_input_rules();
    for chain in Node::new(key, &[]).chains_at(&host_chains()?, INPUT) {
        let without_zone =
            |rule: RuleSummary| RuleSummary { input: rule.input.filter(|_| chain.table != firewalld::TABLE), ..rule };
        all.extend(chain.reachable_rules()?.into_iter().map(without_zone));
        all.extend(chain.drops.then(|| RuleSummary { verdict: Verdict::Deny, ..RuleSummary::default() }));
    }
    Ok(InputRules(all))
}

fn legacy_input_rules() -> Vec<RuleSummary> {
    LegacyTable::all().flat_map(|table| table.reachable_rules("INPUT")).collect()
}

fn legacy_policy(node: &Node<'_>) -> ForwardPolicy {
    let devices = &node.key.device_prefix();
    let mut policy = ForwardPolicy::default();
    for table in LegacyTable::all() {
        policy.filters_input = true;
        policy.blocking.extend(table.blocking_chain(devices).map(|chain| format!("{} {chain}", table.program)));
        if table.drops(INPUT) {
            policy.default_deny_input.insert(format!("{} INPUT", table.program));
        }

        let is_reached = table.reachable_rules("FORWARD").iter().any(jumps_to_docker_user);
        let caller = if is_reached { Caller::Host } else { Caller::Nobody(table.program) };
        let context = Context { caller, own_devices: &node.devices };
        let effect = forward_rules::judge(&table.reachable_rules(DOCKER_USER), &context);
        policy.forward_rules = effect.max(policy.forward_rules);
    }
    policy
}

fn jumps_to_docker_user(rule: &RuleSummary) -> bool {
    matches!(&rule.verdict, Verdict::Jump(chain) if chain == DOCKER_USER)
}

fn denies_by_default(chain: &HostChain, rules: &[HostRule]) -> bool {
    chain.drops || rules.iter().any(|rule| rule.rejects_all)
}

fn plan_changes(node: &Node<'_>, mut chains: Vec<HostChain>) -> Result<Changes, Error> {
    let mut changes =
        Changes { policy: legacy_policy(node), batch: begin(), sets_policy: false, untrusted: Vec::new() };
    for chain in node.chains_at(&chains, INPUT) {
        let rules = chain.rules_following_jumps()?;
        changes.policy.filters_input |= chain.drops || !rules.is_empty();
        if denies_by_default(chain, &rules) {
            changes.policy.default_deny_input.insert(chain.label());
        }
    }

    for family in netlink::claimed_forwarding() {
        let chain = iptables_forward::ensure(&mut changes.batch, &mut chains, family);
        if !chain.drops {
            iptables_forward::deny_by_default(&mut changes.batch, chain);
            changes.sets_policy = true;
        }
    }
    for chain in node.chains_at(&chains, FORWARD) {
        changes.open_forward_chain(node, chain)?;
    }
    for family in Family::ALL {
        changes.call_docker_user(node, &mut chains, family)?;
    }
    if changes.policy.filters_input && changes.policy.forward_rules <= ForwardRules::Restricts {
        for chain in node.chains_at(&chains, FORWARD) {
            changes.policy.forward_rules = uplink_denial(node, chain)?.max(changes.policy.forward_rules);
        }
    }
    changes.policy.forward_rules = changes.policy.forward_rules.with_input_rules(|| input_rules(node.key))?;

    for chain in node.chains_at(&chains, OUTPUT).filter(|_| changes.policy.filters_input) {
        let rules = chain.rules_following_jumps()?;
        if denies_by_default(chain, &rules) && !rules.iter().any(|rule| node.is_accept(rule)) && !chain.is_owned()? {
            let copies = [Match::ToDevices(node.key.reinject_tx_device())];
            chain.add(&mut changes.batch, Position::First, &copies, Target::Accept, &node.accept_mark);
        }
    }
    Ok(changes)
}

/// Returns the effect of a rule that denies the packets from the host's uplink, if a forward chain has one.
fn uplink_denial(node: &Node<'_>, chain: &HostChain) -> Result<ForwardRules, Error> {
    let rules = chain.reachable_rules()?;
    let denials = forward_rules::interface_denials(&rules, &node.devices);
    let uplink = if denials.is_empty() { None } else { Uplink::find(node.key)? };
    let Some(uplink) = uplink else { return Ok(ForwardRules::Open) };

    for rule in denials.into_iter().filter(|rule| rule.input.as_ref().is_some_and(|it| it.names(&uplink.name))) {
        let denies = match &rule.verdict {
            Verdict::Jump(next) => do_more_than_ban(&chain.reachable_from(next)?),
            _ => rule.sources.is_none(),
        };
        if denies {
            return Ok(forward_rules::uplink_effect(&chain.name, &uplink.name));
        }
    }
    Ok(ForwardRules::Open)
}

impl Changes {
    /// Lets the node's traffic pass the default denial of a forward chain.
    fn open_forward_chain(&mut self, node: &Node<'_>, chain: &HostChain) -> Result<(), Error> {
        let rules = chain.rules_following_jumps()?;
        if !denies_by_default(chain, &rules) {
            return Ok(());
        }

        let is_firewalld = chain.table == firewalld::TABLE;
        let end = match insert_position(node, &rules, is_firewalld) {
            InsertPosition::Before(index) if !chain.is_owned()? => index,
            InsertPosition::NotNeeded => return Ok(()),
            _ => {
                self.policy.blocking.insert(chain.label());
                if is_firewalld {
                    self.untrusted = node.firewalld_interfaces(|name| !rules.iter().any(|rule| rule.mentions(name)));
                }
                return Ok(());
            }
        };

        let wanted = node.forward_rules(&rules);
        let (before, after) = rules.split_at(end);
        let ours = || rules.iter().filter(|rule| node.is_accept(rule));
        let last = before.iter().rev().take(wanted.len()).map(|rule| &rule.comment);
        if ours().count() == wanted.len() && last.eq(wanted.iter().rev().map(|rule| &rule.comment)) {
            return Ok(());
        }

        ours().for_each(|rule| chain.delete(&mut self.batch, rule));
        let at = after.first().map_or(Position::Last, Position::Before);
        for rule in wanted {
            chain.add(&mut self.batch, at, &rule.matches, rule.target, &rule.comment);
        }
        self.policy.opened.insert(chain.label());
        Ok(())
    }

    /// Sends the packets from and to other machines through `DOCKER-USER`, unless the host does so itself. As in Swarm,
    /// traffic within overlay networks does not pass the chain.
    fn call_docker_user(&mut self, node: &Node<'_>, chains: &mut Vec<HostChain>, family: Family) -> Result<(), Error> {
        let user_chain = chains.iter().find(|it| iptables_forward::is_iptables_chain(it, family, DOCKER_USER));
        let Some(user_rules) = user_chain.map(HostChain::reachable_rules).transpose()? else { return Ok(()) };
        let forward = iptables_forward::ensure(&mut self.batch, chains, family);
        let rules = forward.rules()?;

        let is_called = rules.iter().any(|rule| rule.jump_target() == Some(DOCKER_USER));
        let caller = if is_called { Caller::Host } else { Caller::Orca };
        let context = Context { caller, own_devices: &node.devices };
        self.policy.forward_rules = forward_rules::judge(&user_rules, &context).max(self.policy.forward_rules.clone());

        let prefix = node.key.device_prefix();
        let incoming = vec![Match::NotFromDevices(prefix.clone())];
        let outgoing = vec![Match::FromDevices(prefix.clone()), Match::NotToDevices(prefix)];
        let wanted = if is_called { Vec::new() } else { vec![outgoing, incoming] };
        let ours: Vec<_> = rules.iter().filter(|rule| rule.comment == node.jump_mark).collect();
        if ours.len() != wanted.len() {
            ours.into_iter().for_each(|rule| forward.delete(&mut self.batch, rule));
            for matches in wanted {
                forward.add(&mut self.batch, Position::First, &matches, Target::Jump(DOCKER_USER), &node.jump_mark);
            }
        }
        Ok(())
    }
}

/// Where to insert Orca's accept rules into a forward chain that denies by default.
#[derive(Debug, PartialEq, Eq)]
enum InsertPosition {
    /// Before the rule at this index, or at the end.
    Before(usize),
    /// The chain already has the administrator's rules for this node's interfaces.
    NotNeeded,
    /// Every position is behind the denial, or would override explicit rules in another chain.
    None,
}

fn insert_position(node: &Node<'_>, rules: &[HostRule], is_firewalld: bool) -> InsertPosition {
    let Some(denial) = rules.iter().position(|rule| rule.rejects_all) else {
        return InsertPosition::Before(rules.len());
    };
    let target = rules[denial].jump_target();
    if target.is_some_and(|chain| UFW_REJECT_CHAINS.contains(&chain)) {
        return InsertPosition::Before(denial);
    }

    let zones = rules.iter().position(|rule| rule.jump_target().is_some_and(|chain| chain.ends_with(ZONES_SUFFIX)));
    let deciding = &rules[zones.map_or(0..=denial, |index| index..=index)];
    let is_decided = |name: &String| deciding.iter().any(|rule| rule.mentions(name) && !node.has_added(rule));
    // A zone for the prefix is the administrator's choice for all bridges, unless Orca has asked firewalld for it.
    let needed = if zones.is_some() { 1 } else { node.devices.len() };
    if node.devices.iter().take(needed).all(is_decided) {
        return InsertPosition::NotNeeded;
    }

    // A jump may have been appended after this node's accept rules, which then keep their position.
    let after_own = deciding.iter().rposition(|rule| node.is_accept(rule)).map(|own| own + 1);
    let before_plain_denial = (target.is_none() && !is_firewalld).then_some(denial);
    zones.or(before_plain_denial).or(after_own).map_or(InsertPosition::None, InsertPosition::Before)
}

/// Removes this node's rules from the host firewall. If Orca has turned forwarding on and no other program has a rule
/// in the `FORWARD` chain, also turns forwarding off.
///
/// # Errors
/// Fails if the rules cannot be read or written.
pub fn remove_forwarding_rules(key: &NodeKey, named_bridges: &[String]) -> Result<(), Error> {
    let node = Node::new(key, named_bridges);
    let chains = host_chains()?;
    let mut batch = begin();
    for chain in node.chains_at(&chains, FORWARD).chain(node.chains_at(&chains, OUTPUT)) {
        let rules = chain.rules_following_jumps()?;
        rules.iter().filter(|rule| node.has_added(rule)).for_each(|rule| chain.delete(&mut batch, rule));

        if chain.table == firewalld::TABLE && chain.hook == Some(FORWARD) {
            let is_bound = |name: &str| rules.iter().any(|rule| rule.mentions(name) && !node.has_added(rule));
            // The administrator may have chosen another zone, and then keeps that binding.
            let _ = firewalld::bind(Binding::Remove, &node.firewalld_interfaces(is_bound));
        }
    }
    if batch.len() > 1 {
        commit(batch)?;
    }

    for family in Family::ALL {
        let Some(chain) = iptables_forward::find(&chains, family) else { continue };
        if !chain.rules()?.is_empty() {
            continue;
        }

        let is_claimed = netlink::claimed_forwarding().contains(&family);
        if is_claimed {
            netlink::release_forwarding(family)?;
        }
        if is_claimed || !chain.drops {
            iptables_forward::remove_if_created(chain)?;
        }
    }
    Ok(())
}

/// Makes the host forward the traffic of other programs' networks, as a Kubernetes node must. If Orca has turned
/// forwarding on before, this also lifts the denial that it added then.
///
/// # Errors
/// Fails if the rules or the sysctls cannot be written.
pub fn forward_for_others() -> Result<(), Error> {
    for family in netlink::claimed_forwarding() {
        let mut batch = begin();
        let mut chains = host_chains()?;
        let chain = iptables_forward::ensure(&mut batch, &mut chains, family);
        iptables_forward::accept_by_default(&mut batch, chain);
        commit(batch)?;
        netlink::disown_forwarding(family)?;
    }
    netlink::enable_forwarding(Family::V4)
}

#[cfg(test)]
mod tests {
    use super::InsertPosition::{Before, NotNeeded};
    use super::*;

    fn position(words: &[&str], is_firewalld: bool) -> InsertPosition {
        let key = NodeKey::from_node_id(model::NodeId::from_random(1));
        let node = Node::new(&key, &[]);
        let rule = |word: &&str| HostRule {
            comment: if *word == "ours" { node.accept_mark.clone() } else { String::new() },
            summary: RuleSummary {
                verdict: if *word == "jump" { Verdict::Jump("POLICIES".into()) } else { Verdict::Deny },
                ..RuleSummary::default()
            },
            is_unconditional: matches!(*word, "reject" | "jump"),
            rejects_all: matches!(*word, "reject" | "jump"),
            encoded: if matches!(*word, "ours" | "names ours") { key.device_prefix().into() } else { Vec::new() },
            ..HostRule::default()
        };
        insert_position(&node, &words.iter().map(rule).collect::<Vec<_>>(), is_firewalld)
    }

    #[test]
    fn accept_rules_precede_only_a_default_denial() {
        assert_eq!(position(&["", ""], false), Before(2));
        assert_eq!(position(&["", "ours", "", "reject", ""], false), Before(3));
        assert_eq!(position(&["", "ours", "", "jump"], false), Before(2));
        assert_eq!(position(&["", "jump"], false), InsertPosition::None);
        assert_eq!(position(&["", "reject"], true), InsertPosition::None);
        assert_eq!(position(&["names ours", "reject"], true), NotNeeded);
    }
}

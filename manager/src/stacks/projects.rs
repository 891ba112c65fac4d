//! Separates a node's Compose projects from the objects that belong to a swarm.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{Cluster, ClusterId, Config, ConfigSpec, NodeId, Secret, SecretSpec, Service, ServiceSpec, Stack};

use crate::state::{BRIDGE, State};

/// The owner of the copies that projects have of the swarm's secrets and configs. It is not a valid stack name, and
/// like any owned object, a copy is deleted once it is unused.
const SWARM_OWNER: &str = "(swarm)";

/// Returns whether `stack` may carry a secret or config of `owner` because [`State::copy_external_files`] has added it.
pub(super) fn is_external_copy(stack: &Stack, owner: Option<&str>) -> bool {
    stack.services.iter().any(ServiceSpec::belongs_to_node) && owner.is_none_or(|owner| owner == SWARM_OWNER)
}

fn secret_names(spec: &ServiceSpec) -> impl Iterator<Item = &String> {
    spec.secret_files().map(|file| &file.secret).chain(spec.route_secrets())
}

fn config_names(spec: &ServiceSpec) -> impl Iterator<Item = &String> {
    spec.config_files().map(|file| &file.config)
}

fn takeover_advice(node: &str) -> String {
    format!(
        "a swarm no longer stores Compose projects; run `orca up` on {node}, which takes over its containers and volumes"
    )
}

impl State {
    /// Returns a state with the ID `id` that has only the projects of this standalone node, and what they use.
    pub fn projects(&self, id: ClusterId) -> Self {
        let mut kept = Self {
            version: self.version,
            cluster: self.cluster.as_deref().map(|cluster| Arc::new(Cluster { id, ..cluster.clone() })),
            nodes: self.nodes.clone(),
            certificates: self.certificates.clone(),
            ..Self::default()
        };
        self.network_named(BRIDGE).into_iter().for_each(|bridge| kept.put_network(bridge.clone()));

        let mut secrets = BTreeSet::new();
        let mut configs = BTreeSet::new();
        for service in self.services.values().filter(|service| service.spec.belongs_to_node()) {
            kept.put_service(service.clone());
            secrets.extend(secret_names(&service.spec));
            configs.extend(config_names(&service.spec));

            for task in self.tasks_of(service.id) {
                kept.put_task(task.clone());
                secrets.extend(task.spec.secret_files().map(|file| &file.secret));
                configs.extend(task.spec.config_files().map(|file| &file.config));
            }
        }

        for secret in self.secrets.values().filter(|secret| secrets.contains(&secret.spec.name)) {
            kept.put_secret(Secret::clone(secret));
        }
        for config in self.configs.values().filter(|config| configs.contains(&config.spec.name)) {
            kept.put_config(Config::clone(config));
        }

        let hosts = self.certificates.hosts.clone().into_iter();
        kept.certificates.hosts = hosts.filter(|(host, _)| kept.routes_of_host(host).next().is_some()).collect();
        kept
    }

    /// Removes the projects that a swarm of commit 5c5146d9 has stored, because no command can reach them there.
    /// Returns what the operator must do about each.
    pub(crate) fn remove_projects(&mut self) -> BTreeSet<String> {
        let before = self.clone();
        let mut notes = BTreeSet::new();
        for service in before.services.values().filter(|service| service.spec.belongs_to_node()) {
            before.tasks_of(service.id).for_each(|task| self.drop_task(task.id));
            self.drop_service(service.id);

            let project = service.spec.stack.as_ref().map_or(&service.spec.name, |member| &member.stack);
            let node = service.spec.placement.node.and_then(|id| before.nodes.get(&id));
            let node = node.map_or_else(|| "its node".to_owned(), model::Node::name);
            notes.insert(format!("project {project}: {}", takeover_advice(&node)));
        }
        notes
    }

    /// Returns whether the last restore has reported that it removed a project of `node`.
    pub(crate) fn has_removed_projects_of(&self, node: NodeId) -> bool {
        let advice = self.nodes.get(&node).map(|node| takeover_advice(&node.name()));
        advice.is_some_and(|advice| self.restore.differences.iter().any(|line| line.ends_with(&advice)))
    }

    /// Lists what users have created, except for what [`projects`](Self::projects) keeps, as in
    /// `stacks and services blog, shop; secrets key`. Returns an empty string if there is nothing.
    pub fn summary_without_projects(&self) -> String {
        let kept = self.projects(ClusterId::from_random(0));
        let services = self.services.values().filter(|it| !it.removing && !it.spec.belongs_to_node());
        let networks = self.networks.values().filter(|it| it.spec.stack.is_none() && it.spec.name != BRIDGE);
        let secrets = self.secrets.values().filter(|it| it.spec.stack.is_none() && !kept.secrets.contains_key(&it.id));
        let configs = self.configs.values().filter(|it| it.spec.stack.is_none() && !kept.configs.contains_key(&it.id));

        let owner = |it: &Service| it.spec.stack.as_ref().map_or(&it.spec.name, |member| &member.stack).clone();
        let kinds: [(&str, BTreeSet<String>); _] = [
            ("stacks and services", services.map(owner).collect()),
            ("alert targets", self.alerts.targets.keys().cloned().collect()),
            ("networks", networks.map(|it| it.spec.name.clone()).collect()),
            ("backup targets", self.backups.targets.keys().cloned().collect()),
            ("secrets", secrets.map(|it| it.spec.name.clone()).collect()),
            ("configs", configs.map(|it| it.spec.name.clone()).collect()),
        ];
        let named = kinds.into_iter().filter(|(_, names)| !names.is_empty());
        let named = named.map(|(kind, names)| format!("{kind} {}", Vec::from_iter(names).join(", ")));

        let rules = self.cluster.as_ref().map_or(0, |cluster| cluster.firewall.rules().len());
        let rules = (rules > 0).then(|| format!("firewall rules ({rules})"));
        Vec::from_iter(named.chain(rules)).join("; ")
    }

    /// Adds the secrets and configs of `swarm` that `project` uses as external ones. Those that a project on this node
    /// declares take precedence.
    pub fn copy_external_files(&self, swarm: &Self, project: &mut Stack) {
        let new_owner = Some(SWARM_OWNER.to_owned());

        for name in BTreeSet::from_iter(project.services.iter().flat_map(secret_names)) {
            let Some(secret) = swarm.secret_named(name) else { continue };
            let stack = self.secret_named(name).map_or(&new_owner, |own| &own.spec.stack).clone();
            if is_external_copy(project, stack.as_deref()) && project.secrets.iter().all(|own| own.name != *name) {
                project.secrets.push(SecretSpec { stack, ..secret.spec.clone() });
            }
        }

        for name in BTreeSet::from_iter(project.services.iter().flat_map(config_names)) {
            let Some(config) = swarm.config_named(name) else { continue };
            let stack = self.config_named(name).map_or(&new_owner, |own| &own.spec.stack).clone();
            if is_external_copy(project, stack.as_deref()) && project.configs.iter().all(|own| own.name != *name) {
                project.configs.push(ConfigSpec { stack, ..config.spec.clone() });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::StackMember;

    use super::*;
    use crate::state::invariants;
    use crate::test_fixture::{TestCluster, node, rolling, secret, secret_file, service, stack};

    fn project() -> Stack {
        let mut web = service("web");
        web.network = model::NetworkMode::None;
        web.placement.node = Some(node(1));
        web.container.secrets = vec![secret_file("shop_key")];
        Stack { networks: Vec::new(), ..stack([web]) }
    }

    fn with_secret() -> TestCluster {
        let mut world = TestCluster::new(1);
        world.up(Stack { secrets: vec![secret("shop_key", "tiger")], ..project() }).unwrap();
        world.converge();
        world
    }

    #[test]
    fn projects_keep_their_tasks_and_secrets_and_nothing_of_a_stack() {
        let mut world = with_secret();
        assert_eq!(world.state.summary_without_projects(), "");

        let mut db = rolling("db", |_| ());
        db.network = model::NetworkMode::None;
        db.stack = Some(StackMember { stack: "bank".into(), key: "db".into() });
        let secrets = vec![SecretSpec { stack: Some("bank".into()), ..secret("bank_key", "lion") }];
        world.up(Stack { name: "bank".into(), services: vec![db], secrets, ..project() }).unwrap();
        assert_eq!(world.state.summary_without_projects(), "stacks and services bank");

        let kept = world.state.projects(ClusterId::from_random(5));
        invariants::check(&kept).unwrap();
        assert_eq!(Vec::from_iter(kept.services.values()), [world.service("web")]);
        assert_eq!(Vec::from_iter(kept.tasks.values().map(|task| task.id)), [world.task("web").id]);
        assert_eq!(Vec::from_iter(kept.secrets.values().map(|it| &it.spec.name)), ["shop_key"]);
    }

    #[test]
    fn copy_of_a_swarm_secret_lasts_as_long_as_its_project() {
        let mut world = TestCluster::new(1);
        let mut project = project();
        world.state.copy_external_files(&with_secret().state, &mut project);

        world.up(project).unwrap();
        world.converge();
        assert_eq!(world.state.secret_named("shop_key").unwrap().spec.data.reveal(), b"tiger");

        world.apply([crate::state::Command::RemoveStack { stack: "shop".into(), services: Vec::new() }]);
        world.converge();
        assert!(world.state.secrets.is_empty());
    }
}

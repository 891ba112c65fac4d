//! What a node has run by itself comes into the cluster that it joins, as it is: with its ids, so that containers go on. Only subnets that
//! somebody there has already are given anew, and with them the containers on such networks. A node may declare what is its own and
//! nothing else: whoever has a worker's token must not come by the cluster's secrets, or change what runs in it.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{
    ConfigId, ContainerSpec, Network, NetworkId, NetworkMode, NodeId, NodeState, Projects, Release, SecretId, Service,
    ServiceId, Task,
};

use super::releases::KEPT;
use super::{BRIDGE, Draft, Refusal};

/// What a node brings, by its ids: there may be thousands.
struct Own {
    networks: BTreeSet<NetworkId>,
    secrets: BTreeSet<SecretId>,
    configs: BTreeSet<ConfigId>,
    services: BTreeSet<ServiceId>,
}

impl Own {
    fn of(projects: &Projects) -> Self {
        let Projects { networks, secrets, configs, services, .. } = projects;
        Self {
            networks: networks.iter().map(|network| network.id).collect(),
            secrets: secrets.iter().map(|secret| secret.id).collect(),
            configs: configs.iter().map(|config| config.id).collect(),
            services: services.iter().map(|service| service.id).collect(),
        }
    }
}

fn taken<T>(kind: &'static str, name: &str) -> Result<T, Refusal> {
    Err(Refusal::Exists { kind, name: name.to_owned() })
}

impl Draft<'_> {
    pub(super) fn import_projects(&mut self, id: NodeId, projects: &Projects) -> Result<(), Refusal> {
        // A node declares nothing once it is one of the cluster.
        if self.state.nodes.get(&id).is_none_or(|node| node.state == NodeState::Ready) {
            return Err(Refusal::NotFound { kind: "node that has just joined", name: id.to_string() });
        }
        let Projects { networks, secrets, configs, services, tasks, firewall, releases } = projects;
        let mut renumbered = BTreeSet::new();
        for network in networks {
            if self.import_network(id, network)? {
                renumbered.insert(network.spec.name.as_str());
            }
        }
        // Of one that was rotated, the one before has the name no more.
        let may_be_former = self.state.is_at(2);
        for secret in secrets {
            let named = self.state.secret_named(&secret.spec.name).filter(|_| !(may_be_former && secret.superseded));
            let other = named.or(self.state.secret(secret.id));
            if other.is_some_and(|other| (other.id, &other.spec) != (secret.id, &secret.spec)) {
                return taken("secret", &secret.spec.name);
            }
            self.put_secret(secret.clone());
        }
        for config in configs {
            let named = self.state.config_named(&config.spec.name).filter(|_| !(may_be_former && config.superseded));
            let other = named.or(self.state.config(config.id));
            if other.is_some_and(|other| (other.id, &other.spec) != (config.id, &config.spec)) {
                return taken("config", &config.spec.name);
            }
            self.put_config(config.clone());
        }
        let own = Own::of(projects);
        let specs = services.iter().flat_map(|service| service.previous_spec().into_iter().chain([&service.spec]));
        let specs = specs.map(|spec| (&spec.container, &spec.network));
        let of_tasks = tasks.iter().map(|task| (&task.spec.container, &task.spec.network));
        let mut uses = specs.chain(of_tasks);
        uses.try_for_each(|(container, network)| self.check_reach(&own, container, network))?;
        self.import_services(id, services, &own.services)?;
        if self.state.is_at(2) {
            self.import_releases(id, services, releases);
        }
        self.import_firewall(id, firewall)?;
        let is_moved = |task: &Task| {
            task.spec.network.attachments().iter().any(|attachment| renumbered.contains(attachment.network.as_str()))
        };
        for task in tasks {
            if self.state.tasks.get(&task.id).is_some_and(|other| other.node != Some(id)) {
                return taken("task", &task.name);
            }
            // The next containers have the new addresses. What has ended stays: a job is not done twice.
            let goes_on = task.status.state.is_terminal() || !is_moved(task);
            if goes_on && own.services.contains(&task.service) {
                self.put_task(Task { node: Some(id), ..task.clone() });
            }
        }
        Ok(())
    }

    /// Refuses what would use a secret, a config or a network of the cluster, by its name or its id.
    fn check_reach(&self, own: &Own, container: &ContainerSpec, network: &NetworkMode) -> Result<(), Refusal> {
        let state = &self.state;
        for file in &container.secrets {
            let by_id = file.id.and_then(|id| state.secret(id));
            let mut found = by_id.into_iter().chain(state.secret_named(&file.secret));
            if found.any(|found| !own.secrets.contains(&found.id)) {
                return taken("secret", &file.secret);
            }
        }
        for file in &container.configs {
            let by_id = file.id.and_then(|id| state.config(id));
            let mut found = by_id.into_iter().chain(state.config_named(&file.config));
            if found.any(|found| !own.configs.contains(&found.id)) {
                return taken("config", &file.config);
            }
        }
        for on in network.attachments().iter().filter(|on| !on.local && on.network != BRIDGE) {
            let found = state.network_named(&on.network);
            if found.is_some_and(|found| !own.networks.contains(&found.id)) {
                return taken("network", &on.network);
            }
        }
        Ok(())
    }

    /// Whether it has lost its subnets.
    fn import_network(&mut self, node: NodeId, network: &Network) -> Result<bool, Refusal> {
        let name = &network.spec.name;
        let other = self.state.network_named(name).or(self.state.networks.get(&network.id));
        if let Some(other) = other {
            // Of a join that was cut off: other nodes may have been given parts of it since.
            let mut users = self.state.services_on(name).peekable();
            let is_ours = users.peek().is_some() && users.all(|service| service.spec.placement.node == Some(node));
            if (other.id, &other.spec) != (network.id, &network.spec) || !is_ours {
                return taken("network", name);
            }
            let parts = |network: &Network| network.leases.get(&node).cloned().unwrap_or_default();
            let (known, own) = (parts(other), parts(network));
            return Ok(other.subnets != network.subnets || !own.iter().all(|part| known.contains(part)));
        }
        let mut own = network.clone();
        own.leases.retain(|holder, _| *holder == node);
        own.claims.clear();
        let clashes = self.check_subnets(name, &network.subnets);
        if clashes.is_err() {
            // What the user has chosen is nobody's to change.
            self.check_subnets(name, &network.spec.subnets)?;
            own.subnets.clone_from(&network.spec.subnets);
            own.leases.clear();
        }
        for blocks in own.leases.values() {
            self.check_blocks(&own, node, blocks)?;
        }
        self.put_network(own);
        Ok(clashes.is_err())
    }

    fn import_services(
        &mut self,
        node: NodeId,
        services: &[Service],
        ids: &BTreeSet<ServiceId>,
    ) -> Result<(), Refusal> {
        let mut stacks = BTreeSet::new();
        for service in services {
            let spec = &service.spec;
            let other = self.state.service_named(&spec.name).or(self.state.services.get(&service.id));
            if other.is_some_and(|other| other.id != service.id || other.spec.placement.node != Some(node)) {
                return taken("service", &spec.name);
            }
            if let Some(member) = &spec.stack
                && stacks.insert(member.stack.as_str())
                && self.state.services_of_stack(&member.stack).any(|other| !ids.contains(&other.id))
            {
                return taken("project", &member.stack);
            }
            let mut own = service.clone();
            // Nobody brings work to other nodes.
            own.spec.placement.node = Some(node);
            if let Some(previous) = &mut own.previous {
                previous.spec.placement.node = Some(node);
            }
            let subnets =
                |id| self.state.networks.get(&id).map(|network| network.subnets.as_slice()).unwrap_or_default();
            own.endpoint.vips.retain(|vip| subnets(vip.network).iter().any(|subnet| subnet.contains(vip.address)));
            self.put_service(own);
        }
        for service in services {
            self.check_service(&service.spec)?;
            self.check_claims(&service.spec.name)?;
        }
        Ok(())
    }

    /// What stacks were that came along: they can be so again, on their node.
    fn import_releases(&mut self, node: NodeId, services: &[Service], releases: &[Release]) {
        let members = services.iter().filter_map(|service| service.spec.stack.as_ref());
        let stacks: BTreeSet<&str> = members.map(|member| member.stack.as_str()).collect();
        // Of a join that was cut off.
        stacks.iter().for_each(|stack| drop(self.state.releases.remove(*stack)));
        for release in releases.iter().filter(|release| stacks.contains(release.stack.as_str())) {
            let mut own = release.clone();
            own.services.iter_mut().for_each(|spec| spec.placement.node = Some(node));
            let kept = self.state.releases.entry(own.stack.clone()).or_default();
            kept.push_back(Arc::new(own));
            if kept.len() > KEPT {
                kept.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{
        Access, Availability, Clients, ClusterIdentity, FirewallRule, NodeId, Projects, Protocol, Release, SecretData,
        SecretSpec, Stack, TaskState,
    };

    use crate::state::{Command, IdSource, Refusal};
    use crate::world::{NET, STACK, World, network, node, on, port, rolling, secret, secret_file, service, stack};

    /// A node of its own, `node(9)`, on which a stack runs.
    fn alone(stack: Stack) -> (World, Projects) {
        let mut world = World::new(0);
        world.ids = IdSource::new(99);
        let description = crate::world::description();
        world.take([Command::RegisterNode { node: node(9), description }]);
        world.up(stack).unwrap();
        world.converge();
        let projects = world.state.projects();
        (world, projects)
    }

    fn import(world: &mut World, node: NodeId, projects: &Projects) -> Result<(), Refusal> {
        world.entry([Command::ImportProjects { node, projects: Box::new(projects.clone()) }]).map(drop)
    }

    /// A cluster that the node has joined, and nothing of it was heard yet.
    fn joined() -> World {
        let mut world = World::new(1);
        let none = SecretData::default;
        let (ca_key, worker_secret, manager_secret, unlock_key) = (none(), none(), none(), none());
        let (ca, signer) = ("ca".into(), String::new());
        let identity = ClusterIdentity { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next: None };
        world.state.cluster_mut().identity = Some(identity);
        world.take([Command::AdmitNode {
            node: node(9),
            key: vec![9],
            role: model::NodeRole::Worker,
            address: "10.0.0.9".into(),
            availability: Availability::Active,
        }]);
        world
    }

    #[test]
    fn tasks_go_on_where_they_are() {
        let mut shop = stack([service("web")]);
        shop.networks = vec![model::NetworkSpec { attachable: true, ..network(NET, &[]) }];
        let (before, mut projects) = alone(shop);
        let spec = projects.services[0].spec.clone();
        projects.services[0].previous = Some(Box::new(model::PreviousSpec { spec, spec_version: 1 }));
        let mut world = joined();
        import(&mut world, node(9), &projects).unwrap();
        assert_eq!(world.service("web").previous.as_ref().unwrap().spec.placement.node, Some(node(9)));
        // Once more, as after a join that was cut off. The leader has given other nodes parts of the network meanwhile.
        world.settle();
        import(&mut world, node(9), &projects).unwrap();
        world.take([Command::RegisterNode { node: node(9), description: crate::world::description() }]);
        world.converge();
        let (old, new) = (before.task("web"), world.task("web"));
        assert_eq!((old.id, old.status), (new.id, new.status));
        assert_eq!((new.node, new.desired), (Some(node(9)), TaskState::Running));
        assert_eq!(world.service("web").spec.placement.node, Some(node(9)));
        assert!(import(&mut world, node(9), &projects).is_err(), "a node that is heard of declares nothing");
    }

    #[test]
    fn all_that_people_have_made_comes_along() {
        let release = |word: &str| {
            let mut web = rolling("web", |_| ());
            (web.container.image, web.container.secrets) = (word.into(), vec![secret_file("shop_key")]);
            Stack { secrets: vec![secret("shop_key", word)], ..stack([web]) }
        };
        let (mut before, _) = alone(release("one"));
        before.up(release("two")).unwrap();
        before.finish();
        let spec = Box::new(SecretSpec { stack: None, ..secret("key", "tiger") });
        let own = Clients { node: Some(node(9)), ..Clients::default() };
        before.take([
            Command::CreateSecret { spec, ids: IdSource::new(5) },
            Command::SetFirewallRule { clients: Clients::default(), access: Some(Access::Deny) },
            Command::SetFirewallRule { clients: own, access: Some(Access::Allow) },
        ]);
        let projects = before.state.projects();
        let mut world = joined();
        // The second time as after a join that was cut off.
        for _ in 0..2 {
            import(&mut world, node(9), &projects).unwrap();
        }
        assert!(world.state.secret_named("key").is_some());
        assert_eq!(world.state.secrets.len(), before.state.secrets.len());
        // What has decided there decides here, and for no other node.
        let rules = |world: &World| world.state.cluster.as_ref().unwrap().firewall.rules().to_vec();
        assert_eq!(rules(&world), [FirewallRule { clients: own, access: Access::Allow }]);
        let releases = &world.state.releases[STACK];
        let mut specs = releases.iter().flat_map(|release| &release.services);
        assert!(releases.len() == 2 && specs.all(|spec| spec.placement.node == Some(node(9))));
        // What the cluster says of the node's ports is not taken back.
        world.take([Command::SetFirewallRule { clients: own, access: Some(Access::Deny) }]);
        assert!(import(&mut world, node(9), &projects).unwrap_err().to_string().contains("exists already"));
        // Managers of the release before take no secret again that was rotated.
        let mut older = joined();
        older.state.cluster_mut().level = 1;
        let taken = [(); 2].map(|()| import(&mut older, node(9), &projects).is_ok());
        assert!(!taken[1]);
    }

    #[test]
    fn subnets_that_somebody_has_are_given_anew() {
        let (before, projects) = alone(stack([service("web")]));
        let mut world = joined();
        let theirs = before.state.network_named(NET).unwrap().subnets[0].to_string();
        let other = model::NetworkSpec { stack: Some("blog".into()), ..network("blog_default", &[&theirs]) };
        let news = model::ServiceSpec {
            name: "blog-news".into(),
            stack: Some(model::StackMember { stack: "blog".into(), key: "news".into() }),
            network: model::NetworkMode::Networks(vec![on("blog_default")]),
            ..service("news")
        };
        world.up(Stack { name: "blog".into(), networks: vec![other], ..stack([news]) }).unwrap();
        import(&mut world, node(9), &projects).unwrap();
        world.take([Command::RegisterNode { node: node(9), description: crate::world::description() }]);
        world.converge();
        assert_ne!(world.state.network_named(NET).unwrap().subnets[0].to_string(), theirs);
        assert_ne!(world.task("web").id, before.task("web").id, "its container has an address of before");
        // What a user has chosen is not changed.
        let (_, chosen) = alone(Stack { networks: vec![network(NET, &[&theirs])], ..stack([service("web")]) });
        let mut world = joined();
        let other = model::NetworkSpec { stack: Some("blog".into()), ..network("blog_default", &[&theirs]) };
        world.up(Stack { name: "blog".into(), networks: vec![other], ..Stack::default() }).unwrap();
        assert!(matches!(import(&mut world, node(9), &chosen), Err(Refusal::SubnetOverlap { .. })));
    }

    /// A cluster with a service that has a secret and a network, as `node(9)` must not come by them.
    fn with_treasure() -> World {
        let mut world = joined();
        let mut vault = service("vault");
        vault.name = "bank-vault".into();
        vault.stack = Some(model::StackMember { stack: "bank".into(), key: "vault".into() });
        vault.network = model::NetworkMode::Networks(vec![on("bank_default")]);
        vault.container.secrets = vec![secret_file("gold")];
        let gold = model::SecretSpec { stack: Some("bank".into()), ..secret("gold", "au") };
        let net = model::NetworkSpec { stack: Some("bank".into()), ..network("bank_default", &[]) };
        let bank = Stack { name: "bank".into(), networks: vec![net], secrets: vec![gold], ..stack([vault]) };
        world.up(bank).unwrap();
        world.converge();
        world
    }

    #[test]
    fn a_node_brings_nothing_that_uses_or_replaces_what_is_the_clusters() {
        let (_, honest) = alone(stack([service("web")]));
        let world = with_treasure();
        let refused = |change: &dyn Fn(&mut Projects)| {
            let (mut world, mut projects) = (world.clone(), honest.clone());
            change(&mut projects);
            let before = world.state.clone();
            let refusal = import(&mut world, node(9), &projects).unwrap_err();
            assert!(matches!(refusal, Refusal::Exists { .. }), "{refusal}");
            assert!(world.state == before);
        };
        assert!(import(&mut world.clone(), node(9), &honest).is_ok());
        let vault = world.state.service_of_stack("bank", "vault").unwrap().clone();
        let files = vault.spec.container.secrets.clone();
        let by_id = |name: &str| model::SecretFile { secret: name.into(), ..files[0].clone() };
        let by_name = model::SecretFile { id: None, ..files[0].clone() };
        for file in [by_id("gold"), by_id("lead"), by_name] {
            refused(&|projects| projects.services[0].spec.container.secrets = vec![file.clone()]);
            refused(&|projects| {
                std::sync::Arc::make_mut(&mut projects.tasks[0].spec).container.secrets = vec![file.clone()];
            });
        }
        let bank = world.state.network_named("bank_default").unwrap().clone();
        refused(&|projects| projects.services[0].spec.network = vault.spec.network.clone());
        refused(&|projects| projects.networks[0].id = bank.id);
        refused(&|projects| projects.networks.push(bank.clone()));
        refused(&|projects| projects.services[0].id = vault.id);
        refused(&|projects| projects.tasks[0].id = world.state.tasks_of(vault.id).next().unwrap().id);
        let gold = world.state.secret_named("gold").unwrap().clone();
        refused(&|projects| {
            let spec = model::SecretSpec { name: "lead".into(), ..gold.spec.clone() };
            projects.secrets.push(model::Secret { spec, ..gold.clone() });
        });
    }

    #[test]
    fn no_more_releases_come_along_than_are_kept() {
        let (_, mut projects) = alone(stack([service("web")]));
        let release = |number| Release { stack: STACK.into(), number, ..Release::default() };
        projects.releases = (1..=12).map(release).collect();
        let mut world = joined();
        import(&mut world, node(9), &projects).unwrap();
        let numbers: Vec<u64> = world.state.releases[STACK].iter().map(|release| release.number).collect();
        assert_eq!(numbers, (3..=12).collect::<Vec<u64>>());
    }

    #[test]
    fn nodes_bring_no_more_rules_than_leave_room_for_others() {
        let rule = |port| {
            let clients = Clients { port: Some((Protocol::Tcp, port)), ..Clients::default() };
            FirewallRule { clients, access: Access::Deny }
        };
        let brought = |count| Projects { firewall: (1..=count).map(rule).collect(), ..Projects::default() };
        let mut world = joined();
        assert_eq!(import(&mut world, node(9), &brought(501)), Err(Refusal::TooManyRules { limit: 500 }));
        import(&mut world, node(9), &brought(500)).unwrap();
        world.take([Command::SetFirewallRule { clients: Clients::default(), access: Some(Access::Deny) }]);
        import(&mut world, node(9), &brought(500)).unwrap();
    }

    #[test]
    fn names_and_ports_of_the_cluster_are_not_taken_away() {
        let mut web = rolling("web", |_| ());
        web.ports = vec![port(Some(80))];
        let (_, projects) = alone(stack([web.clone()]));
        let mut world = joined();
        world.up(stack([service("db")])).unwrap();
        assert!(import(&mut world, node(9), &projects).unwrap_err().to_string().contains("exists already"));
        let mut world = joined();
        let member = model::StackMember { stack: "blog".into(), key: "front".into() };
        let front =
            model::ServiceSpec { name: "blog-front".into(), stack: Some(member), network: Default::default(), ..web };
        world.up(Stack { name: "blog".into(), services: vec![front], ..Stack::default() }).unwrap();
        assert!(matches!(import(&mut world, node(9), &projects), Err(Refusal::PortInUse { .. })));
    }
}

//! The part of the state that a user reads if it is limited to stacks.
//!
//! A view starts empty, so a new kind of object or property of a node is hidden until this module copies it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::access::ReadScope;
use model::confinement::is_shared_with;
use model::{ClusterVolume, Network, Node, NodeDescription, VolumeMove};

use super::index::TaskKeys;
use super::{BRIDGE, State};

fn is_usable(scope: &ReadScope, owner: Option<&str>, labels: &BTreeMap<String, String>) -> bool {
    scope.includes(owner) || scope.any(|stack| is_shared_with(labels, stack))
}

impl State {
    /// Returns the state without the objects that are outside `scope`. The result is only for building responses.
    pub fn view(self: Arc<Self>, scope: &ReadScope) -> Arc<Self> {
        if *scope == ReadScope::All {
            return self;
        }

        let mut view = Self {
            version: self.version,
            cluster: self.cluster.clone(),
            restore: self.restore.clone(),
            backups: self.visible_backups(scope),
            // A certificate is found only through a route.
            certificates: self.certificates.clone(),
            ..Self::default()
        };
        view.copy_services(&self, scope);
        view.copy_usable_objects(&self, scope);
        view.copy_history(&self, scope);
        view.copy_volumes(&self);
        for node in self.nodes.values() {
            let description = view.visible_description(node);
            view.nodes.insert(node.id, Node { description, removed_replicas: BTreeSet::new(), ..node.clone() });
        }

        view.whole = Some(self);
        Arc::new(view)
    }

    /// Returns the state with all objects, also for a view. Whether a task fits on a node depends on hidden tasks too.
    pub fn whole(&self) -> &Self {
        self.whole.as_deref().unwrap_or(self)
    }

    fn copy_services(&mut self, whole: &Self, scope: &ReadScope) {
        for service in whole.services.values().filter(|service| scope.includes(service.spec.owning_stack())) {
            self.put_service(service.clone());
            for task in whole.tasks_of(service.id).filter_map(|task| whole.tasks.get(&task.id)) {
                self.index.add_task(task.id, &TaskKeys::from_task(task));
                self.tasks.insert(Arc::clone(task));
            }
        }
    }

    fn copy_usable_objects(&mut self, whole: &Self, scope: &ReadScope) {
        // An admin can attach a service to a network without sharing it, and clients look up a service's networks.
        let attachments = self.service_specs().flat_map(|spec| spec.network.attachments());
        let attached = BTreeSet::from_iter(attachments.filter_map(|on| whole.network_of(on)).map(|it| it.id));
        for network in whole.networks.values() {
            let spec = &network.spec;
            if spec.name == BRIDGE
                || attached.contains(&network.id)
                || is_usable(scope, spec.owning_stack(), &spec.labels)
            {
                self.put_network(Network { claims: Default::default(), ..network.clone() });
            }
        }

        for secret in whole.secrets.values().filter(|it| is_usable(scope, it.spec.owning_stack(), &it.spec.labels)) {
            self.put_secret(Arc::clone(secret));
        }
        for config in whole.configs.values().filter(|it| is_usable(scope, it.spec.owning_stack(), &it.spec.labels)) {
            self.put_config(Arc::clone(config));
        }
    }

    fn copy_history(&mut self, whole: &Self, scope: &ReadScope) {
        for (stack, releases) in whole.releases.iter().filter(|(stack, _)| scope.includes(Some(stack.as_str()))) {
            self.releases.insert(stack.clone(), releases.clone());
        }
        for (stack, preview) in whole.previews.iter().filter(|(stack, _)| scope.includes(Some(stack.as_str()))) {
            self.previews.insert(stack.clone(), Arc::clone(preview));
        }
        for event in whole.audit_log.events().filter(|event| event.is_in(scope)) {
            self.audit_log.add(event.clone());
        }
    }

    /// Copies the volumes that the view's services need, with their standbys and moves.
    fn copy_volumes(&mut self, whole: &Self) {
        for volume in whole.volumes.values() {
            let users = BTreeSet::from_iter(self.volume_users(volume).cloned());
            if !users.is_empty() {
                self.volumes.insert(ClusterVolume { users, ..volume.clone() });
            }
        }

        for standby in whole.standbys.values().filter(|it| it.is_wanted()) {
            if standby.services.iter().all(|name| self.service_named(name).is_some()) {
                self.standbys.insert(standby.id, Arc::clone(standby));
            }
        }

        for moving in &whole.moves {
            if moving.volumes.keys().all(|name| self.volumes.named(name).next().is_some()) {
                // These lists also cover the hidden services that use the volumes.
                self.moves.push_back(Arc::new(VolumeMove {
                    images: BTreeSet::new(),
                    bind_sources: BTreeSet::new(),
                    host_ports: Vec::new(),
                    ..VolumeMove::clone(moving)
                }));
            }
        }
    }

    /// Returns what `node` reports about itself and about the objects in this view.
    fn visible_description(&self, node: &Node) -> NodeDescription {
        let global = BTreeSet::from_iter(self.services.values().flat_map(|it| model::global_volumes(it, node)));
        let has_volume = |name: &str| global.contains(name) || self.volumes.named(name).next().is_some();

        let mut all = node.description.clone();
        all.volumes.retain(|name| has_volume(name));
        all.volume_ids.retain(|name, _| has_volume(name));
        all.port_conflicts.retain(|service, _| self.services.contains_key(service));
        all.proxy.warnings.retain(|service, _| self.services.contains_key(service));
        all.move_reports.retain(|report| self.volume_move(report.id).is_some());

        NodeDescription {
            hostname: all.hostname,
            architecture: all.architecture,
            os: all.os,
            engine_version: all.engine_version,
            nano_cpus: all.nano_cpus,
            memory: all.memory,
            conditions: all.conditions,
            unreachable_peers: all.unreachable_peers,
            rejected_clone: all.rejected_clone,
            mesh: all.mesh,
            labels: all.labels,
            generic: all.generic,
            devices: all.devices,
            authority: all.authority,
            volume_plugins: all.volume_plugins,
            missing_volume_plugins: all.missing_volume_plugins,
            volumes: all.volumes,
            volume_ids: all.volume_ids,
            port_conflicts: all.port_conflicts,
            proxy: all.proxy,
            move_reports: all.move_reports,
            ..NodeDescription::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use model::confinement::SHARED_WITH_LABEL;
    use model::{Mount, MountSource, Stack};

    use super::*;
    use crate::state::codec::encode_state;
    use crate::test_fixture::{STACK, TestCluster, config, config_file, node, rolling, secret, secret_file, stack};

    fn deployed() -> Arc<State> {
        let mut web = rolling("web", |_| ());
        let name = Some("shop_data".into());
        let source = MountSource::Volume { name, no_copy: false, subpath: None, spec: Default::default() };
        web.container.mounts = vec![Mount { target: "/data".into(), read_only: false, source }];
        web.container.secrets = vec![secret_file("shop_key")];
        web.container.configs = vec![config_file("shop_page")];
        let mut page = config("shop_page", "text");
        page.labels.insert(SHARED_WITH_LABEL.into(), "wiki, blog".into());

        let mut world = TestCluster::new(1);
        world.up(Stack { secrets: vec![secret("shop_key", "tiger")], configs: vec![page], ..stack([web]) }).unwrap();
        world.reconcile();
        world.state.nodes.modify(node(1), |node| node.description.volumes = ["shop_data".into()].into());
        Arc::new(world.state.clone())
    }

    fn view_of(stack: &str) -> Arc<State> {
        deployed().view(&ReadScope::Stacks([stack.into()].into()))
    }

    #[test]
    fn view_has_no_trace_of_another_stack() {
        let names_shop = |state: &State| String::from_utf8_lossy(&encode_state(state)).contains(STACK);
        let view = view_of("bank");
        assert!(names_shop(view.whole()));
        assert!(!names_shop(&view));
        assert_eq!(view.nodes.len(), 1);
    }

    #[test]
    fn view_has_own_and_shared_objects() {
        let own = view_of(STACK);
        assert_eq!(own.tasks, own.whole().tasks);
        assert_eq!(own.volumes, own.whole().volumes);
        assert_eq!(own.releases, own.whole().releases);
        assert!(own.secret_named("shop_key").is_some());
        assert!(own.audit_log.events().any(|event| event.kind == "service"));

        let blog = view_of("blog");
        assert!(blog.config_named("shop_page").is_some());
        assert!(blog.secrets.is_empty());
    }
}

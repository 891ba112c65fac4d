//! Applies the assignments to the node's database, network, proxy and containers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::event::EventType;
use model::{Assignments, NodeId, TemplateContext};
use tokio::sync::watch;

use crate::conditions::avoid_unreachable;
use crate::db::{Db, startable_assignments};
use crate::events::Events;
use crate::identity::Origin;
use crate::lease::Lease;
use crate::managers::SessionStatus;
use crate::node::Node;
use crate::proxy::config::{LocalFacts, isolation, proxy_config, stored_proxy_config};
use crate::session::{ManagerUpdates, MessageId, Source, Submitted};
use crate::volumes::mover::VolumeMover;
use crate::worker::{host_warnings, is_of_project, refresh_own_backends};

/// The components that follow the assignments.
pub struct AssignmentLoop {
    pub node: Arc<Node>,
    pub mover: Arc<VolumeMover>,
    pub db: Arc<Db>,
    pub lease: Arc<Lease>,
    pub session: watch::Receiver<SessionStatus>,
    /// Publishes the tasks that can start, with their secrets and configs.
    pub contents: watch::Sender<Arc<Assignments>>,
    pub submitted: watch::Sender<Submitted>,
}

impl AssignmentLoop {
    /// Reconciles containers whenever the assignments or the containers change.
    ///
    /// Until a manager responds, the loop uses the assignments that the previous daemon saved. If none were saved, or
    /// the data directory was `copied`, it does not reconcile, and each container keeps its recorded desired state.
    pub async fn run(self, mut updates: watch::Receiver<Option<ManagerUpdates>>, mut copied: Option<Origin>) {
        let mut changes = self.node.containers.changes();
        let mut unreachable_peers = self.node.unreachable_peers.subscribe();
        // The assignments that were applied last, and the peers that their routes avoid.
        let mut applied: Option<(Arc<Assignments>, BTreeSet<NodeId>)> = None;
        let mut routed = Arc::default();

        loop {
            let leased = self.lease.is_held();
            let unreachable = unreachable_peers.borrow_and_update().clone();
            let update = updates.borrow_and_update().clone();
            changes.mark_unchanged();

            if let Some(update) = update {
                let is_applied =
                    |(last, avoided): &(_, _)| Arc::ptr_eq(last, &update.assignments) && *avoided == unreachable;
                let is_stored = update.primary.is_stored && update.projects.is_stored;
                let has_changed = !is_stored && !applied.as_ref().is_some_and(is_applied);
                if has_changed {
                    let before = self.node.networks.assignments();
                    self.node.containers.replace_lost_networks(&update.assignments).await;
                    self.node.proxy.set_warnings(host_warnings(&update.assignments, &update.projects.assignments));
                    self.save(&update);
                    self.node.proxy.reserve_ports(&update.assignments);
                    self.node.proxy.set_project_hosts(&update.projects.assignments);
                    routed = self.apply_network(&before, &update, &unreachable).await;
                    applied = Some((update.assignments.clone(), unreachable.clone()));
                } else if update.primary.is_stored {
                    routed = self.routed(&update, &unreachable);
                    if routed.endpoints != self.node.networks.assignments().endpoints {
                        self.node.networks.set_assignments(update.node, Arc::clone(&routed));
                    }
                }

                self.configure_proxy(&update, &routed, &unreachable, has_changed);
                // Only a manager knows whether a fence or a partial copy is still needed.
                if has_changed && update.primary.message != MessageId::default() {
                    self.mover.assign(update.node, &update.assignments.moves, &update.assignments.standbys);
                }
                self.mark_submitted(&update);

                if copied.is_none() || !update.primary.is_stored {
                    self.node.containers.reconcile(&update.assignments, leased);
                    if !update.primary.is_stored {
                        self.node.containers.confirm_tasks();
                    }
                    if let Some(origin) = copied.take() {
                        self.db.checkpoint().await;
                        origin.confirm();
                    }
                }
            }

            let changed = tokio::select! {
                () = self.lease.wait_for_change(leased) => true,
                changed = updates.changed() => changed.is_ok(),
                changed = changes.changed() => changed.is_ok(),
                changed = unreachable_peers.changed() => changed.is_ok(),
            };
            if !changed {
                return;
            }
        }
    }

    /// Saves the assignments. This comes before writing any state that is derived from them.
    fn save(&self, update: &ManagerUpdates) {
        let assigned = &update.assignments;
        let with_contents = if update.primary.is_stored {
            update.primary.assignments.has_contents()
        } else {
            self.session.borrow().view.as_ref().is_some_and(|view| view.persists_secrets)
        };
        self.db.save_assigned(assigned, with_contents);

        if self.node.volumes.set_bindings(&assigned.volumes) {
            self.db.save_networks(assigned);
            self.node.containers.on_volumes_changed();
        }
        if self.set_needed_images(update) {
            self.db.save_networks(assigned);
        }

        let is_complete = !update.primary.is_stored && !update.projects.is_stored;
        let startable = if is_complete { assigned.clone() } else { Arc::new(startable_assignments(assigned)) };
        self.contents.send_replace(startable);
    }

    /// Passes the needed images to the image store, and returns whether they changed.
    fn set_needed_images(&self, update: &ManagerUpdates) -> bool {
        let needed = &update.assignments.images;
        let is_new_session = update.primary.message.session != self.submitted.borrow().primary.session;

        // A node that has left its cluster or lost its state may hold the only copies that a restore will need.
        if update.node != self.node.networks.node() || (is_new_session && needed.is_empty()) {
            return self.node.images.set_needed_by_new_cluster(needed);
        }
        self.node.images.set_needed(needed)
    }

    /// Passes the assignments to the network controller, and returns them with only the backends that get traffic.
    async fn apply_network(
        &self,
        before: &Arc<Assignments>,
        update: &ManagerUpdates,
        unreachable: &BTreeSet<NodeId>,
    ) -> Arc<Assignments> {
        let Node { containers, networks, events, .. } = &*self.node;
        let assigned = &update.assignments;
        emit_network_events(events, before, assigned);

        let routed = self.routed(update, unreachable);
        if update.node == networks.node() && network_inputs(before) == network_inputs(&routed) {
            return routed;
        }

        self.db.save_networks(assigned);
        if before.firewall != assigned.firewall {
            // Otherwise a restarted daemon could reopen a port until it reaches a manager.
            self.db.checkpoint().await;
        }

        networks.set_assignments(update.node, routed.clone());
        if before.networks != routed.networks {
            containers.on_networks_changed();
        }
        if before.networks.values().chain(assigned.networks.values()).any(|on| !on.claims.is_empty()) {
            containers.on_claims_updated();
        }
        routed
    }

    /// Returns the assignments with the backends that get traffic. Until a manager responds, the node's own backends
    /// follow its containers.
    fn routed(&self, update: &ManagerUpdates, unreachable: &BTreeSet<NodeId>) -> Arc<Assignments> {
        let assigned = &update.assignments;
        if !update.primary.is_stored || assigned.endpoints.values().all(is_of_project) {
            return avoid_unreachable(assigned, unreachable);
        }

        let host = &self.node.host;
        let statuses = self.node.containers.reports();
        let mut current = Assignments::clone(assigned);
        for endpoint in current.endpoints.values_mut().filter(|endpoint| !is_of_project(endpoint)) {
            refresh_own_backends(endpoint, assigned, update.node, &statuses);

            let service = assigned.endpoints.get(&endpoint.service);
            for backend in &mut endpoint.backends {
                let Some((name, task)) = backend.hostname.as_mut().zip(assigned.tasks.get(&backend.task)) else {
                    continue;
                };
                *name = TemplateContext::new(task, service, &host.hostname, &host.architecture).expand(name);
            }
        }
        avoid_unreachable(&Arc::new(current), unreachable)
    }

    fn configure_proxy(
        &self,
        update: &ManagerUpdates,
        routed: &Assignments,
        unreachable: &BTreeSet<NodeId>,
        has_changed: bool,
    ) {
        let Node { containers, networks, proxy, .. } = &*self.node;
        let has_routes = update.assignments.endpoints.values().any(|endpoint| !endpoint.routes.is_empty());
        if !has_routes && !has_changed {
            return;
        }

        let statuses = if has_routes { containers.reports() } else { BTreeMap::new() };
        let local = LocalFacts {
            node: update.node,
            ingress_device: networks.ingress_device(),
            enforces_firewall: networks.netns().is_private(),
            statuses,
        };
        if update.primary.is_stored && (update.projects.is_stored || update.has_stored_routes(Source::Primary)) {
            proxy.configure_stored(stored_proxy_config(&update.assignments, local));
        } else {
            let outage = isolation(routed, unreachable);
            proxy.configure(model::proxy::ProxyConfig { outage, ..proxy_config(routed, local) });
        }
    }

    fn mark_submitted(&self, update: &ManagerUpdates) {
        let last = *self.submitted.borrow();
        if last.primary != update.primary.message || last.projects != update.projects.message {
            self.submitted.send_replace(Submitted {
                primary: update.primary.message,
                projects: update.projects.message,
                request: self.node.networks.last_request(),
            });
        }
    }
}

/// Returns the parts of the assignments that determine the node's network configuration.
fn network_inputs(of: &Assignments) -> impl PartialEq {
    let proxy = (of.proxy_ports, &of.edge);

    // A project's endpoints list no tasks. Its aliases come from each revision, and its named endpoints from each task.
    let is_named = |task: &model::Task| of.endpoints.get(&task.service).is_some_and(|it| !it.named.is_empty());
    let tasks = of.tasks.values().filter(|task| task.is_compose_container());
    let tasks = BTreeSet::from_iter(tasks.map(|it| (it.service, it.spec_version, is_named(it).then_some(it.id))));

    (of.data_path_port, proxy, &of.firewall, &of.networks, &of.endpoints, &of.peers, &of.peer_endpoints, tasks)
}

/// Emits `create` and `destroy` events for the networks that were added to or removed from the node's assignments.
fn emit_network_events(events: &Events, before: &Assignments, now: &Assignments) {
    let emit = |action: &str, network: &model::NetworkAssignment| {
        let attributes = [("name", network.name.clone()), ("type", network.driver.clone())];
        events.record(EventType::Network, action, network.id.to_string(), &attributes);
    };
    let only = |these: &Assignments, others: &Assignments, action: &str| {
        let alone = these.networks.values().filter(|network| !others.networks.contains_key(&network.id));
        alone.for_each(|network| emit(action, network));
    };
    only(before, now, "destroy");
    only(now, before, "create");
}

//! Creates and removes local-scope networks, and connects containers to networks or disconnects them.

use std::time::Duration;

use model::event::EventType;
use model::ipam::CreateNetwork;
use model::{AttachmentSpec, ContainerId, LocalNetwork, NetworkMode};

use super::entry::Entry;
use super::links::resolve_links;
use super::{ContainerManager, ContainerManagerInner, State};
use crate::network::NetworkView;
use crate::record::{ContainerRecord, ContainerView};
use crate::task::{ContainerState, StateMachine};
use crate::{Error, Result};

/// How long creating or removing a network waits for the kernel to follow. The change completes even after that.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

impl ContainerManager {
    /// Creates a local-scope network, and returns it with warnings for the user. The network is on disk and its gateway
    /// address exists when this returns.
    ///
    /// # Errors
    /// See [`Networks::create`](crate::network::Networks::create).
    pub async fn create_network(&self, request: CreateNetwork) -> Result<(LocalNetwork, Vec<String>)> {
        let (network, warnings) = self.shared.executor.networks().create(request)?;
        if let Err(error) = self.shared.db.create_network(&network).await {
            self.shared.executor.networks().remove_local(network.id);
            // The database retries a failed write.
            self.shared.db.delete_network(network.id);
            return Err(error);
        }

        self.reattach_stranded();
        // As in Docker, the bridge exists on return, so that a script can add routes and firewall rules for it.
        self.shared.executor.networks().wait_attempted(APPLY_TIMEOUT).await;
        self.shared.emit_network_event("create", &NetworkView::local(&network), None);
        Ok((network, warnings))
    }

    /// Creates local-scope networks in place of those with the same names, and returns warnings for the user. A stopped
    /// container finds a network of its name at every moment, even after a crash.
    ///
    /// # Errors
    /// Returns [`Error::NetworkInUse`], or an error of [`Networks::replace`](crate::network::Networks::replace).
    pub async fn replace_networks(&self, requests: Vec<CreateNetwork>) -> Result<Vec<String>> {
        let networks = self.shared.executor.networks();
        let old = networks.replaced_by(&requests);
        let (new, warnings) = {
            let state = self.shared.state.lock();
            old.iter().try_for_each(|view| check_unused(&state, view, StateMachine::is_active))?;
            networks.replace(requests)?
        };

        self.shared.db.replace_networks(old.iter().map(|view| view.network.id), &new);
        old.iter().for_each(|view| self.shared.emit_network_event("destroy", view, None));
        new.iter().for_each(|network| self.shared.emit_network_event("create", &NetworkView::local(network), None));

        self.shared.db.flush().await?;
        networks.wait_attempted(APPLY_TIMEOUT).await;
        Ok(warnings)
    }

    /// Removes a local-scope network and returns its name.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchNetwork`] or [`Error::PredefinedNetwork`]. Returns [`Error::NetworkInUse`] if a running
    /// container is connected to the network.
    pub async fn remove_network(&self, text: &str) -> Result<String> {
        let view = self.shared.executor.networks().find(text)?;
        let name = view.network.name.clone();
        if view.is_predefined() {
            return Err(Error::PredefinedNetwork(name));
        }

        if view.assigned {
            let reason =
                "this is a cluster network: remove it on a manager, or with the stack or project that it belongs to"
                    .into();
            return Err(Error::Network { name, reason });
        }

        self.remove_network_if_unused(&view)?;
        self.shared.db.flush_removal().await?;
        self.shared.executor.networks().wait_attempted(APPLY_TIMEOUT).await;
        Ok(name)
    }

    /// Removes the local-scope networks that match `wanted` and have no running containers. Returns their names.
    ///
    /// # Errors
    /// Returns [`Error::Database`] if the change cannot be saved.
    pub async fn prune_networks(&self, wanted: impl Fn(&LocalNetwork) -> bool) -> Result<Vec<String>> {
        let mut removed = Vec::new();
        for view in self.shared.executor.networks().list() {
            // As in Docker, a config-only network stays, because a task may need it at any time.
            if view.is_predefined() || view.assigned || view.network.is_config_only() || !wanted(&view.network) {
                continue;
            }
            if self.remove_network_if_unused(&view).is_ok() {
                removed.push(view.network.name);
            }
        }

        self.shared.db.flush_removal().await?;
        self.shared.executor.networks().wait_attempted(APPLY_TIMEOUT).await;
        removed.sort();
        Ok(removed)
    }

    /// Removes a network unless containers are running on it. Holds the container state lock, so that no container can
    /// connect in between.
    fn remove_network_if_unused(&self, view: &NetworkView) -> Result<()> {
        let state = self.shared.state.lock();
        let is_user = |machine: &StateMachine| machine.is_active() || machine.is_held();
        check_unused(&state, view, is_user)?;

        if view.network.is_config_only() {
            let config = view.network.name.clone();
            // A swarm network needs its settings only while it has containers here, so a node can correct them.
            let needs_it = |other: &NetworkView| {
                other.network.config_from.as_ref() == Some(&config)
                    && (!other.assigned || check_unused(&state, other, is_user).is_err())
            };
            if let Some(other) = self.shared.executor.networks().list().into_iter().find(needs_it) {
                return Err(Error::ConfigNetworkInUse { config, network: other.network.name });
            }
        }

        self.delete_network(view);
        Ok(())
    }

    /// Removes a local network, even if it is in use.
    pub(super) fn delete_network(&self, view: &NetworkView) {
        self.shared.executor.networks().remove_local(view.network.id);
        self.shared.db.delete_network(view.network.id);
        self.shared.emit_network_event("destroy", view, None);
    }

    /// Connects a container to a network. If the container is running, the change takes effect immediately. As in
    /// Docker, connecting a stopped container again replaces its settings for that network.
    ///
    /// # Errors
    /// Returns [`Error::AlreadyConnected`] or [`Error::NoSuchNetwork`], or fails if no address is available. Nothing is
    /// changed on error.
    pub async fn connect_network(&self, id: ContainerId, spec: AttachmentSpec) -> Result<()> {
        let _claimed = self.shared.claim_for(id, &spec).await?;
        self.change_networks(id, |shared, state, record| {
            let networks = shared.executor.networks();
            let view = networks.find(&spec.network)?;
            let name = view.network.name;
            if record.network == NetworkMode::Host || record.network.is_shared() || name == "host" || name == "none" {
                let reason = "the network modes host, container and none cannot be combined with other networks".into();
                return Err(Error::Network { name, reason });
            }

            let mut specs = record.network.attachments().to_vec();
            let existing = specs.iter().position(|other| other.network == name);
            if existing.is_some() && (record.is_balanced() || state.get(id)?.machine.is_active()) {
                return Err(Error::AlreadyConnected { container: record.name.clone(), network: name });
            }

            let spec = AttachmentSpec { network: name, local: !view.assigned, ..spec.clone() };
            if let Some(index) = existing {
                let interface_name = spec.interface_name.or(specs[index].interface_name.take());
                specs[index] = AttachmentSpec { interface_name, ..spec };
            } else {
                pin_interface_names(&mut specs, networks.interface_names(record));
                specs.push(spec);
            }

            specs.sort_by_key(|spec| std::cmp::Reverse(spec.gateway_priority));
            record.network = resolve_links(state, NetworkMode::Networks(specs))?;
            networks.allocate_addresses(record, &state.entries.held_addresses(id))?;
            Ok(())
        })
        .await
    }

    /// Disconnects a container from a network. If the container is running, the change takes effect immediately.
    ///
    /// # Errors
    /// Returns [`Error::NotConnected`] or [`Error::SetByService`].
    pub async fn disconnect_network(&self, id: ContainerId, network: &str) -> Result<()> {
        let assigned = self.shared.executor.contents().borrow().clone();
        self.change_networks(id, |shared, _, record| {
            let networks = shared.executor.networks();
            // A deleted network may still be in the record, so fall back to the given name.
            let found = networks.find(network).ok().map(|view| view.network);
            let name = found.as_ref().map_or(network, |network| &network.name).to_owned();

            let task = record.task.filter(|_| record.is_balanced()).and_then(|task| assigned.tasks.get(&task.task));
            if task.is_some_and(|task| task.spec.network.attachments().iter().any(|on| on.network == name)) {
                return Err(Error::SetByService { name: record.name.clone(), setting: "networks" });
            }

            let mut specs = record.network.attachments().to_vec();
            pin_interface_names(&mut specs, networks.interface_names(record));
            let before = specs.len();
            specs.retain(|spec| spec.network != name);
            if specs.len() == before {
                return Err(Error::NotConnected { container: record.name.clone(), network: name });
            }
            let is_standalone = !record.is_balanced();
            let kept = |id| {
                specs.iter().any(|spec| {
                    networks.get_by_name(&spec.network, is_standalone || spec.local).is_some_and(|n| n.id == id)
                })
            };
            record.attachments.retain(|attachment| kept(attachment.network));
            record.network = if specs.is_empty() { NetworkMode::None } else { NetworkMode::Networks(specs) };
            Ok(())
        })
        .await
    }

    /// Gives new addresses, in the background, to the running containers whose overlay network has been replaced, or
    /// has other address blocks for this node. That happens to those that outlast `swarm leave` or a restore.
    pub(super) fn reattach_stranded(&self) {
        let is_stranded = |entry: &&Entry| {
            matches!(entry.machine.state(), ContainerState::Running { .. })
                && self.shared.executor.networks().is_stranded(&entry.record)
        };
        let stranded =
            Vec::from_iter(self.shared.state.lock().entries.values().filter(is_stranded).map(|it| it.record.id));

        for id in stranded {
            let containers = self.clone();
            self.shared.spawn(async move {
                let reattached = containers.change_networks(id, |shared, state, record| {
                    shared.allocate_or_defer(state, record, &state.entries.held_addresses(id))
                });
                if let Err(error) = reattached.await {
                    tracing::warn!(container = %id.short(), %error, "failed to attach the container to its networks again");
                }
            });
        }
    }

    /// Applies a network change to a container's record and, if the container is running, to the kernel and its `/etc`
    /// files. The change is rolled back if any step fails, and waits if the node needs another address block.
    async fn change_networks(
        &self,
        id: ContainerId,
        change: impl Fn(&ContainerManagerInner, &State, &mut ContainerRecord) -> Result<()>,
    ) -> Result<()> {
        let mut wait = self.shared.address_wait();
        while let Err(error) = self.change_networks_once(id, &change).await {
            wait.before_retry(error).await?;
        }
        Ok(())
    }

    async fn change_networks_once(
        &self,
        id: ContainerId,
        change: impl FnOnce(&ContainerManagerInner, &State, &mut ContainerRecord) -> Result<()>,
    ) -> Result<()> {
        let shared = &self.shared;
        let networks = shared.executor.networks();
        // Prevent the container from starting or exiting during the change.
        let lock = networks.lock(id);
        let _held = lock.lock().await;
        let (before, record) = {
            let mut state = shared.state.lock();
            let before = state.get(id)?.record.clone();
            let mut record = before.clone();
            change(shared, &state, &mut record)?;
            if record == before {
                return Ok(());
            }

            if let Some(entry) = state.entries.get_mut(&id) {
                entry.record.network = record.network.clone();
                entry.record.attachments = record.attachments.clone();
                entry.record.address_version = record.address_version;
            }
            (before, record)
        };

        let is_connected =
            |it: &StateMachine| matches!(it.state(), ContainerState::Running { .. }) || it.round().is_some();
        let runs = is_connected(&shared.state.lock().get(id)?.machine);
        if let Err(error) = shared.commit_networks(&before, &record, runs).await {
            shared.restore_networks(&before).await;
            return Err(error);
        }

        if runs {
            for (action, on, other) in [("disconnect", &before, &record), ("connect", &record, &before)] {
                let changed = on.attachments.iter().map(|attachment| attachment.network);
                let changed = changed.filter(|network| other.attachments.iter().all(|kept| kept.network != *network));
                changed.for_each(|network| shared.emit_endpoint_event(action, &network.to_string(), id));
            }
        }

        // The task's status has the addresses that routes use.
        shared.dispatch(id, crate::task::Event::Tick);
        shared.notify_changed(id, false);
        Ok(())
    }

    /// Returns the running containers on a network, including their addresses.
    pub fn endpoints(&self, view: &NetworkView) -> Vec<ContainerView> {
        let state = self.shared.state.lock();
        let attached = state.entries.values().filter(|entry| is_attached(&entry.record, view));
        attached.map(|entry| self.view(&state, entry)).filter(ContainerView::is_up).collect()
    }
}

fn check_unused(state: &State, view: &NetworkView, is_user: fn(&StateMachine) -> bool) -> Result<()> {
    let users = state.entries.values().filter(|entry| is_user(&entry.machine) && is_attached(&entry.record, view));
    let containers = Vec::from_iter(users.map(|entry| entry.record.name.clone()));
    if containers.is_empty() {
        Ok(())
    } else {
        Err(Error::NetworkInUse { name: view.network.name.clone(), containers })
    }
}

impl ContainerManagerInner {
    /// Applies a container's changed attachments to the kernel, the database and, if it `runs`, its `/etc` files.
    async fn commit_networks(&self, before: &ContainerRecord, after: &ContainerRecord, runs: bool) -> Result<()> {
        self.executor.networks().reconnect(after).await?;
        let saved = self.state.lock().get(after.id)?.record.clone();
        self.db.create_container(&saved, &[]).await?;
        if runs { self.executor.update_network_files(before, after).await } else { Ok(()) }
    }

    /// Undoes the steps of a failed [`Self::commit_networks`].
    async fn restore_networks(&self, before: &ContainerRecord) {
        if let Some(entry) = self.state.lock().entries.get_mut(&before.id) {
            entry.record.network.clone_from(&before.network);
            entry.record.attachments.clone_from(&before.attachments);
            // The database retries a failed write, so the change must be overwritten.
            self.db.save_container(&entry.record);
        }
        if let Err(error) = self.executor.networks().reconnect(before).await {
            tracing::warn!(container = %before.name, %error, "failed to restore the container's networks");
        }
    }

    /// Emits `connect` or `disconnect` for a container. `network` is a name or an ID.
    pub(super) fn emit_endpoint_event(&self, action: &str, network: &str, container: ContainerId) {
        match self.executor.networks().find(network) {
            Ok(view) => self.emit_network_event(action, &view, Some(container)),
            // The managers may withdraw a network before its last container has exited.
            Err(_) => {
                self.event_log.record(EventType::Network, action, network, &[("container", container.to_string())])
            }
        }
    }

    fn emit_network_event(&self, action: &str, view: &NetworkView, container: Option<ContainerId>) {
        let mut attributes = vec![("name", view.network.name.clone()), ("type", view.driver.to_owned())];
        attributes.extend(container.map(|container| ("container", container.to_string())));
        self.event_log.record(EventType::Network, action, view.network.id.to_string(), &attributes);
    }
}

/// Stores each attachment's current interface name, so that no interface is renamed while the container runs.
fn pin_interface_names(specs: &mut [AttachmentSpec], names: Vec<String>) {
    for (spec, name) in specs.iter_mut().zip(names) {
        spec.interface_name.get_or_insert(name);
    }
}

fn is_attached(record: &ContainerRecord, view: &NetworkView) -> bool {
    record.attachments.iter().any(|attachment| attachment.network == view.network.id)
}

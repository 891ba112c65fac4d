//! Filters the lists of tasks, services, nodes and networks, and splits them into [pages](api::pages).

use std::collections::{BTreeMap, BTreeSet};

use api::control::{
    GetClusterRequest, ListNetworksRequest, ListNetworksResponse, ListServicesRequest, ListServicesResponse,
    ListTasksRequest, ListTasksResponse,
};
use api::pages::{Page, position};
use api::types;
use model::{
    ErrorText, Network, NetworkId, Node, NodeId, NodeState, Service, ServiceId, SlotKey, Task, TaskCounts, TaskId,
    Timestamp,
};
use tonic::Status;

use super::{parse, pending_reason};
use crate::nodes::orphaned::OrphanDelay;
use crate::state::{State, ids_with_prefix};

/// The largest number of tasks of one slot that are kept on the same page.
const SLOT_TASKS_MAX: usize = 32;

fn encode<M: Clone, W: From<M>>(object: &M) -> Option<W> {
    Some(W::from(object.clone()))
}

fn slot_of(task: &Task) -> (ServiceId, SlotKey) {
    (task.service, task.slot_key())
}

/// Returns `SERVICE.SLOT`, followed by `/TASK` if the slot's history may be too large for one page.
fn task_token(state: &State, task: &Task) -> String {
    let slot = match task.slot_key() {
        SlotKey::Slot(slot) => format!("{}.{slot}", task.service),
        SlotKey::Node(node) => format!("{}.{node}", task.service),
    };
    let is_long = state.tasks_in_slot(task.service, task.slot_key()).nth(SLOT_TASKS_MAX).is_some();
    if is_long { format!("{slot}/{}", task.id) } else { slot }
}

fn parse_task_token(token: &str) -> Option<((ServiceId, SlotKey), TaskId)> {
    let (token, task) = match token.split_once('/') {
        Some((slot, task)) => (slot, task.parse::<TaskId>().ok()?),
        None => (token, TaskId::from_random(u128::MAX)),
    };

    let (service, slot) = token.split_once('.')?;
    let slot = slot.parse().map(SlotKey::Node).or_else(|_| slot.parse().map(SlotKey::Slot));
    Some(((service.parse().ok()?, slot.ok()?), task))
}

/// Returns whether `wanted` contains `name` or a prefix of `id`.
fn is_named(wanted: &BTreeSet<&str>, name: &str, id: &str) -> bool {
    wanted.contains(name) || (1..=id.len()).any(|length| wanted.contains(&id[..length]))
}

/// Returns the services of `stack`, or of the whole cluster. If there are `candidates`, looks only at those.
fn service_ids(state: &State, stack: Option<&str>, candidates: Option<BTreeSet<ServiceId>>) -> BTreeSet<ServiceId> {
    let is_member = |it: &&Service| stack.is_none() || it.spec.stack.as_ref().map(|it| it.stack.as_str()) == stack;
    let services: Box<dyn Iterator<Item = &Service>> = match (&candidates, stack) {
        (Some(ids), _) => Box::new(ids.iter().filter_map(|id| state.services.get(id))),
        (None, Some(stack)) => Box::new(state.services_owned_by(stack)),
        (None, None) => Box::new(state.services.values()),
    };
    services.filter(is_member).map(|service| service.id).collect()
}

/// Returns the services that have one of `names`, or whose ID starts with one.
fn named_services(state: &State, names: &[String]) -> BTreeSet<ServiceId> {
    let mut ids = BTreeSet::new();
    for name in BTreeSet::from_iter(names).into_iter().filter(|name| !name.is_empty()) {
        ids.extend(state.service_named(name).map(|service| service.id));
        ids.extend(ids_with_prefix(&state.services, name));
    }
    ids
}

/// Returns a page of tasks. `delays` is called only if one of them is on a node that is down.
pub fn tasks(
    state: &State,
    request: &ListTasksRequest,
    delays: impl FnOnce() -> BTreeMap<TaskId, OrphanDelay>,
) -> Result<ListTasksResponse, Status> {
    let after = position(request.page_token.as_deref(), parse_task_token)?;
    let nodes = request.nodes.iter().map(|id| parse(id)).collect::<Result<BTreeSet<NodeId>, _>>()?;
    let named = request.services.iter().map(|id| parse(id)).collect::<Result<BTreeSet<ServiceId>, _>>()?;
    let mut services = service_ids(state, request.stack.as_deref(), (!named.is_empty()).then_some(named));
    services.retain(|id| after.is_none_or(|((first, _), _)| *id >= first));

    let is_on_nodes = |task: &Task| task.node.or(task.pinned_node).is_some_and(|node| nodes.contains(&node));
    let candidates: Box<dyn Iterator<Item = &Task>> = if nodes.is_empty() {
        // The previous page may have ended within a large service.
        let begun = after.filter(|((service, _), _)| services.remove(service));
        let rest = begun.into_iter().flat_map(|((service, slot), task)| state.tasks_after(service, (slot, task)));
        Box::new(rest.chain(services.iter().flat_map(|id| state.tasks_of(*id))))
    } else {
        let assigned = nodes.iter().flat_map(|node| state.tasks_on(*node)).map(|task| &**task);
        let found = assigned.chain(state.unassigned_tasks().filter(|task| is_on_nodes(task)));
        let slots = BTreeSet::from_iter(found.filter(|task| services.contains(&task.service)).map(slot_of));
        let tasks = slots.into_iter().flat_map(|(service, slot)| state.tasks_in_slot(service, slot));
        Box::new(tasks.filter(|task| request.whole_slots || is_on_nodes(task)))
    };
    let selected = candidates.skip_while(|task| Some((slot_of(task), task.id)) <= after).filter(|task| {
        request.prefix.as_ref().is_none_or(|it| task.name.starts_with(it) || task.id.to_string().starts_with(it))
    });
    let page = Page::<&Task, types::Task>::fill(
        selected,
        request.page_token.is_some(),
        |task| task_token(state, task),
        encode,
    );

    let mut response = ListTasksResponse::default();
    for (task, reason) in waiting(state, &page.objects, delays) {
        pending_reason::write(task, &reason, &mut response.waiting, &mut response.public_waiting);
    }
    Ok(ListTasksResponse { tasks: page.encoded, next_page_token: page.next_token, ..response })
}

fn waiting(
    state: &State,
    tasks: &[&Task],
    delays: impl FnOnce() -> BTreeMap<TaskId, OrphanDelay>,
) -> BTreeMap<TaskId, ErrorText> {
    let reasons = pending_reason::explain(state, tasks.iter().copied());
    let mut waiting = BTreeMap::from_iter(reasons.into_iter().map(|(id, reason)| (id, reason.text)));
    if tasks.iter().filter_map(|task| state.nodes.get(&task.node?)).any(|node| node.state == NodeState::Down) {
        let delays = delays();
        let delayed = tasks.iter().filter_map(|task| delays.get_key_value(&task.id));
        waiting.extend(delayed.map(|(id, delay)| (*id, ErrorText::public(delay.to_string()))));
    }
    waiting
}

/// Returns a page of services.
pub fn services(state: &State, request: &ListServicesRequest, now: Timestamp) -> Result<ListServicesResponse, Status> {
    let after: Option<ServiceId> = position(request.page_token.as_deref(), |token| token.parse().ok())?;
    let named = (!request.names.is_empty()).then(|| named_services(state, &request.names));
    let ids = service_ids(state, request.stack.as_deref(), named).into_iter().filter(|id| Some(*id) > after);
    let selected = ids.filter_map(|id| state.services.get(&id));
    let page =
        Page::<&Service, types::Service>::fill(selected, request.page_token.is_some(), |it| it.id.to_string(), encode);
    let is_running = |task: &Task| task.counts_as_running(task.node.and_then(|id| state.nodes.get(&id)), now);
    let counts = page.objects.iter().filter(|_| request.count_tasks).map(|service| {
        let tasks = Vec::from_iter(state.tasks_of(service.id));
        (service.id.to_string(), TaskCounts::new(service, &tasks, is_running).into())
    });
    Ok(ListServicesResponse { counts: counts.collect(), services: page.encoded, next_page_token: page.next_token })
}

/// Returns a page of nodes, and the token of the next page.
pub fn nodes(state: &State, request: &GetClusterRequest) -> Result<(Vec<types::Node>, Option<String>), Status> {
    let after: Option<NodeId> = position(request.page_token.as_deref(), |token| token.parse().ok())?;
    let selected: Vec<&Node> = match &request.nodes {
        None => state.nodes.values().collect(),
        Some(filter) => {
            // IDs sort like their text.
            let names = BTreeSet::from_iter(filter.names.iter().map(String::as_str));
            let by_id = names.iter().map(|name| state.nodes.get(&name.parse::<NodeId>().ok()?));
            let matches = |node: &&Node| is_named(&names, &node.description.hostname, &node.id.to_string());
            by_id.collect::<Option<_>>().unwrap_or_else(|| state.nodes.values().filter(matches).collect())
        }
    };

    let selected = selected.into_iter().filter(|node| Some(node.id) > after);
    let page =
        Page::<&Node, types::Node>::fill(selected, request.page_token.is_some(), |node| node.id.to_string(), encode);
    Ok((page.encoded, page.next_token))
}

/// Returns a page of the networks of a stack, or of all networks.
pub fn networks(state: &State, request: &ListNetworksRequest) -> Result<ListNetworksResponse, Status> {
    let after: Option<NetworkId> = position(request.page_token.as_deref(), |token| token.parse().ok())?;
    let selected = state.networks.values().filter(|it| request.stack.is_none() || it.spec.stack == request.stack);
    let selected = selected.filter(|it| Some(it.id) > after);

    let encode = |it: &Network| if request.omit_leases { Some(without_leases(it)) } else { encode(it) };
    let page = Page::<&Network, _>::fill(selected, request.page_token.is_some(), |it| it.id.to_string(), encode);
    Ok(ListNetworksResponse { networks: page.encoded, next_page_token: page.next_token })
}

/// Encodes a network without its leases.
pub fn without_leases(network: &Network) -> types::Network {
    let Network { id, meta, spec, subnets, leases: _, claims } = network;
    let leases = Default::default();
    Network { id: *id, meta: *meta, spec: spec.clone(), subnets: subnets.clone(), leases, claims: claims.clone() }
        .into()
}

#[cfg(test)]
mod tests {
    use api::control::NodeFilter;
    use api::pages::PAGE_BYTES;
    use model::{NodeDescription, ServiceMode, ServiceSpec};

    use super::*;
    use crate::state::Command;
    use crate::test_fixture::{TestCluster, description, node, replicas, rolling, stack};

    /// Returns a cluster in which four services, tasks or nodes fill a page.
    fn bulky() -> TestCluster {
        let padding = BTreeMap::from([("padding".to_owned(), "x".repeat(PAGE_BYTES / 4))]);
        let mut world = TestCluster::new(0);
        for id in 1..=6 {
            let description = NodeDescription { hostname: format!("n-{id}"), labels: padding.clone(), ..description() };
            world.apply([Command::RegisterNode { node: node(id), description }]);
        }

        let services = ["a", "b", "c", "d", "e"].map(|key| {
            let mode = if key == "a" { ServiceMode::Global } else { replicas(3) };
            let mut spec = ServiceSpec { mode, ..rolling(key, |_| ()) };
            spec.container.labels = padding.clone();
            spec
        });

        world.up(stack(services)).unwrap();
        world.finish();
        world.update("b", |spec| spec.container.image = "next".into());
        world.finish();
        world
    }

    fn pages<T>(fetch: impl Fn(Option<String>) -> (Vec<T>, Option<String>)) -> Vec<Vec<T>> {
        let next = |(_, token): &(Vec<T>, Option<String>)| token.is_some().then(|| fetch(token.clone()));
        std::iter::successors(Some(fetch(Some(String::new()))), next).map(|(page, _)| page).collect()
    }

    #[test]
    fn task_pages_equal_a_scan_with_the_same_filter() {
        let world = bulky();
        let state = &world.state;
        let some = world.live("b").remove(0);
        let check = |request: ListTasksRequest, is_wanted: &dyn Fn(&Task) -> bool| {
            let pages = pages(|page_token| {
                let page = tasks(state, &ListTasksRequest { page_token, ..request.clone() }, BTreeMap::new).unwrap();
                (page.tasks.into_iter().map(|task| task.id).collect(), page.next_page_token)
            });
            assert!(pages.iter().all(|page| page.len() <= 5), "{pages:?}");
            let mut listed = pages.concat();
            listed.sort();
            let expected =
                Vec::from_iter(state.tasks.in_order().filter(|it| is_wanted(it)).map(|it| it.id.to_string()));
            assert_eq!(listed, expected, "{request:?}");
            assert_eq!(tasks(state, &request, BTreeMap::new).unwrap().tasks.len(), expected.len(), "without paging");
        };

        let all = ListTasksRequest::default;
        let nodes = vec![some.node.unwrap().to_string()];
        check(all(), &|_| true);
        check(ListTasksRequest { stack: Some("other".into()), ..all() }, &|_| false);
        check(ListTasksRequest { services: vec![some.service.to_string()], ..all() }, &|it| it.service == some.service);
        check(ListTasksRequest { prefix: Some(some.name.clone()), ..all() }, &|it| it.id == some.id);
        check(ListTasksRequest { prefix: Some(some.id.to_string()[..20].into()), ..all() }, &|it| it.id == some.id);
        check(ListTasksRequest { nodes: nodes.clone(), ..all() }, &|it| it.node == some.node);
        check(ListTasksRequest { nodes, whole_slots: true, ..all() }, &|task| {
            state.tasks_in_slot(task.service, task.slot_key()).any(|it| it.node == some.node)
        });
        assert!(tasks(state, &ListTasksRequest { page_token: Some("é.1".into()), ..all() }, BTreeMap::new).is_err());
    }

    #[test]
    fn services_and_nodes_are_paged_and_filtered() {
        let world = bulky();
        let running = |names: Vec<String>| {
            pages(|page_token| {
                let request = ListServicesRequest { stack: None, page_token, names: names.clone(), count_tasks: true };
                let page = services(&world.state, &request, world.now).unwrap();
                (page.services.iter().map(|it| page.counts[&it.id].running).collect(), page.next_page_token)
            })
        };

        let all = running(Vec::new());
        assert_eq!((all.len(), all.concat().iter().sum::<u64>()), (2, 18));
        assert_eq!(running(vec![world.service("a").spec.name.clone()]), [[6]]);
        assert_eq!(running(vec![world.service("b").id.to_string()[..20].into()]), [[3]]);

        let sizes = |names: Option<Vec<String>>| {
            let request =
                |page_token| GetClusterRequest { page_token, nodes: names.clone().map(|names| NodeFilter { names }) };
            Vec::from_iter(pages(|token| nodes(&world.state, &request(token)).unwrap()).iter().map(Vec::len))
        };
        assert_eq!(sizes(None), [4, 2]);
        assert_eq!(sizes(Some(Vec::new())), [0]);
        assert_eq!(sizes(Some((1..=5).rev().map(|id| node(id).to_string()).collect())), [4, 1]);
        assert_eq!(sizes(Some(vec!["n-2".into(), node(3).to_string(), "n-".into()])), [2]);
    }
}

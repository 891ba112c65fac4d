//! Reads the lists of the API page by page.

use std::collections::BTreeMap;

use model::{Network, Node, Service, Task, TaskCounts};
use tonic::Status;

use super::PolicyChannel;
use crate::control::control_client::ControlClient;
use crate::control::{
    self, GetClusterRequest, GetClusterResponse, ListConfigsRequest, ListNetworksRequest, ListSecretsRequest,
    ListServicesRequest, ListTasksRequest, NodeFilter, WatchAuditLogRequest,
};
use crate::node::node_client::NodeClient;
use crate::node::{Container, ListContainersRequest};
use crate::{Error, types};

/// Calls a list RPC for each page, and returns the items of one field of all responses.
macro_rules! all_pages {
    ($client:ident.$method:ident($request:expr).$field:ident) => {{
        let mut next = $request;
        let mut items = Vec::new();
        next.page_token = Some(String::new());
        while next.page_token.is_some() {
            let page = $client.$method(next.clone()).await?.into_inner();
            items.extend(page.$field);
            next.page_token = page.next_page_token;
        }
        items
    }};
}

/// The result of [`ControlClient::tasks`].
#[derive(Debug, Default)]
pub struct TaskList {
    /// The tasks, ordered by ID.
    pub tasks: Vec<Task>,
    /// The reason why a task waits, by task ID.
    pub waiting: BTreeMap<String, String>,
}

/// Converts tasks to the model. Consecutive tasks share equal specs, which are most of their size.
///
/// # Errors
/// Fails if a task is invalid.
pub fn decode_tasks(tasks: Vec<types::Task>) -> Result<Vec<Task>, Error> {
    append_tasks(Vec::with_capacity(tasks.len()), tasks)
}

fn append_tasks(mut decoded: Vec<Task>, tasks: Vec<types::Task>) -> Result<Vec<Task>, Error> {
    for task in tasks {
        let mut task = Task::try_from(task)?;
        if let Some(same) = decoded.iter().rev().take(8).find(|other| other.spec == task.spec) {
            task.spec = same.spec.clone();
        }
        decoded.push(task);
    }
    Ok(decoded)
}

impl ControlClient<PolicyChannel> {
    /// Returns the tasks that `request` selects.
    pub async fn tasks(&mut self, mut request: ListTasksRequest) -> Result<TaskList, Status> {
        let mut list = TaskList::default();
        request.page_token = Some(String::new());
        while request.page_token.is_some() {
            let page = self.list_tasks(request.clone()).await?.into_inner();
            list.tasks = append_tasks(list.tasks, page.tasks)?;
            list.waiting.extend(page.waiting);
            request.page_token = page.next_page_token;
        }
        list.tasks.sort_by_cached_key(|task| task.id);
        Ok(list)
    }

    /// Returns the services that `request` selects, ordered by ID.
    pub async fn services(&mut self, request: ListServicesRequest) -> Result<Vec<Service>, Status> {
        Ok(self.service_pages(request).await?.into_iter().map(|(service, _)| service).collect())
    }

    /// Returns the services of `stack`, or all services, with their task counts.
    pub async fn counted_services(&mut self, stack: Option<String>) -> Result<Vec<(Service, TaskCounts)>, Status> {
        self.service_pages(ListServicesRequest { stack, count_tasks: true, ..Default::default() }).await
    }

    async fn service_pages(&mut self, mut request: ListServicesRequest) -> Result<Vec<(Service, TaskCounts)>, Status> {
        let mut services = BTreeMap::new();
        request.page_token = Some(String::new());
        while request.page_token.is_some() {
            let mut page = self.list_services(request.clone()).await?.into_inner();
            for service in page.services {
                let counts = TaskCounts::from(page.counts.remove(&service.id).unwrap_or_default());
                let service = Service::try_from(service)?;
                services.insert(service.id, (service, counts));
            }
            request.page_token = page.next_page_token;
        }
        Ok(services.into_values().collect())
    }

    /// Returns the cluster's networks without their leases.
    pub async fn networks(&mut self) -> Result<Vec<Network>, Status> {
        let request = ListNetworksRequest { omit_leases: true, ..Default::default() };
        let networks: Vec<types::Network> = all_pages!(self.list_networks(request).networks);
        Ok(networks.into_iter().map(Network::try_from).collect::<Result<_, Error>>()?)
    }

    /// Returns all secrets, without their payloads.
    pub async fn secrets(&mut self) -> Result<Vec<types::Secret>, Status> {
        Ok(all_pages!(self.list_secrets(ListSecretsRequest::default()).secrets))
    }

    /// Returns all configs, without their payloads.
    pub async fn configs(&mut self) -> Result<Vec<types::Config>, Status> {
        Ok(all_pages!(self.list_configs(ListConfigsRequest::default()).configs))
    }

    /// Returns the audit events since the time `since`, in Unix nanoseconds, and after the state version `after`.
    pub async fn audit_events(&mut self, since: i64, after: u64) -> Result<Vec<types::AuditEvent>, Status> {
        let request = WatchAuditLogRequest { since: Some(since), after, follow: false };
        let mut stream = self.watch_audit_log(request).await?.into_inner();
        let mut events = Vec::new();
        while let Some(event) = stream.message().await? {
            events.push(event);
        }
        Ok(events)
    }

    /// Returns all nodes.
    pub async fn nodes(&mut self) -> Result<Vec<Node>, Status> {
        let nodes = self.cluster_with_all_nodes().await?.nodes;
        Ok(nodes.into_iter().map(Node::try_from).collect::<Result<_, Error>>()?)
    }

    /// Returns the cluster without its nodes.
    pub async fn cluster(&mut self) -> Result<GetClusterResponse, Status> {
        self.cluster_with_nodes(Vec::new()).await
    }

    /// Returns the cluster and the nodes with these hostnames, IDs or ID prefixes.
    pub async fn cluster_with_nodes(&mut self, names: Vec<String>) -> Result<GetClusterResponse, Status> {
        // This keeps the request below the size limit for viewers.
        let is_short = names.len() <= 1000;
        self.cluster_pages(is_short.then_some(NodeFilter { names })).await
    }

    /// Returns the cluster and all its nodes.
    pub async fn cluster_with_all_nodes(&mut self) -> Result<GetClusterResponse, Status> {
        self.cluster_pages(None).await
    }

    async fn cluster_pages(&mut self, nodes: Option<NodeFilter>) -> Result<GetClusterResponse, Status> {
        let request = |token| GetClusterRequest { page_token: Some(token), nodes: nodes.clone() };
        let mut all = self.get_cluster(request(String::new())).await?.into_inner();
        while let Some(token) = all.next_page_token.take() {
            let page = self.get_cluster(request(token)).await?.into_inner();
            all.nodes.extend(page.nodes);
            all.next_page_token = page.next_page_token;
        }
        Ok(all)
    }
}

impl NodeClient<PolicyChannel> {
    /// Returns the containers that `request` selects, newest first.
    pub async fn containers(&mut self, request: ListContainersRequest) -> Result<Vec<Container>, Status> {
        Ok(all_pages!(self.list_containers(request).containers))
    }
}

impl From<TaskCounts> for control::TaskCounts {
    fn from(TaskCounts { running, desired, completed, ready_canaries }: TaskCounts) -> Self {
        let [running, desired, completed, ready_canaries] =
            [running, desired, completed, ready_canaries].map(|count| count as u64);
        Self { running, desired, completed, ready_canaries }
    }
}

impl From<control::TaskCounts> for TaskCounts {
    fn from(control::TaskCounts { running, desired, completed, ready_canaries }: control::TaskCounts) -> Self {
        let [running, desired, completed, ready_canaries] =
            [running, desired, completed, ready_canaries].map(|count| usize::try_from(count).unwrap_or(usize::MAX));
        Self { running, desired, completed, ready_canaries }
    }
}

//! The control API, which clients call on the managers. It validates requests, proposes them to Raft and converts the
//! results to protobuf.

mod backup;
mod contents;
mod imports;
mod journal;
mod locate;
mod networks;
mod nodes;
mod plan;
mod rebalance;
mod releases;
mod saved;
mod services;
mod stacks;
mod status;
mod unlock_key;
mod waiting;
mod watch;

use std::collections::BTreeSet;
use std::sync::Arc;

use api::control::control_server::Control;
use api::control::{
    ApplyPlanReply, ApplyPlanRequest, ApplyStackReply, ApplyStackRequest, BackupRequest, CreateConfigReply,
    CreateConfigRequest, CreateNetworkReply, CreateNetworkRequest, CreateSecretReply, CreateSecretRequest,
    CreateServiceReply, CreateServiceRequest, GetClusterReply, GetClusterRequest, JoinTokenReply, JoinTokenRequest,
    ListConfigsReply, ListConfigsRequest, ListNetworksReply, ListNetworksRequest, ListReleasesReply,
    ListReleasesRequest, ListSecretsReply, ListSecretsRequest, ListServicesReply, ListServicesRequest, ListTasksReply,
    ListTasksRequest, LocateReply, LocateRequest, PlanReply, PlanRequest, ReadJournalRequest, RebalanceReply,
    RebalanceRequest, RemoveConfigReply, RemoveConfigRequest, RemoveNetworkReply, RemoveNetworkRequest,
    RemoveNodeReply, RemoveNodeRequest, RemoveSecretReply, RemoveSecretRequest, RemoveServiceReply,
    RemoveServiceRequest, RemoveStackReply, RemoveStackRequest, RollbackStackReply, RollbackStackRequest,
    RotateAuthorityReply, RotateAuthorityRequest, SetFirewallRuleReply, SetFirewallRuleRequest, SetIntentReply,
    SetIntentRequest, UnlockKeyReply, UnlockKeyRequest, UpdateClusterReply, UpdateClusterRequest, UpdateNodeReply,
    UpdateNodeRequest, UpdateServiceReply, UpdateServiceRequest, WatchStackRequest,
};
use api::control::{ListImportsReply, ListImportsRequest, SetImportApprovalReply, SetImportApprovalRequest};
use model::{ServiceId, TaskId};
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

use crate::error::Error;
use crate::external::Signers;
use crate::gate::{By, Number};
use crate::import::PendingImports;
use crate::leader::NodeWatch;
use crate::state::{Command, IntentAction, State};
use crate::store::{Asked, Store, id_source};

pub(crate) use nodes::check_demotion;
pub use nodes::{check, token};
pub use status::to_status;
use watch::Scope;

/// The gRPC service that implements the control API.
#[derive(Clone)]
pub struct ControlApi {
    store: Arc<Store>,
    nodes: Arc<NodeWatch>,
    asked: Asked,
    /// Serializes updates of the cluster settings, because each one reads the result of the previous one.
    settings: Arc<Mutex<()>>,
    signers: Signers,
    imports: Arc<PendingImports>,
}

impl ControlApi {
    /// Creates the service. `nodes` explains why tasks on down nodes are waiting, and `signers` is the client for an
    /// external CA.
    pub fn new(store: Arc<Store>, nodes: Arc<NodeWatch>, signers: Signers, imports: Arc<PendingImports>) -> Self {
        Self { store, nodes, asked: Asked::default(), settings: Arc::default(), signers, imports }
    }

    /// Returns a copy of the service that carries the actor and request ID of `request`.
    fn of<T>(&self, request: &Request<T>) -> Self {
        let by = request.extensions().get::<By>().map(|By(by)| by.clone()).unwrap_or_default();
        let request = request.extensions().get::<Number>().map_or(0, |Number(number)| *number);
        Self { asked: Asked { by, request }, ..self.clone() }
    }

    async fn change(&self, command: Command) -> Result<crate::store::Applied, Status> {
        self.store.propose_for(&self.asked, vec![command]).await.map_err(|error| to_status(&error))
    }

    /// Returns whether this request is a retry of one that was already applied, but whose response was lost.
    fn is_done(&self) -> bool {
        self.store.snapshot().requests.has(self.asked.request)
    }
}

fn parse<T: std::str::FromStr<Err = model::ParseIdError>>(text: &str) -> Result<T, Status> {
    text.parse().map_err(|error: model::ParseIdError| Status::invalid_argument(error.to_string()))
}

fn is_of_stack(service: &model::Service, stack: Option<&str>) -> bool {
    stack.is_none_or(|stack| service.spec.stack.as_ref().is_some_and(|member| member.stack == stack))
}

fn intent_action(number: i32) -> Result<IntentAction, Status> {
    match api::control::IntentAction::try_from(number) {
        Ok(api::control::IntentAction::Stop) => Ok(IntentAction::Stop),
        Ok(api::control::IntentAction::Start) => Ok(IntentAction::Start),
        Ok(api::control::IntentAction::Restart) => Ok(IntentAction::Restart),
        Err(_) => Err(Status::invalid_argument(format!("invalid action {number}: expected stop, start or restart"))),
    }
}

fn intent(request: SetIntentRequest) -> Result<Command, Status> {
    let SetIntentRequest { tasks, action } = request;
    let tasks = tasks.iter().map(|task| parse(task)).collect::<Result<Vec<TaskId>, Status>>()?;
    let ids = id_source().map_err(|error: Error| to_status(&error))?;
    Ok(Command::SetIntent { tasks, action: intent_action(action)?, ids })
}

fn tasks_of_services<'a>(state: &'a State, services: &[ServiceId], stack: Option<&'a str>) -> Vec<&'a model::Task> {
    let wanted = |task: &&model::Task| {
        let service = state.services.get(&task.service);
        (services.is_empty() || services.contains(&task.service))
            && (stack.is_none() || service.is_some_and(|service| is_of_stack(service, stack)))
    };
    let mut tasks: Vec<_> = state.tasks.values().map(Arc::as_ref).filter(wanted).collect();
    tasks.sort_unstable_by_key(|task| task.id);
    tasks
}

#[tonic::async_trait]
impl Control for ControlApi {
    type WatchStackStream = watch::StackStream;
    type BackupStream = backup::BackupStream;
    type ReadJournalStream = journal::Notes;

    async fn unlock_key(&self, request: Request<UnlockKeyRequest>) -> Result<Response<UnlockKeyReply>, Status> {
        unlock_key::unlock_key(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn backup(&self, request: Request<BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        backup::backup(self, request.into_inner()).await.map(Response::new)
    }

    async fn get_cluster(&self, _: Request<GetClusterRequest>) -> Result<Response<GetClusterReply>, Status> {
        Ok(Response::new(nodes::cluster(self)))
    }

    async fn locate(&self, request: Request<LocateRequest>) -> Result<Response<LocateReply>, Status> {
        locate::locate(&self.store.snapshot(), &request.into_inner().name).map(Response::new)
    }

    async fn join_token(&self, request: Request<JoinTokenRequest>) -> Result<Response<JoinTokenReply>, Status> {
        nodes::join_token(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn rotate_authority(
        &self,
        request: Request<RotateAuthorityRequest>,
    ) -> Result<Response<RotateAuthorityReply>, Status> {
        nodes::rotate_authority(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn update_cluster(
        &self,
        request: Request<UpdateClusterRequest>,
    ) -> Result<Response<UpdateClusterReply>, Status> {
        nodes::update_cluster(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn set_firewall_rule(
        &self,
        request: Request<SetFirewallRuleRequest>,
    ) -> Result<Response<SetFirewallRuleReply>, Status> {
        nodes::set_firewall_rule(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn update_node(&self, request: Request<UpdateNodeRequest>) -> Result<Response<UpdateNodeReply>, Status> {
        nodes::update_node(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Result<Response<RemoveNodeReply>, Status> {
        nodes::remove_node(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn list_imports(&self, request: Request<ListImportsRequest>) -> Result<Response<ListImportsReply>, Status> {
        imports::list(self, &request.into_inner().id).map(Response::new)
    }

    async fn set_import_approval(
        &self,
        request: Request<SetImportApprovalRequest>,
    ) -> Result<Response<SetImportApprovalReply>, Status> {
        imports::set_approval(&self.of(&request), request.into_inner()).await?;
        Ok(Response::new(SetImportApprovalReply {}))
    }

    async fn apply_stack(&self, request: Request<ApplyStackRequest>) -> Result<Response<ApplyStackReply>, Status> {
        stacks::apply(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn remove_stack(&self, request: Request<RemoveStackRequest>) -> Result<Response<RemoveStackReply>, Status> {
        stacks::remove(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn set_intent(&self, request: Request<SetIntentRequest>) -> Result<Response<SetIntentReply>, Status> {
        let applied = self.of(&request).change(intent(request.into_inner())?).await?;
        Ok(Response::new(SetIntentReply { version: applied.after.version }))
    }

    async fn plan(&self, request: Request<PlanRequest>) -> Result<Response<PlanReply>, Status> {
        plan::plan(self, request.into_inner()).map(Response::new)
    }

    async fn read_journal(
        &self,
        request: Request<ReadJournalRequest>,
    ) -> Result<Response<Self::ReadJournalStream>, Status> {
        Ok(Response::new(journal::read(self.store.clone(), request.into_inner())))
    }

    async fn list_releases(
        &self,
        request: Request<ListReleasesRequest>,
    ) -> Result<Response<ListReleasesReply>, Status> {
        Ok(Response::new(releases::list(&self.store.snapshot(), &request.into_inner().stack)))
    }

    async fn rollback_stack(
        &self,
        request: Request<RollbackStackRequest>,
    ) -> Result<Response<RollbackStackReply>, Status> {
        releases::rollback(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn apply_plan(&self, request: Request<ApplyPlanRequest>) -> Result<Response<ApplyPlanReply>, Status> {
        saved::apply(&self.of(&request), &request.into_inner().saved).await.map(Response::new)
    }

    async fn create_service(
        &self,
        request: Request<CreateServiceRequest>,
    ) -> Result<Response<CreateServiceReply>, Status> {
        services::create(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn update_service(
        &self,
        request: Request<UpdateServiceRequest>,
    ) -> Result<Response<UpdateServiceReply>, Status> {
        services::update(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn remove_service(
        &self,
        request: Request<RemoveServiceRequest>,
    ) -> Result<Response<RemoveServiceReply>, Status> {
        services::remove(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn rebalance(&self, request: Request<RebalanceRequest>) -> Result<Response<RebalanceReply>, Status> {
        rebalance::rebalance(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn create_secret(
        &self,
        request: Request<CreateSecretRequest>,
    ) -> Result<Response<CreateSecretReply>, Status> {
        contents::create_secret(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn create_config(
        &self,
        request: Request<CreateConfigRequest>,
    ) -> Result<Response<CreateConfigReply>, Status> {
        contents::create_config(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn remove_secret(
        &self,
        request: Request<RemoveSecretRequest>,
    ) -> Result<Response<RemoveSecretReply>, Status> {
        contents::remove_secret(&self.of(&request), request.into_inner()).await?;
        Ok(Response::new(RemoveSecretReply {}))
    }

    async fn remove_config(
        &self,
        request: Request<RemoveConfigRequest>,
    ) -> Result<Response<RemoveConfigReply>, Status> {
        contents::remove_config(&self.of(&request), request.into_inner()).await?;
        Ok(Response::new(RemoveConfigReply {}))
    }

    async fn list_secrets(&self, _: Request<ListSecretsRequest>) -> Result<Response<ListSecretsReply>, Status> {
        Ok(Response::new(contents::secrets(&self.store.snapshot())))
    }

    async fn list_configs(&self, _: Request<ListConfigsRequest>) -> Result<Response<ListConfigsReply>, Status> {
        Ok(Response::new(contents::configs(&self.store.snapshot())))
    }

    async fn list_services(
        &self,
        request: Request<ListServicesRequest>,
    ) -> Result<Response<ListServicesReply>, Status> {
        let stack = request.into_inner().stack;
        let state = self.store.snapshot();
        let services = state.services.values().filter(|service| is_of_stack(service, stack.as_deref()));
        Ok(Response::new(ListServicesReply { services: services.cloned().map(Into::into).collect() }))
    }

    async fn list_tasks(&self, request: Request<ListTasksRequest>) -> Result<Response<ListTasksReply>, Status> {
        let ListTasksRequest { stack, services } = request.into_inner();
        let services = services.iter().map(|service| parse(service)).collect::<Result<Vec<ServiceId>, Status>>()?;
        let state = self.store.snapshot();
        let tasks = tasks_of_services(&state, &services, stack.as_deref());
        let concerned: BTreeSet<ServiceId> = tasks.iter().map(|task| task.service).collect();
        let concerned: Vec<_> = concerned.iter().filter_map(|id| state.services.get(id)).collect();
        let mut waiting = waiting::explain(&state, &concerned).reasons;
        let lost = self.nodes.waiting(&state);
        waiting.extend(tasks.iter().filter_map(|task| Some((task.id.to_string(), lost.get(&task.id)?.to_string()))));
        Ok(Response::new(ListTasksReply { tasks: tasks.into_iter().cloned().map(Into::into).collect(), waiting }))
    }

    async fn list_networks(
        &self,
        request: Request<ListNetworksRequest>,
    ) -> Result<Response<ListNetworksReply>, Status> {
        let stack = request.into_inner().stack;
        let state = self.store.snapshot();
        let wanted = |network: &&model::Network| stack.is_none() || network.spec.stack == stack;
        let networks = state.networks.values().filter(wanted).cloned().map(Into::into).collect();
        Ok(Response::new(ListNetworksReply { networks }))
    }

    async fn create_network(
        &self,
        request: Request<CreateNetworkRequest>,
    ) -> Result<Response<CreateNetworkReply>, Status> {
        networks::create(&self.of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn remove_network(
        &self,
        request: Request<RemoveNetworkRequest>,
    ) -> Result<Response<RemoveNetworkReply>, Status> {
        networks::remove(&self.of(&request), request.into_inner()).await?;
        Ok(Response::new(RemoveNetworkReply {}))
    }

    async fn watch_stack(
        &self,
        request: Request<WatchStackRequest>,
    ) -> Result<Response<Self::WatchStackStream>, Status> {
        let WatchStackRequest { stack, services } = request.into_inner();
        let services = services.iter().map(|service| parse(service)).collect::<Result<Vec<ServiceId>, Status>>()?;
        if !services.is_empty() {
            return Ok(Response::new(watch::watch(self.store.clone(), Scope::Services(services))));
        }
        model::check_project_name(&stack).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(watch::watch(self.store.clone(), Scope::Stack(stack))))
    }
}

//! The control API, which clients call on the managers. It validates requests, proposes them to Raft and converts the
//! results to protobuf.

mod acme_binding;
mod admission;
mod apply_plan;
mod audit;
mod backup;
mod blocking;
mod certificates;
mod cluster_diff;
mod cluster_watch;
mod global_services;
mod grants;
mod jobs;
mod lists;
mod locate;
mod networks;
mod nodes;
mod pending_reason;
mod plan;
mod pull_credentials;
mod rebalance;
mod releases;
mod routes;
mod saved_plan;
mod secrets;
mod services;
mod stack_diff;
mod stacks;
mod standby_nodes;
mod unlock_key;
mod users;
pub(crate) mod volumes;
mod watch;
mod write_budget;

use std::sync::Arc;
use std::time::Duration;

use api::control::control_server::Control;
use api::control::{
    AbandonVolumeRequest, AbandonVolumeResponse, AdoptContainerRequest, AdoptContainerResponse, ApplyPlanRequest,
    ApplyPlanResponse, ApplyStackRequest, ApplyStackResponse, BackupRequest, BindAcmeAccountRequest,
    BindAcmeAccountResponse, CancelVolumeMoveRequest, CancelVolumeMoveResponse, ControlTasksRequest,
    ControlTasksResponse, CreateConfigRequest, CreateConfigResponse, CreateNetworkRequest, CreateNetworkResponse,
    CreateSecretRequest, CreateSecretResponse, CreateServiceRequest, CreateServiceResponse, CreateUserRequest,
    CreateUserResponse, GetCertificateRequest, GetCertificateResponse, GetClusterRequest, GetClusterResponse,
    GetLocalCaRequest, GetLocalCaResponse, JoinTokenRequest, JoinTokenResponse, ListAlertsRequest,
    ListClusterVolumesRequest, ListClusterVolumesResponse, ListConfigsRequest, ListConfigsResponse,
    ListDnsZonesRequest, ListDnsZonesResponse, ListGrantsRequest, ListGrantsResponse, ListNetworksRequest,
    ListNetworksResponse, ListReleasesRequest, ListReleasesResponse, ListRoutesRequest, ListRoutesResponse,
    ListSecretsRequest, ListSecretsResponse, ListServicesRequest, ListServicesResponse, ListStacksRequest,
    ListStacksResponse, ListTasksRequest, ListTasksResponse, ListUsersRequest, ListUsersResponse,
    LocateContainerRequest, LocateContainerResponse, MoveVolumeRequest, PauseScheduleRequest, PauseScheduleResponse,
    PlanRequest, PlanResponse, RebalanceRequest, RebalanceResponse, RemoveConfigRequest, RemoveConfigResponse,
    RemoveNetworkRequest, RemoveNetworkResponse, RemoveNodeRequest, RemoveNodeResponse, RemoveSecretRequest,
    RemoveSecretResponse, RemoveServiceRequest, RemoveServiceResponse, RemoveStackRequest, RemoveStackResponse,
    RenewCertificateRequest, RenewCertificateResponse, RenewUserRequest, RevokeUserRequest, RevokeUserResponse,
    RollbackStackRequest, RollbackStackResponse, RotateCaRequest, RotateCaResponse, RunJobRequest, RunJobResponse,
    SetFirewallRuleRequest, SetFirewallRuleResponse, SetMaintenanceRequest, SetMaintenanceResponse, StackGrants,
    UnlockKeyRequest, UnlockKeyResponse, UpdateAcmeRequest, UpdateAcmeResponse, UpdateClusterRequest,
    UpdateClusterResponse, UpdateConfigRequest, UpdateConfigResponse, UpdateDnsZoneRequest, UpdateDnsZoneResponse,
    UpdateNodeRequest, UpdateNodeResponse, UpdateSecretRequest, UpdateSecretResponse, UpdateServiceRequest,
    UpdateServiceResponse, UpdateUserRequest, UpdateUserResponse, WatchAuditLogRequest, WatchClusterRequest,
    WatchStackRequest,
};
use api::read_scope;
use api::types::{AlertChange, Alerts};
use model::{ServiceId, TaskId};
use tokio::sync::{Mutex, RwLock, Semaphore};
use tonic::{Request, Response, Status};
use tracing::Instrument;

use super::middleware::{Actor, RequestBytes, RequestId};
use super::pacing::Account;
use crate::error::Error;
use crate::leader::NodeMonitor;
use crate::leader::acks::AckTracker;
use crate::leader::certificates::Connect;
use crate::nodes::ca::external::OptionalSigner;
use crate::raft::store::{RequestMeta, Store, id_source};
use crate::state::certificates::CertificateChange;
use crate::state::{Command, IntentAction, State};
use crate::users::deployer::{Scope, ScopeChecks};
use stack_diff::WatchTarget;
use write_budget::WriteBudget;

pub use crate::error::status::to_status;
pub use cluster_watch::ClusterReader;
pub(crate) use nodes::check_demotion;
pub use nodes::{token, validate_cluster_spec};
pub use services::validate as validate_service;

/// For a project manager, the store of the swarm manager on the same node, if there is one.
pub(crate) type SwarmStore = Arc<parking_lot::Mutex<Option<Arc<Store>>>>;

/// The gRPC service that implements the control API.
#[derive(Clone)]
pub struct ControlApi {
    store: Arc<Store>,
    nodes: Arc<NodeMonitor>,
    acks: Arc<AckTracker>,
    request_meta: RequestMeta,
    request_bytes: usize,
    admin_writes: WriteBudget,
    account: Account,
    /// The caller's stacks, if the caller is a deployer.
    scope: Option<Scope>,
    /// Held during each proposal: exclusively for a deployer, and shared for an admin.
    admission_lock: Arc<RwLock<()>>,
    /// Serializes updates of the cluster settings, because each one reads the result of the previous one.
    settings_lock: Arc<Mutex<()>>,
    plan_slots: Arc<Semaphore>,
    /// Whether the state has the backup targets. That of a project manager does not.
    has_backup_targets: bool,
    signers: OptionalSigner,
    acme: Option<Arc<dyn Connect>>,
    swarm: SwarmStore,
}

impl ControlApi {
    /// Creates the service. `nodes` is used to report why tasks on down nodes have not been rescheduled. `signers` is
    /// the client for an external CA.
    pub(crate) fn new(
        store: Arc<Store>,
        nodes: Arc<NodeMonitor>,
        acks: Arc<AckTracker>,
        signers: OptionalSigner,
        swarm: SwarmStore,
    ) -> Self {
        let (request_meta, scope, admission_lock, settings_lock) = Default::default();
        let (request_bytes, admin_writes, account) = Default::default();
        let plan_slots = Arc::new(Semaphore::new(plan::MAX_CONCURRENT));
        Self {
            store,
            nodes,
            acks,
            request_meta,
            request_bytes,
            admin_writes,
            account,
            scope,
            admission_lock,
            settings_lock,
            plan_slots,
            has_backup_targets: false,
            signers,
            acme: None,
            swarm,
        }
    }

    /// Sets whether deployments may name only the backup targets in this manager's state.
    pub(crate) fn with_backup_targets(self, has_backup_targets: bool) -> Self {
        Self { has_backup_targets, ..self }
    }

    /// Sets the client with which ACME accounts are registered.
    pub(crate) fn with_acme(self, acme: Option<Arc<dyn Connect>>) -> Self {
        Self { acme, ..self }
    }

    /// Returns a copy of the service that attributes its proposals to the actor and request ID of the given gRPC
    /// request.
    fn for_request<T>(&self, request_id: &Request<T>) -> Self {
        let scope = request_id.extensions().get::<Scope>().cloned();
        let account = account_of(request_id);
        let actor = request_id.extensions().get::<Actor>().map(|Actor(actor)| actor.clone()).unwrap_or_default();
        let request_bytes = request_id.extensions().get::<RequestBytes>().map_or(0, |RequestBytes(bytes)| *bytes);
        let request_id = request_id.extensions().get::<RequestId>().map_or(0, |RequestId(number)| *number);
        Self { request_meta: RequestMeta { actor, request_id }, request_bytes, scope, account, ..self.clone() }
    }

    async fn propose(&self, command: Command) -> Result<crate::raft::store::Applied, Status> {
        self.propose_all(vec![command]).await
    }

    /// Builds a response from the part of the current state that the caller may read, on a thread that may block.
    async fn read<M: Send + 'static, T: Send + 'static>(
        &self,
        request: Request<M>,
        build: impl FnOnce(&State, M) -> Result<T, Status> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let store = self.store.clone();
        let scope = read_scope::of(&request);
        let account = account_of(&request);
        blocking::run(account, move || build(&store.snapshot().view(&scope), request.into_inner()))
            .await?
            .map(Response::new)
    }

    /// Fails if the caller is a deployer of other stacks. It must precede any error that describes `stack`.
    fn check_stack(&self, stack: &str) -> Result<(), Status> {
        self.scope.as_ref().map_or(Ok(()), |scope| scope.check_stack(stack).map_err(Status::from))
    }

    /// Returns whether this request is a retry of one that was already applied, but whose response was lost.
    fn is_already_applied(&self) -> bool {
        self.store.snapshot().requests.contains(self.request_meta.request_id)
    }
}

fn account_of<T>(request: &Request<T>) -> Account {
    request.extensions().get::<Account>().cloned().unwrap_or_default()
}

/// Waits until the state satisfies the condition or the timeout expires.
async fn wait_until(api: &ControlApi, limit: Duration, condition: impl Fn(&State) -> bool) {
    let mut changes = api.store.watch();
    let reached = async { while !condition(&api.store.snapshot()) && changes.changed().await.is_ok() {} };
    // On timeout, the request proceeds with the state as it is.
    let _ = tokio::time::timeout(limit, reached).await;
}

/// The refusals that a request overrides.
#[derive(Debug, Clone, Copy, Default)]
struct Overrides {
    public: bool,
    storage_change: bool,
}

impl Overrides {
    fn of_deployment(request: &api::control::ApplyStackRequest) -> Self {
        Self { public: request.allow_public, storage_change: request.allow_storage_change }
    }

    fn of_rollback(request: &api::control::RollbackStackRequest) -> Self {
        Self { public: request.allow_public, storage_change: request.allow_storage_change }
    }

    fn of_service(allow_public: bool) -> Self {
        Self { public: allow_public, storage_change: false }
    }

    /// Returns `commands`, after those that lift the refusals.
    fn with(self, commands: Vec<Command>) -> Vec<Command> {
        let public = self.public.then_some(Command::AllowPublic);
        let storage_change = self.storage_change.then_some(Command::AllowStorageChange);
        public.into_iter().chain(storage_change).chain(commands).collect()
    }
}

fn parse<T: std::str::FromStr<Err = model::ParseIdError>>(text: &str) -> Result<T, Status> {
    text.parse().map_err(|error: model::ParseIdError| Status::invalid_argument(error.to_string()))
}

fn intent_action(number: i32) -> Result<IntentAction, Status> {
    match api::control::IntentAction::try_from(number) {
        Ok(api::control::IntentAction::Stop) => Ok(IntentAction::Stop),
        Ok(api::control::IntentAction::Start) => Ok(IntentAction::Start),
        Ok(api::control::IntentAction::Restart) => Ok(IntentAction::Restart),
        Ok(api::control::IntentAction::Remove) => Ok(IntentAction::Remove),
        Err(_) => Err(Status::invalid_argument(format!("invalid action {number}: expected stop, start or restart"))),
    }
}

fn intent_command(request: ControlTasksRequest) -> Result<Command, Status> {
    let ControlTasksRequest { tasks, action } = request;
    let tasks = tasks.iter().map(|task| parse(task)).collect::<Result<Vec<TaskId>, Status>>()?;
    let ids = id_source().map_err(|error: Error| to_status(&error))?;
    Ok(Command::SetIntent { tasks, action: intent_action(action)?, ids })
}

#[tonic::async_trait]
impl Control for ControlApi {
    type WatchStackStream = watch::StackStream;
    type WatchClusterStream = cluster_watch::ClusterStream;
    type BackupStream = backup::BackupStream;
    type WatchAuditLogStream = audit::AuditStream;

    async fn unlock_key(&self, request: Request<UnlockKeyRequest>) -> Result<Response<UnlockKeyResponse>, Status> {
        unlock_key::unlock_key(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn backup(&self, request: Request<BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        backup::backup(self, request.into_inner()).await.map(Response::new)
    }

    async fn get_cluster(&self, request: Request<GetClusterRequest>) -> Result<Response<GetClusterResponse>, Status> {
        let api = self.clone();
        self.read(request, move |state, request| nodes::cluster(&api, state, &request)).await
    }

    async fn locate_container(
        &self,
        request: Request<LocateContainerRequest>,
    ) -> Result<Response<LocateContainerResponse>, Status> {
        self.read(request, move |state, request| locate::locate(state, &request.name)).await
    }

    async fn join_token(&self, request: Request<JoinTokenRequest>) -> Result<Response<JoinTokenResponse>, Status> {
        nodes::join_token(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn rotate_ca(&self, request: Request<RotateCaRequest>) -> Result<Response<RotateCaResponse>, Status> {
        nodes::rotate_ca(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn update_cluster(
        &self,
        request: Request<UpdateClusterRequest>,
    ) -> Result<Response<UpdateClusterResponse>, Status> {
        nodes::update_cluster(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn set_firewall_rule(
        &self,
        request: Request<SetFirewallRuleRequest>,
    ) -> Result<Response<SetFirewallRuleResponse>, Status> {
        nodes::set_firewall_rule(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn update_node(&self, request: Request<UpdateNodeRequest>) -> Result<Response<UpdateNodeResponse>, Status> {
        nodes::update_node(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Result<Response<RemoveNodeResponse>, Status> {
        nodes::remove_node(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn list_routes(&self, request: Request<ListRoutesRequest>) -> Result<Response<ListRoutesResponse>, Status> {
        if request.get_ref().wait_for_proxies {
            routes::wait_for_proxies(self).await;
        }
        self.read(request, move |state, request| Ok(routes::list(state, request))).await
    }

    async fn list_cluster_volumes(
        &self,
        request: Request<ListClusterVolumesRequest>,
    ) -> Result<Response<ListClusterVolumesResponse>, Status> {
        self.read(request, |state, _| Ok(volumes::list(state))).await
    }

    async fn abandon_volume(
        &self,
        request: Request<AbandonVolumeRequest>,
    ) -> Result<Response<AbandonVolumeResponse>, Status> {
        volumes::abandon(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn move_volume(
        &self,
        request: Request<MoveVolumeRequest>,
    ) -> Result<Response<api::types::VolumeMove>, Status> {
        volumes::start_move(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn promote_volume(
        &self,
        request: Request<api::control::PromoteVolumeRequest>,
    ) -> Result<Response<api::control::PromoteVolumeResponse>, Status> {
        volumes::promote(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn cancel_volume_move(
        &self,
        request: Request<CancelVolumeMoveRequest>,
    ) -> Result<Response<CancelVolumeMoveResponse>, Status> {
        volumes::cancel_move(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn change_grants(&self, request: Request<api::types::GrantChange>) -> Result<Response<StackGrants>, Status> {
        let api = self.for_request(&request);
        let change = model::grants::GrantChange::try_from(request.into_inner())?;
        grants::change(&api, change).await
    }

    async fn list_grants(&self, request: Request<ListGrantsRequest>) -> Result<Response<ListGrantsResponse>, Status> {
        let scope = read_scope::of(&request);
        self.read(request, move |state, request| Ok(grants::list(state.whole(), &scope, request.stack.as_ref()))).await
    }

    async fn change_alerts(&self, request: Request<AlertChange>) -> Result<Response<Alerts>, Status> {
        let api = self.for_request(&request);
        let change = model::AlertChange::try_from(request.into_inner())?;
        if let model::AlertChange::CreateTarget { name, target } = &change {
            target.check_port().map_err(|reason| Status::invalid_argument(format!("alert target {name}: {reason}")))?;
        }

        api.propose(Command::ChangeAlerts(Box::new(change))).await?;
        self.list_alerts(Request::new(ListAlertsRequest {})).await
    }

    async fn list_alerts(&self, request: Request<ListAlertsRequest>) -> Result<Response<Alerts>, Status> {
        let scope = read_scope::of(&request);
        self.read(request, move |state, _| Ok(state.whole().visible_alerts(&scope, crate::raft::store::now()).into()))
            .await
    }

    async fn create_user(&self, request: Request<CreateUserRequest>) -> Result<Response<CreateUserResponse>, Status> {
        users::create(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn renew_user(&self, request: Request<RenewUserRequest>) -> Result<Response<CreateUserResponse>, Status> {
        users::renew(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn list_users(&self, request: Request<ListUsersRequest>) -> Result<Response<ListUsersResponse>, Status> {
        Ok(Response::new(users::list(&self.store.snapshot(), request.into_inner().name.as_deref())))
    }

    async fn update_user(&self, request: Request<UpdateUserRequest>) -> Result<Response<UpdateUserResponse>, Status> {
        users::update(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn revoke_user(&self, request: Request<RevokeUserRequest>) -> Result<Response<RevokeUserResponse>, Status> {
        users::revoke(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn update_acme(&self, request: Request<UpdateAcmeRequest>) -> Result<Response<UpdateAcmeResponse>, Status> {
        self.for_request(&request).propose(certificates::update_command(request.into_inner())?).await?;
        Ok(Response::new(UpdateAcmeResponse {}))
    }

    async fn bind_acme_account(
        &self,
        request: Request<BindAcmeAccountRequest>,
    ) -> Result<Response<BindAcmeAccountResponse>, Status> {
        let account = acme_binding::bind(&self.for_request(&request), request.into_inner()).await?;
        Ok(Response::new(BindAcmeAccountResponse { account }))
    }

    async fn update_dns_zone(
        &self,
        request: Request<UpdateDnsZoneRequest>,
    ) -> Result<Response<UpdateDnsZoneResponse>, Status> {
        self.for_request(&request).propose(certificates::zone_command(request.into_inner())?).await?;
        Ok(Response::new(UpdateDnsZoneResponse {}))
    }

    async fn list_dns_zones(
        &self,
        request: Request<ListDnsZonesRequest>,
    ) -> Result<Response<ListDnsZonesResponse>, Status> {
        self.read(request, |state, _| Ok(certificates::list_zones(state))).await
    }

    async fn set_maintenance(
        &self,
        request: Request<SetMaintenanceRequest>,
    ) -> Result<Response<SetMaintenanceResponse>, Status> {
        routes::set_maintenance(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn renew_certificate(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Result<Response<RenewCertificateResponse>, Status> {
        let renew = CertificateChange::Renew(request.get_ref().host.clone());
        self.for_request(&request).propose(Command::ChangeCertificates(renew)).await?;
        Ok(Response::new(RenewCertificateResponse {}))
    }

    async fn get_certificate(
        &self,
        request: Request<GetCertificateRequest>,
    ) -> Result<Response<GetCertificateResponse>, Status> {
        self.read(request, |state, request| certificates::get(state, &request.host)).await
    }

    async fn get_local_ca(&self, _: Request<GetLocalCaRequest>) -> Result<Response<GetLocalCaResponse>, Status> {
        let ca = crate::leader::certificates::local_ca(&self.store).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(GetLocalCaResponse { certificate: ca.chain.clone() }))
    }

    async fn apply_stack(&self, request: Request<ApplyStackRequest>) -> Result<Response<ApplyStackResponse>, Status> {
        let stack = request.get_ref().stack.as_ref().map_or("", |stack| stack.name.as_str());
        let span = tracing::info_span!("deployment", stack);
        stacks::apply(&self.for_request(&request), request.into_inner()).instrument(span).await.map(Response::new)
    }

    async fn remove_stack(
        &self,
        request: Request<RemoveStackRequest>,
    ) -> Result<Response<RemoveStackResponse>, Status> {
        stacks::remove(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn control_tasks(
        &self,
        request: Request<ControlTasksRequest>,
    ) -> Result<Response<ControlTasksResponse>, Status> {
        let applied = self.for_request(&request).propose(intent_command(request.into_inner())?).await?;
        Ok(Response::new(ControlTasksResponse { version: applied.after.version }))
    }

    async fn adopt_container(
        &self,
        request: Request<AdoptContainerRequest>,
    ) -> Result<Response<AdoptContainerResponse>, Status> {
        let api = self.for_request(&request);
        let AdoptContainerRequest { name, labels, running } = request.into_inner();
        let ids = id_source().map_err(|error: Error| to_status(&error))?;

        let command = Command::AdoptContainer { name: name.clone(), labels: labels.clone(), running, ids };
        let applied = api.propose(command).await?;
        Ok(Response::new(AdoptContainerResponse { adopted: applied.after.slot_of_copy(&name, &labels).is_some() }))
    }

    async fn plan(&self, request: Request<PlanRequest>) -> Result<Response<PlanResponse>, Status> {
        plan::plan(self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn watch_audit_log(
        &self,
        request: Request<WatchAuditLogRequest>,
    ) -> Result<Response<Self::WatchAuditLogStream>, Status> {
        Ok(Response::new(audit::read(self.store.clone(), read_scope::of(&request), request.into_inner())))
    }

    async fn list_stacks(&self, request: Request<ListStacksRequest>) -> Result<Response<ListStacksResponse>, Status> {
        self.read(request, |state, request| Ok(stacks::list(state, request.name.as_deref()))).await
    }

    async fn list_releases(
        &self,
        request: Request<ListReleasesRequest>,
    ) -> Result<Response<ListReleasesResponse>, Status> {
        self.read(request, |state, request| Ok(releases::list(state, &request.stack))).await
    }

    async fn get_release(
        &self,
        request: Request<api::control::GetReleaseRequest>,
    ) -> Result<Response<api::types::Release>, Status> {
        self.read(request, |state, request| Ok(releases::get(state, &request.stack, request.number)?.into())).await
    }

    async fn wait_release(
        &self,
        request: Request<api::control::GetReleaseRequest>,
    ) -> Result<Response<api::control::ReleaseSummary>, Status> {
        releases::wait(self, &read_scope::of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn rollback_stack(
        &self,
        request: Request<RollbackStackRequest>,
    ) -> Result<Response<RollbackStackResponse>, Status> {
        let span = tracing::info_span!("deployment", stack = request.get_ref().stack.as_str());
        releases::rollback(&self.for_request(&request), request.into_inner()).instrument(span).await.map(Response::new)
    }

    async fn apply_plan(&self, request: Request<ApplyPlanRequest>) -> Result<Response<ApplyPlanResponse>, Status> {
        apply_plan::apply(&self.for_request(&request), &request.into_inner().saved).await.map(Response::new)
    }

    async fn create_service(
        &self,
        request: Request<CreateServiceRequest>,
    ) -> Result<Response<CreateServiceResponse>, Status> {
        services::create(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn update_service(
        &self,
        request: Request<UpdateServiceRequest>,
    ) -> Result<Response<UpdateServiceResponse>, Status> {
        services::update(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn run_job(&self, request: Request<RunJobRequest>) -> Result<Response<RunJobResponse>, Status> {
        jobs::run(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn pause_schedule(
        &self,
        request: Request<PauseScheduleRequest>,
    ) -> Result<Response<PauseScheduleResponse>, Status> {
        jobs::pause(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn remove_service(
        &self,
        request: Request<RemoveServiceRequest>,
    ) -> Result<Response<RemoveServiceResponse>, Status> {
        services::remove(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn rebalance(&self, request: Request<RebalanceRequest>) -> Result<Response<RebalanceResponse>, Status> {
        let scope = read_scope::of(&request);
        rebalance::rebalance(&self.for_request(&request), scope, request.into_inner()).await.map(Response::new)
    }

    async fn create_secret(
        &self,
        request: Request<CreateSecretRequest>,
    ) -> Result<Response<CreateSecretResponse>, Status> {
        secrets::create_secret(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn create_config(
        &self,
        request: Request<CreateConfigRequest>,
    ) -> Result<Response<CreateConfigResponse>, Status> {
        secrets::create_config(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn update_secret(
        &self,
        request: Request<UpdateSecretRequest>,
    ) -> Result<Response<UpdateSecretResponse>, Status> {
        secrets::update_secret(&self.for_request(&request), request.into_inner()).await?;
        Ok(Response::new(UpdateSecretResponse {}))
    }

    async fn update_config(
        &self,
        request: Request<UpdateConfigRequest>,
    ) -> Result<Response<UpdateConfigResponse>, Status> {
        secrets::update_config(&self.for_request(&request), request.into_inner()).await?;
        Ok(Response::new(UpdateConfigResponse {}))
    }

    async fn remove_secret(
        &self,
        request: Request<RemoveSecretRequest>,
    ) -> Result<Response<RemoveSecretResponse>, Status> {
        secrets::remove_secret(&self.for_request(&request), request.into_inner()).await?;
        Ok(Response::new(RemoveSecretResponse {}))
    }

    async fn remove_config(
        &self,
        request: Request<RemoveConfigRequest>,
    ) -> Result<Response<RemoveConfigResponse>, Status> {
        secrets::remove_config(&self.for_request(&request), request.into_inner()).await?;
        Ok(Response::new(RemoveConfigResponse {}))
    }

    async fn list_secrets(
        &self,
        request: Request<ListSecretsRequest>,
    ) -> Result<Response<ListSecretsResponse>, Status> {
        self.read(request, |state, request| secrets::list_secrets(state, &request)).await
    }

    async fn list_configs(
        &self,
        request: Request<ListConfigsRequest>,
    ) -> Result<Response<ListConfigsResponse>, Status> {
        self.read(request, |state, request| secrets::list_configs(state, &request)).await
    }

    async fn list_services(
        &self,
        request: Request<ListServicesRequest>,
    ) -> Result<Response<ListServicesResponse>, Status> {
        self.read(request, move |state, request| lists::services(state, &request, crate::raft::store::now())).await
    }

    async fn list_tasks(&self, request: Request<ListTasksRequest>) -> Result<Response<ListTasksResponse>, Status> {
        let nodes = self.nodes.clone();
        self.read(request, move |state, request| lists::tasks(state, &request, || nodes.orphan_delays(state))).await
    }

    async fn list_networks(
        &self,
        request: Request<ListNetworksRequest>,
    ) -> Result<Response<ListNetworksResponse>, Status> {
        self.read(request, |state, request| lists::networks(state, &request)).await
    }

    async fn create_network(
        &self,
        request: Request<CreateNetworkRequest>,
    ) -> Result<Response<CreateNetworkResponse>, Status> {
        networks::create(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn remove_network(
        &self,
        request: Request<RemoveNetworkRequest>,
    ) -> Result<Response<RemoveNetworkResponse>, Status> {
        networks::remove(&self.for_request(&request), request.into_inner()).await?;
        Ok(Response::new(RemoveNetworkResponse {}))
    }

    async fn watch_cluster(
        &self,
        request: Request<WatchClusterRequest>,
    ) -> Result<Response<Self::WatchClusterStream>, Status> {
        let scope = read_scope::of(&request);
        Ok(Response::new(cluster_watch::watch(self.store.clone(), self.nodes.clone(), scope, account_of(&request))))
    }

    async fn watch_stack(
        &self,
        request: Request<WatchStackRequest>,
    ) -> Result<Response<Self::WatchStackStream>, Status> {
        let scope = read_scope::of(&request);
        let account = account_of(&request);
        let WatchStackRequest { stack, services } = request.into_inner();
        let services = services.iter().map(|service| parse(service)).collect::<Result<Vec<ServiceId>, Status>>()?;
        if !services.is_empty() {
            return Ok(Response::new(watch::watch(
                self.store.clone(),
                WatchTarget::Services(services),
                scope,
                account,
            )));
        }
        model::check_project_name(&stack).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(watch::watch(self.store.clone(), WatchTarget::Stack(stack), scope, account)))
    }
}

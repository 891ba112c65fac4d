//! The gRPC service for users.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::backup::backups_server::Backups;
use api::backup::{
    BackupRepository, CheckTargetRequest, CheckTargetResponse, CreateBackupRequest, CreateClusterBackupRequest,
    CreateTargetRequest, CreateTargetResponse, GetRebuildRequest, ListTargetsRequest, ListTargetsResponse, Outcome,
    Progress, RebuildStatus, RemoveBackupRequest, RemoveTargetRequest, RemoveTargetResponse, RestoreBackupRequest,
    ResumeRebuildRequest, ResumeRebuildResponse, Selector, UpdateTargetRequest, UpdateTargetResponse,
};
use api::read_scope;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use model::access::Scope;
use model::{BackupKind, RepositoryId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::middleware::{Actor, RequestId};
use crate::backups::claims::{Claim, Claimant};
use crate::backups::session::{Session, interrupted};
use crate::backups::sources::Item;
use crate::backups::{
    Runner, cluster, cluster_steps, dump_plan, dumps, operations, records, requests, restore, targets,
};
use crate::raft::store::RequestMeta;

/// The number of progress messages that wait for a client. Further ones are dropped.
const QUEUED_PROGRESS: usize = 64;

type ProgressStream = BoxStream<'static, Result<Progress, Status>>;

/// Serves the users' API for backups. The daemon's policy has checked the caller's role.
pub struct BackupsApi(pub Arc<Runner>);

/// A user's operation before it starts.
struct Call {
    session: Session,
    /// The caller's stacks, unless it is an admin.
    scope: Option<Scope>,
    claimant: Claimant,
    progress: mpsc::Receiver<Progress>,
}

fn meta_of<T>(request: &Request<T>) -> RequestMeta {
    RequestMeta {
        actor: request.extensions().get::<Actor>().map(|actor| actor.0.clone()).unwrap_or_default(),
        request_id: request.extensions().get::<RequestId>().map_or(0, |id| id.0),
    }
}

impl Call {
    fn new<T>(runner: &Arc<Runner>, request: &Request<T>) -> Result<Self, Status> {
        let actor = meta_of(request).actor;
        let scope = request.extensions().get::<Scope>().cloned();
        let claimant = if scope.is_some() { Claimant::Deployer(actor.clone()) } else { Claimant::Admin };

        let (sender, progress) = mpsc::channel(QUEUED_PROGRESS);
        let mut session = Session::new(runner.clone(), actor)?;
        session.progress = Some(sender);
        session.is_deployer = scope.is_some();
        Ok(Self { session, scope, claimant, progress })
    }

    fn claim(&self, repositories: BTreeSet<RepositoryId>) -> Result<Claim, Status> {
        self.session.runner.claims.claim(self.claimant.clone(), repositories)
    }

    /// Starts the restore of a dump. It also claims the repository that gets the data that it replaces.
    async fn load_dump(self, load: dump_plan::Load) -> Result<Response<ProgressStream>, Status> {
        loop {
            let (mut items, changes) = requests::manual_items(&self.session.state(), vec![load.source.clone()])?;
            let current = Item { kind: BackupKind::BeforeRestore, ..items.remove(0) };

            let claim = self.claim([load.chosen.id, current.repository].into())?;
            if self.session.commit(changes).await? {
                return Ok(self.start(claim, |session, _| dumps::load(session, load, current)));
            }
        }
    }

    /// Starts the operation, and streams its progress and its result.
    fn start<F: Future<Output = Result<Outcome, Status>> + Send + 'static>(
        self,
        claim: Claim,
        operation: impl FnOnce(Session, Option<Scope>) -> F,
    ) -> Response<ProgressStream> {
        let task = self.session.spawn(claim, operation(self.session.clone(), self.scope));
        let result = async move {
            let outcome = task.await.map_err(|_| interrupted())??;
            Ok::<_, Status>(Progress { outcome: Some(outcome), ..Progress::default() })
        };
        Response::new(ReceiverStream::new(self.progress).map(Ok).chain(stream::once(result)).boxed())
    }
}

#[tonic::async_trait]
impl Backups for BackupsApi {
    type ListBackupsStream = BoxStream<'static, Result<BackupRepository, Status>>;
    type AcceptReplacementStream = ProgressStream;
    type CreateBackupStream = ProgressStream;
    type CreateClusterBackupStream = ProgressStream;
    type RemoveBackupStream = ProgressStream;
    type RestoreBackupStream = ProgressStream;
    type VerifyBackupsStream = ProgressStream;

    async fn create_target(
        &self,
        request: Request<CreateTargetRequest>,
    ) -> Result<Response<CreateTargetResponse>, Status> {
        targets::create(&self.0, &meta_of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn update_target(
        &self,
        request: Request<UpdateTargetRequest>,
    ) -> Result<Response<UpdateTargetResponse>, Status> {
        let meta = meta_of(&request);
        let session = Session::new(self.0.clone(), meta.actor.clone())?;
        let notes = Box::pin(targets::update(&session, &meta, request.into_inner())).await?;
        Ok(Response::new(UpdateTargetResponse { notes }))
    }

    async fn check_target(
        &self,
        request: Request<CheckTargetRequest>,
    ) -> Result<Response<CheckTargetResponse>, Status> {
        targets::check(&self.0, request.into_inner()).await?;
        Ok(Response::new(CheckTargetResponse {}))
    }

    async fn list_targets(
        &self,
        request: Request<ListTargetsRequest>,
    ) -> Result<Response<ListTargetsResponse>, Status> {
        let state = self.0.store.snapshot().view(&read_scope::of(&request));
        let targets = state.backups.targets.values().map(|stored| stored.target.clone().into()).collect();
        Ok(Response::new(ListTargetsResponse { targets }))
    }

    async fn remove_target(
        &self,
        request: Request<RemoveTargetRequest>,
    ) -> Result<Response<RemoveTargetResponse>, Status> {
        targets::remove(&self.0, &meta_of(&request), request.into_inner()).await?;
        Ok(Response::new(RemoveTargetResponse {}))
    }

    async fn list_backups(&self, request: Request<Selector>) -> Result<Response<Self::ListBackupsStream>, Status> {
        let state = self.0.store.snapshot().view(&read_scope::of(&request));
        let found = requests::select(&state, request.get_ref());
        Ok(Response::new(stream::iter(found).map(|it| Ok(BackupRepository::from(it))).boxed()))
    }

    async fn create_backup(&self, request: Request<CreateBackupRequest>) -> Result<Response<ProgressStream>, Status> {
        let call = Call::new(&self.0, &request)?;
        loop {
            let state = call.session.state();
            let set = requests::manual_set(&state, call.scope.as_ref(), request.get_ref())?;
            let (items, changes) = requests::manual_items(&state, set)?;

            // The claim comes first, because the planner removes an empty repository that nothing uses.
            let claim = call.claim(items.iter().map(|item| item.repository).collect())?;
            if call.session.commit(changes).await? {
                return Ok(call.start(claim, |session, _| operations::back_up(session, items)));
            }
        }
    }

    async fn create_cluster_backup(
        &self,
        request: Request<CreateClusterBackupRequest>,
    ) -> Result<Response<ProgressStream>, Status> {
        let call = Call::new(&self.0, &request)?;
        let target = request.into_inner().target;

        cluster::create_repositories(&call.session).await?;

        let state = call.session.state();
        let chosen = cluster::plan::repositories(&state).filter(|it| target.is_empty() || it.target == target);
        let ids = Vec::from_iter(chosen.map(|it| it.id));
        if ids.is_empty()
            && let Some(name) = state.backups.targets.keys().find(|name| target.is_empty() || **name == target)
        {
            return Err(Status::failed_precondition(format!(
                "backup target {name} gets only volumes: to send it the cluster state with all secrets, run \
                 `orca backup target update --cluster-state {name}`"
            )));
        }
        if ids.is_empty() {
            return Err(Status::not_found(
                "no such backup target: create one with `orca backup target create NAME URL`",
            ));
        }

        let claim = call.claim(ids.iter().copied().collect())?;
        Ok(call.start(claim, |session, _| cluster::back_up(session, ids, BackupKind::Manual)))
    }

    async fn get_rebuild(&self, _: Request<GetRebuildRequest>) -> Result<Response<RebuildStatus>, Status> {
        let status = cluster::status(&self.0.store.snapshot());
        status.map(Response::new).ok_or_else(|| Status::not_found("this cluster was not rebuilt from a backup"))
    }

    async fn resume_rebuild(
        &self,
        request: Request<ResumeRebuildRequest>,
    ) -> Result<Response<ResumeRebuildResponse>, Status> {
        let session = Session::new(self.0.clone(), meta_of(&request).actor)?;
        cluster_steps::resume(&session, request.into_inner().nodes).await?;
        Ok(Response::new(ResumeRebuildResponse {}))
    }

    async fn remove_backup(&self, request: Request<RemoveBackupRequest>) -> Result<Response<ProgressStream>, Status> {
        let call = Call::new(&self.0, &request)?;
        let request = request.into_inner();
        let chosen = requests::removal(&call.session.state(), call.scope.as_ref(), &request)?;

        let claim = call.claim(chosen.iter().map(|it| it.id).collect())?;
        Ok(call.start(claim, |session, scope| async move {
            // One of them may have become the last good backup during the wait.
            requests::removal(&session.state(), scope.as_ref(), &request)?;
            operations::remove(session, chosen).await
        }))
    }

    async fn restore_backup(&self, request: Request<RestoreBackupRequest>) -> Result<Response<ProgressStream>, Status> {
        let call = Call::new(&self.0, &request)?;
        let request = request.into_inner();
        let state = call.session.state();
        let planned = restore::prepare(&state, call.scope.as_ref(), &request)?;
        if let Some(load) = dump_plan::plan(&state, &planned, &request)? {
            return call.load_dump(load).await;
        }
        let intent = planned.intent(&state, &request);

        // A backup that finishes during the wait may already contain what the user wants to undo.
        let chosen = Vec::from_iter(planned.volumes.iter().map(|(_, repository)| repository.clone()));

        let claim = call.claim(planned.repositories())?;
        if request.name.is_empty() && request.paths.is_empty() {
            let ids = Vec::from_iter(planned.repositories());
            call.session.update(&ids, |it| records::order_restore(it, intent.clone())).await?;
        }
        if intent.is_some() {
            call.session.begin("", "Starting; the leader retries this restore if it is interrupted");
        }

        Ok(call.start(claim, |session, scope| async move {
            let restore = restore::place(&session.state(), scope.as_ref(), &request, &chosen)?;
            operations::restore(session, restore, intent).await
        }))
    }

    async fn accept_replacement(&self, request: Request<Selector>) -> Result<Response<ProgressStream>, Status> {
        let call = Call::new(&self.0, &request)?;
        let chosen = requests::replaced(&call.session.state(), request.get_ref())?;

        // It changes only records, so it need not wait for a running backup.
        let claim = call.claim(BTreeSet::new())?;
        Ok(call.start(claim, |session, _| operations::accept(session, chosen)))
    }

    async fn verify_backups(&self, request: Request<Selector>) -> Result<Response<ProgressStream>, Status> {
        let call = Call::new(&self.0, &request)?;
        let selector = request.into_inner();
        let chosen = requests::select_own(&call.session.state(), call.scope.as_ref(), &selector)?;

        let ids = BTreeSet::from_iter(chosen.iter().map(|it| it.id));
        let claim = call.claim(ids.clone())?;
        Ok(call.start(claim, |session, scope| async move {
            let mut chosen = requests::select_own(&session.state(), scope.as_ref(), &selector)?;
            chosen.retain(|it| ids.contains(&it.id));
            operations::verify(session, chosen).await
        }))
    }
}

//! Proposes the changes that users request, after checking those of deployers.

use std::time::Duration;

use tonic::Status;

use super::{ControlApi, to_status};
use crate::error::Error;
use crate::raft::store::{Applied, now};
use crate::rules::admit;
use crate::state::{Command, IntentAction, State};

/// How many times a deployer is charged again for the check of an accepted change, which the leader then applies and
/// plans.
const FOLLOW_UP_FACTOR: u32 = 3;
/// The additional charge for a log entry, which wakes the planner, the sessions and the watches.
const ENTRY_COST: Duration = Duration::from_millis(2);

impl ControlApi {
    /// Applies the rules for deployers to `commands`, if the caller is a deployer, and the checks of requests.
    pub(super) fn admit(&self, state: &State, commands: &mut [Command]) -> Result<(), Status> {
        if self.store.is_in_safe_mode() && commands.iter().any(starts_tasks) {
            return Err(Status::failed_precondition(model::NodeConditions::SAFE_MODE));
        }
        admit::admit_request(state, self.scope.as_ref(), commands, now())?;
        if self.has_backup_targets {
            crate::backups::check_targets(state, commands)?;
        }
        super::global_services::check_placement(state, commands).map_err(|error| to_status(&Error::from(error)))?;
        super::standby_nodes::check(state, commands)?;
        super::certificates::check_user_certificates(state, commands)
    }

    /// Proposes `commands` as one change. No other user's change is applied between the check of a deployer's change
    /// and its application. Fails with [`api::overload::refusal`] if admins have too many changes in progress.
    pub(super) async fn propose_all(&self, mut commands: Vec<Command>) -> Result<Applied, Status> {
        if self.scope.is_some() {
            // With one turn for each deployer, the lock's queue has at most one change of each.
            let guards = (self.account.turn().await, self.admission_lock.clone().write_owned().await);
            return finish(guards, self.clone().propose_as_deployer(commands)).await;
        }

        let reservation = self.admin_writes.reserve(self.request_bytes);
        if reservation.is_none() && !self.is_already_applied() {
            self.store.proposals().record_overload();
            return Err(api::overload::refusal());
        }

        let api = self.clone();
        let guards = (reservation, self.admission_lock.clone().read_owned().await);
        let proposal = async move {
            api.admit(&api.store.snapshot(), &mut commands)?;
            api.store.propose_for(&api.request_meta, commands).await.map_err(|error| to_status(&error))
        };
        finish(guards, proposal).await
    }

    async fn propose_as_deployer(self, mut commands: Vec<Command>) -> Result<Applied, Status> {
        // Only a leader has applied all earlier changes.
        if !self.store.is_leader() {
            return Err(to_status(&Error::NotLeader));
        }
        if self.is_already_applied() {
            commands.clear();
        }

        let api = self.clone();
        let check = tokio::task::spawn_blocking(move || {
            let (verdict, cpu_time) = api.account.measure(|| api.admit(&api.store.snapshot(), &mut commands));
            verdict.map(|()| (commands, cpu_time))
        });
        let (commands, cpu_time) = check.await.map_err(|_| stopped())??;

        self.account.charge(cpu_time * FOLLOW_UP_FACTOR + ENTRY_COST);
        let proposal = self.store.propose_for(&self.request_meta, commands);
        self.account.meter(proposal).await.map_err(|error| to_status(&error))
    }
}

/// Holds `guards` until `proposal` has ended. Raft applies a proposal even if its client disconnects.
async fn finish(
    guards: impl Send + 'static,
    proposal: impl Future<Output = Result<Applied, Status>> + Send + 'static,
) -> Result<Applied, Status> {
    let task = tokio::spawn(async move {
        let _guards = guards;
        proposal.await
    });
    task.await.map_err(|_| stopped())?
}

fn stopped() -> Status {
    Status::unavailable("this manager has stopped")
}

/// Returns whether the client would wait for tasks that safe mode never starts. Updates and rollbacks of a service are
/// left out, because they can repair it.
fn starts_tasks(command: &Command) -> bool {
    matches!(
        command,
        Command::ApplyStack(_)
            | Command::CreateService { .. }
            | Command::RunJob { .. }
            | Command::AdoptContainer { .. }
            | Command::SetRebalance { .. }
            | Command::SetIntent { action: IntentAction::Start | IntentAction::Restart, .. }
    )
}

#[cfg(test)]
mod tests {
    use api::control::control_client::ControlClient;
    use api::control::plan_request::Change;
    use api::control::{ApplyStackRequest, MoveVolumeRequest, PlanRequest, RollbackStackRequest, UpdateNodeRequest};
    use futures::FutureExt;
    use model::{Mount, MountSource, NetworkMode, STACK_LABEL, Stack, StackMember, VolumeSpec};
    use tonic::{Code, Request};

    use super::{Command, ControlApi};
    use crate::raft::PeerConfig;
    use crate::server::control::write_budget::MAX_WRITES;
    use crate::test_fixture::{node, rolling, secret};
    use crate::users::deployer::Scope;
    use crate::{Manager, ManagerConfig};

    /// Returns the request with which the deployer of `stack` declares `volume` as its own.
    fn claim(stack: &str, volume: &str) -> Request<ApplyStackRequest> {
        let spec = VolumeSpec { labels: [(STACK_LABEL.into(), stack.into())].into(), ..VolumeSpec::default() };
        let source = MountSource::Volume { name: Some(volume.into()), no_copy: false, subpath: None, spec };
        let mut service = rolling("web", |_| ());
        (service.name, service.network) = (format!("{stack}_web"), NetworkMode::None);
        service.stack = Some(StackMember { stack: stack.into(), key: "web".into() });
        service.container.mounts = vec![Mount { target: "/data".into(), read_only: false, source }];
        // With the same command, the state machine would refuse a second copy as soon as the first one has a task.
        service.container.command = Some(vec![stack.into()]);
        let declared = Stack { name: stack.into(), services: vec![service], ..Stack::default() };
        let mut request = Request::new(ApplyStackRequest { stack: Some(declared.into()), ..Default::default() });
        request.extensions_mut().insert(Scope([stack.into()].into()));
        request
    }

    async fn start(dir: &tempfile::TempDir) -> Manager {
        let config = ManagerConfig {
            data_dir: dir.path().join("data"),
            node: node(1),
            peers: PeerConfig::standalone(),
            joins: None,
            backups: Some(Default::default()),
            unlock: None,
            signers: None,
            acme: None,
            safe_mode: false,
        };
        Manager::start(config).await.unwrap()
    }

    #[tokio::test]
    async fn overload_refuses_only_the_excess_changes_of_users() {
        let dir = tempfile::tempdir().unwrap();
        let manager = start(&dir).await;
        let store = manager.store();
        let control = ControlApi::new(store.clone(), Default::default(), Default::default(), None, Default::default());
        let create =
            |number: usize| {
                let spec = model::SecretSpec { stack: None, ..secret(&format!("key{number}"), "tiger") };
                Box::pin(control.propose(Command::CreateSecret {
                    spec: spec.into(),
                    ids: crate::raft::store::id_source().unwrap(),
                }))
            };
        let stall = control.admission_lock.write().await;
        let mut admitted = Vec::from_iter((0..MAX_WRITES).map(create));
        assert!(admitted.iter_mut().all(|write| write.now_or_never().is_none()));

        let refusal = create(MAX_WRITES).now_or_never().unwrap().unwrap_err();
        assert!(api::overload::is_refusal(&refusal), "{refusal}");
        assert!(api::client::retry::is_transient(&refusal), "{refusal}");
        assert!(model::exposition(&manager.metrics()).contains("orca_overload_refusals_total 1\n"));
        store.propose(vec![Command::ReportStatuses { node: node(1), reports: Vec::new() }]).await.unwrap();
        let deployer = control.for_request(&claim("shop", "data"));
        assert!(deployer.propose_all(Vec::new()).now_or_never().is_none(), "deployers do not use this budget");

        drop(stall);
        futures::future::try_join_all(admitted).await.unwrap();
        assert_eq!(store.snapshot().secrets.len(), MAX_WRITES);
        create(MAX_WRITES).await.unwrap();
        manager.shutdown().await;
    }

    #[tokio::test]
    async fn backlog_of_one_deployer_does_not_delay_another() {
        let dir = tempfile::tempdir().unwrap();
        let manager = start(&dir).await;
        let store = manager.store();
        let control = ControlApi::new(store.clone(), Default::default(), Default::default(), None, Default::default());
        let accounts = crate::server::pacing::Accounts::default();
        let deployer =
            |stack: &str| ControlApi { account: accounts.of(stack), ..control.for_request(&claim(stack, "data")) };
        let shop = deployer("shop");

        let stall = control.admission_lock.write().await;
        let mut backlog = Vec::from_iter((0..10).map(|_| Box::pin(shop.propose_all(Vec::new()))));
        assert!(backlog.iter_mut().all(|write| write.now_or_never().is_none()));
        drop(stall);
        backlog.remove(0).await.unwrap();

        assert!(control.admission_lock.try_write().is_ok(), "the backlog is in the shared queue");
        deployer("bank").propose_all(Vec::new()).await.unwrap();
        manager.shutdown().await;
    }

    /// Each request is valid alone, and the state machine would accept them all.
    #[tokio::test]
    async fn only_one_of_several_concurrent_deployers_gets_a_volume() {
        let dir = tempfile::tempdir().unwrap();
        let manager = start(&dir).await;
        let client = ControlClient::new(manager.control_service());
        let deploy = async |stack| client.clone().apply_stack(claim(stack, "a_b_c_data")).await.map(drop);
        let results = futures::future::join_all([deploy("a"), deploy("a_b"), deploy("a_b_c")]).await;
        let errors = Vec::from_iter(results.iter().filter_map(|result| Some(result.as_ref().err()?.code())));
        assert_eq!(errors, [Code::PermissionDenied; 2], "{results:?}");
        manager.shutdown().await;
    }

    #[tokio::test]
    async fn deployer_cannot_plan_changes_outside_its_stacks() {
        let dir = tempfile::tempdir().unwrap();
        let manager = start(&dir).await;
        let node = node(1).to_string();
        let spec = Some(model::NodeSpec::default().into());
        for change in [
            Change::MoveVolume(MoveVolumeRequest { name: "data".into(), source: node.clone(), target: None }),
            Change::CancelVolumeMove(Default::default()),
            Change::UpdateNode(UpdateNodeRequest { node, spec, ..Default::default() }),
            Change::RollbackStack(RollbackStackRequest { stack: "other".into(), release: 1, ..Default::default() }),
        ] {
            let mut request = Request::new(PlanRequest { change: Some(change), save: false });
            request.extensions_mut().insert(Scope(["shop".into()].into()));
            let error = ControlClient::new(manager.control_service()).plan(request).await.unwrap_err();
            assert_eq!(error.code(), Code::PermissionDenied, "{error}");
        }
        manager.shutdown().await;
    }
}

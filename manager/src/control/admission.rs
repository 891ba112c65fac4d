//! Proposes the changes that users request, after checking those of deployers.

use tonic::Status;

use super::{ControlApi, to_status};
use crate::deployer;
use crate::error::Error;
use crate::raft::Applied;
use crate::state::{Command, IntentAction, State};
use crate::store::now;

impl ControlApi {
    /// Applies the rules for deployers to `commands`, if the caller is a deployer, and checks their certificates.
    pub(super) fn admit(&self, state: &State, commands: &mut [Command]) -> Result<(), Status> {
        if let Some(scope) = &self.scope {
            deployer::admit(state, scope, commands, now())?;
        }
        super::certificates::check_user_certificates(state, commands)
    }

    /// Proposes `commands` as one change. No other user's change is applied between the check of a deployer's change
    /// and its application. Fails with [`api::overload::refusal`] if too many changes are in progress.
    pub(super) async fn propose_all(&self, mut commands: Vec<Command>) -> Result<Applied, Status> {
        if self.store.is_in_safe_mode() && commands.iter().any(starts_tasks) {
            return Err(Status::failed_precondition(model::NodeConditions::SAFE_MODE));
        }

        let budget = if self.scope.is_some() { &self.deployer_writes } else { &self.admin_writes };
        let reservation = budget.reserve(self.request_bytes);
        if reservation.is_none() && !self.is_already_applied() {
            self.store.proposals().record_overload();
            return Err(api::overload::refusal());
        }

        let api = self.clone();
        // Raft applies a proposal even if its client disconnects, so the guards must outlive the request.
        let lock = self.admission_lock.clone();
        let guards = match self.scope {
            Some(_) => (None, Some(lock.write_owned().await)),
            None => (Some(lock.read_owned().await), None),
        };
        let proposal = tokio::spawn(async move {
            let _guards = (guards, reservation);
            if api.scope.is_some() {
                // Only a leader has applied all earlier changes.
                if !api.store.is_leader() {
                    return Err(to_status(&Error::NotLeader));
                }
                if api.is_already_applied() {
                    commands.clear();
                }
            }

            api.admit(&api.store.snapshot(), &mut commands)?;
            api.store.propose_for(&api.request_meta, commands).await.map_err(|error| to_status(&error))
        });
        proposal.await.unwrap_or_else(|_| Err(Status::unavailable("this manager has stopped")))
    }
}

/// Returns whether the client would wait for tasks that safe mode never starts. Updates and rollbacks of a service are
/// left out, because they can repair it.
fn starts_tasks(command: &Command) -> bool {
    matches!(
        command,
        Command::ApplyStack(_)
            | Command::CreateService { .. }
            | Command::RunJob { .. }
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
    use crate::control::write_budget::MAX_WRITES;
    use crate::deployer::Scope;
    use crate::raft::PeerConfig;
    use crate::test_fixture::{node, rolling, secret};
    use crate::{Manager, ManagerConfig};

    /// Returns the request with which the deployer of `stack` declares `volume` as its own.
    fn claim(stack: &str, volume: &str) -> Request<ApplyStackRequest> {
        let spec = VolumeSpec { labels: [(STACK_LABEL.into(), stack.into())].into(), ..VolumeSpec::default() };
        let source = MountSource::Volume { name: Some(volume.into()), no_copy: false, subpath: None, spec };
        let mut service = rolling("web", |_| ());
        (service.name, service.network) = (format!("{stack}_web"), NetworkMode::None);
        service.stack = Some(StackMember { stack: stack.into(), key: "web".into() });
        // With the same target, the state machine would refuse a renamed service as soon as the first one has a task.
        service.container.mounts = vec![Mount { target: format!("/{stack}"), read_only: false, source }];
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
        let create = |number: usize| {
            let spec = model::SecretSpec { stack: None, ..secret(&format!("key{number}"), "tiger") };
            Box::pin(
                control.propose(Command::CreateSecret { spec: spec.into(), ids: crate::store::id_source().unwrap() }),
            )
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
        assert!(deployer.propose_all(Vec::new()).now_or_never().is_none(), "deployers have their own budget");

        drop(stall);
        futures::future::try_join_all(admitted).await.unwrap();
        assert_eq!(store.snapshot().secrets.len(), MAX_WRITES);
        create(MAX_WRITES).await.unwrap();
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
            Change::UpdateNode(UpdateNodeRequest { node, spec, ..Default::default() }),
            Change::RollbackStack(RollbackStackRequest { stack: "other".into(), release: 1 }),
        ] {
            let mut request = Request::new(PlanRequest { change: Some(change), save: false });
            request.extensions_mut().insert(Scope(["shop".into()].into()));
            let error = ControlClient::new(manager.control_service()).plan(request).await.unwrap_err();
            assert_eq!(error.code(), Code::PermissionDenied, "{error}");
        }
        manager.shutdown().await;
    }
}

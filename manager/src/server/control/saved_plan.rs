//! Saved plans, which a user can apply later or from another machine. A plan contains the whole stack definition
//! including secrets, so it is encrypted with a key that only the managers have.

use api::control::{ApplyStackRequest, PlanKind, PlanResponse, PlanStep, SavedPlan};
use model::RootCa;
use prost::Message;
use ring::hmac;
use tonic::Status;

use crate::raft::encryption::{ClusterCipher, RecordAad};
use crate::raft::store::Store;

/// The saved plan format that this release writes.
const FORMAT: u32 = 1;

/// Returns a secret that only the cluster's managers share: the CA key or, with an external CA, the manager join
/// secret.
fn shared_secret(identity: &RootCa) -> &[u8] {
    if identity.signer.is_empty() { identity.ca_key.reveal() } else { identity.manager_secret.reveal() }
}

/// Returns the cipher for saved plans. Before `swarm init`, its key is derived from the Raft log key.
fn plan_cipher(store: &Store) -> Result<ClusterCipher, Status> {
    let state = store.snapshot();
    let identity = state.cluster.as_ref().and_then(|cluster| cluster.identity.as_ref());
    let secret = identity.map_or_else(|| store.raft().secret(), shared_secret);
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"orca saved plan");
    let key = tag.as_ref().try_into().map_err(|_| Status::internal("the derived plan key has the wrong length"))?;
    ClusterCipher::new(key, store.cluster()).map_err(|flaw| Status::internal(flaw.to_string()))
}

/// Encodes and encrypts a plan for the user to save.
pub fn encrypt(store: &Store, request: ApplyStackRequest, reply: &PlanResponse) -> Result<Vec<u8>, Status> {
    let saved = SavedPlan {
        format: FORMAT,
        request: Some(request),
        services: reply.services.clone(),
        objects: non_container_steps(&reply.steps),
        version: reply.version,
    };
    plan_cipher(store)?
        .encrypt(RecordAad::Plan, &saved.encode_to_vec())
        .map_err(|flaw| Status::internal(flaw.to_string()))
}

pub(super) fn decrypt(store: &Store, encrypted: &[u8]) -> Result<SavedPlan, Status> {
    let plain = plan_cipher(store)?.decrypt(RecordAad::Plan, encrypted).map_err(|_| {
        Status::failed_precondition(
            "cannot decrypt the plan: it is corrupt, belongs to another cluster, or was created before `orca swarm init` or a CA rotation. Create a new plan",
        )
    })?;

    let saved = SavedPlan::decode(plain.as_slice()).map_err(|error| Status::invalid_argument(error.to_string()))?;
    match saved.format {
        FORMAT => Ok(saved),
        found => Err(Status::invalid_argument(format!(
            "the plan has format {found}, but this version of Orca reads format {FORMAT}: create a new plan"
        ))),
    }
}

/// Returns the steps that affect objects other than containers.
pub(super) fn non_container_steps(steps: &[PlanStep]) -> Vec<PlanStep> {
    steps.iter().filter(|step| step.kind() != PlanKind::Container).cloned().collect()
}

#[cfg(test)]
mod tests {
    use api::control::{PlanAction, ServicePlan, TaskPlan};
    use model::{ClusterId, SECRET_LEN, SecretData};

    use super::*;
    use crate::server::control::apply_plan::{describe_drift, without_placement};
    use crate::server::control::plan;
    use crate::state::{Command, ScaleService, State};
    use crate::test_fixture::{STACK, TestCluster, rolling, stack};

    #[test]
    fn autoscaling_is_no_drift_but_other_bounds_are() {
        let mut web = rolling("web", |_| ());
        web.autoscale = Some("max=8,cpu=1".parse().unwrap());
        let mut world = TestCluster::new(1);
        world.up(stack([web.clone()])).unwrap();
        world.finish();

        web.container.image = "next".into();
        let command = world.apply_command(stack([web]), |_| ());
        let planned = |state: &State| plan::dry_run_reply(state, None, STACK, vec![command.clone()]).unwrap();
        let PlanResponse { services, steps, .. } = planned(&world.state);
        let saved = SavedPlan { services, objects: non_container_steps(&steps), ..SavedPlan::default() };

        let service = world.service("web").id;
        let expected_version = world.service("web").meta.version;
        let change = ScaleService { service, expected_version, from: 1, to: 3, reason: String::new() };
        world.apply([Command::ScaleService(change)]);
        world.finish();
        assert_eq!(world.live("web").len(), 3);
        assert_eq!(describe_drift(&world.state, &saved, &planned(&world.state)), Vec::<String>::new());

        world.update("web", |spec| spec.autoscale = Some("max=9,cpu=1".parse().unwrap()));
        assert_eq!(describe_drift(&world.state, &saved, &planned(&world.state)).len(), 1);
    }

    #[test]
    fn another_node_is_no_drift_but_no_node_is() {
        let services = |to: &str, pending_reason| {
            let tasks = vec![TaskPlan { to: to.into(), pending_reason, ..TaskPlan::default() }];
            vec![ServicePlan { name: "web".into(), tasks, ..ServicePlan::default() }]
        };
        let saved = SavedPlan { services: services("a", None), ..SavedPlan::default() };
        let drift =
            |services| describe_drift(&State::default(), &saved, &PlanResponse { services, ..Default::default() });

        assert_eq!(drift(services("b", None)).len(), 0);
        assert_eq!(drift(services("", Some("no node has enough memory".into()))).len(), 1);
    }

    #[test]
    fn replacement_on_another_node_is_no_drift() {
        let compared = |action: PlanAction| {
            let tasks = vec![TaskPlan { action: action.into(), ..TaskPlan::default() }];
            without_placement(&ServicePlan { tasks, ..ServicePlan::default() })
        };

        assert_eq!(compared(PlanAction::Moved), compared(PlanAction::Replaced));
        assert_ne!(compared(PlanAction::Moved), compared(PlanAction::Stopped));
    }

    #[test]
    fn plan_key_uses_manager_secret_with_external_ca() {
        let own = crate::nodes::ca::new_identity(ClusterId::from_random(1), crate::raft::store::now()).unwrap();
        assert_eq!(shared_secret(&own), own.ca_key.reveal());
        let external = RootCa { ca_key: SecretData::default(), signer: "https://ca".into(), ..own };
        assert_eq!(shared_secret(&external).len(), SECRET_LEN);
    }
}

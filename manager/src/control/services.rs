//! Creates, updates and removes individual services.

use api::control::{
    CreateServiceRequest, CreateServiceResponse, RemoveServiceRequest, RemoveServiceResponse, UpdateServiceRequest,
    UpdateServiceResponse,
};
use model::ServiceSpec;
use tonic::Status;

use super::{ControlApi, parse, to_status};
use crate::state::{Command, State};
use crate::store::id_source;

fn parse_spec(state: &State, spec: Option<api::types::ServiceSpec>) -> Result<Box<ServiceSpec>, Status> {
    let spec =
        spec.ok_or_else(|| Status::invalid_argument("cannot create or update the service: the request has no spec"))?;
    let mut spec = ServiceSpec::try_from(spec)?;
    // Managers of the previous release do not support `unset_env` and would reject the whole spec. The CLI warns about
    // this.
    if !state.has_feature_level(2) {
        spec.container.unset_env.clear();
    }
    Ok(Box::new(spec))
}

pub async fn create(api: &ControlApi, request: CreateServiceRequest) -> Result<CreateServiceResponse, Status> {
    let spec = parse_spec(&api.store.snapshot(), request.spec)?;
    let name = spec.name.clone();
    let ids = id_source().map_err(|error| to_status(&error))?;
    let applied = api.propose(Command::CreateService { spec, ids }).await?;
    let service = applied.after.service_named(&name);
    let service =
        service.ok_or_else(|| Status::aborted(format!("service {name} was removed right after it was created")))?;
    Ok(CreateServiceResponse { id: service.id.to_string(), version: applied.after.version })
}

pub async fn update(api: &ControlApi, request: UpdateServiceRequest) -> Result<UpdateServiceResponse, Status> {
    let UpdateServiceRequest { service, spec: wanted, expected_version, rollback } = request;
    let service = parse(&service)?;
    let command = match rollback {
        true => Command::RollbackService { service, failed: None, expected_version },
        false => Command::UpdateService { service, spec: parse_spec(&api.store.snapshot(), wanted)?, expected_version },
    };
    let applied = api.propose(command).await?;
    Ok(UpdateServiceResponse { version: applied.after.version })
}

pub async fn remove(api: &ControlApi, request: RemoveServiceRequest) -> Result<RemoveServiceResponse, Status> {
    let RemoveServiceRequest { service, expected_version } = request;
    let applied = api.propose(Command::WithdrawService { service: parse(&service)?, expected_version }).await?;
    Ok(RemoveServiceResponse { version: applied.after.version })
}

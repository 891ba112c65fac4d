//! Limits a user with stacks to the retained logs of the services that are in those stacks now.
//!
//! Logs outlive names, and a node does not know whether a service still exists, so it cannot decide this itself.

use api::node::{LogsRequest, RemovedTasks};
use bytes::Bytes;
use http::Request;
use manager::server::middleware::AuthProxyLayer;
use model::ServiceId;
use model::access::{Principal, ReadScope};
use prost::Message;
use tonic::Status;
use tonic::body::Body;

use super::messages;
use super::size::Limit;

const RPC: &str = "/orca.node.v1.Node/LogsBatched";

/// Narrows the removed tasks that a request for logs selects. Leaves other requests as they are.
pub async fn limit(
    manager: Option<AuthProxyLayer>,
    principal: &Principal,
    request: &mut Request<Body>,
) -> Result<(), Status> {
    if principal.reads == ReadScope::All || request.uri().path() != RPC {
        return Ok(());
    }

    let filter = |bytes: Bytes, reader: &Principal| -> Result<Vec<u8>, Status> {
        let mut logs = LogsRequest::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let may_read = |id| manager.as_ref().is_some_and(|manager| manager.has_service_in(&reader.reads, id));
        logs.removed = logs.removed.map(|tasks| narrow(tasks, may_read));
        Ok(logs.encode_to_vec())
    };

    let body = std::mem::take(request.body_mut());
    *request.body_mut() = messages::filter_request(body, Limit::READ, Some(&filter), principal).await?;
    Ok(())
}

/// Keeps the IDs that `may_read` accepts, and nothing that selects by name.
fn narrow(tasks: RemovedTasks, may_read: impl Fn(ServiceId) -> bool) -> RemovedTasks {
    let RemovedTasks { mut services, listed_tasks, member, .. } = tasks;
    services.retain(|id| id.parse::<ServiceId>().is_ok_and(&may_read));
    RemovedTasks { services, listed_tasks, member, ..RemovedTasks::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ids_of_current_services_select_logs() {
        let [current, former] = [1, 2].map(ServiceId::from_random);
        let asked = RemovedTasks {
            services: vec![current.to_string(), former.to_string()],
            service_names: vec!["shop_web".into()],
            stack: Some("shop".into()),
            task_prefix: Some(String::new()),
            ..RemovedTasks::default()
        };

        let allowed = RemovedTasks { services: vec![current.to_string()], ..RemovedTasks::default() };
        assert_eq!(narrow(asked, |id| id == current), allowed);
    }
}

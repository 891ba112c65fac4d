//! The `ReadMetrics` RPC. Unlike `Stats`, it holds no tunnel open, so a client can poll every node of a cluster.

use api::metrics::MAX_POINTS;
use api::node as wire;
use api::node::read_metrics_request::Subject as Wanted;
use tonic::Status;

use super::NodeService;
use crate::history::{Query, Subject};

pub async fn read_metrics(
    service: &NodeService,
    request: wire::ReadMetricsRequest,
) -> Result<wire::ReadMetricsResponse, Status> {
    let wire::ReadMetricsRequest { subject, requests, start_age_ms, step_ms, count } = request;
    if count > MAX_POINTS {
        return Err(Status::invalid_argument(format!("cannot read {count} points; ask for at most {MAX_POINTS}")));
    }

    let invalid = || Status::invalid_argument("the metrics of a task or container are read by its full ID");
    let subject = match subject {
        None => Subject::Node,
        Some(Wanted::Stack(name)) => Subject::Stack(name),
        Some(Wanted::Service(name)) => Subject::Service(name),
        Some(Wanted::Task(id)) => Subject::Task(id.parse().map_err(|_| invalid())?),
        Some(Wanted::Container(id)) => Subject::Container(id.parse().map_err(|_| invalid())?),
    };

    let query = Query { subject, scope: service.scope.clone(), requests, start_age_ms, step_ms, count };
    service.node().history.read(query).await.map_err(Status::from)
}

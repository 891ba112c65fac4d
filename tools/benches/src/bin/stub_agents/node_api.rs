//! The node API of a stub agent. It has only `ReadMetrics`, which the dashboard calls on every node.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use api::metrics::usage;
use api::node::{MetricsPoint, ReadMetricsRequest, ReadMetricsResponse};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::join::{CPUS, MEMORY};
use crate::tasks::Tasks;

#[derive(Clone)]
pub struct NodeApi(pub Arc<Mutex<Tasks>>);

impl NamedService for NodeApi {
    const NAME: &'static str = api::node::node_server::SERVICE_NAME;
}

impl tower::Service<http::Request<Body>> for NodeApi {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = ReadMetrics(self.0.clone());
        Box::pin(async move {
            if !request.uri().path().ends_with("/ReadMetrics") {
                return Ok(Status::unimplemented("this node is a stub agent without containers").into_http());
            }
            let codec = ProstCodec::<ReadMetricsResponse, ReadMetricsRequest>::default();
            Ok(Grpc::new(codec).unary(method, request).await)
        })
    }
}

struct ReadMetrics(Arc<Mutex<Tasks>>);

impl UnaryService<ReadMetricsRequest> for ReadMetrics {
    type Response = ReadMetricsResponse;
    type Future = std::future::Ready<Result<Response<ReadMetricsResponse>, Status>>;

    fn call(&mut self, request: Request<ReadMetricsRequest>) -> Self::Future {
        std::future::ready(Ok(Response::new(read_metrics(&self.0.lock(), request.get_ref()))))
    }
}

/// Reports no requests, and a twentieth of a core and 128 MiB for each running container, whatever the subject.
fn read_metrics(tasks: &Tasks, request: &ReadMetricsRequest) -> ReadMetricsResponse {
    let mut values = Vec::new();
    if !request.requests {
        let running = tasks.running().count() as f32;
        values.resize(usage::DISK, 0.0);
        values[usage::CPU] = running / 20.0;
        values[usage::MEMORY] = running * 128.0 * 1024.0 * 1024.0;
        values[usage::CPU_LIMIT] = CPUS as f32;
        values[usage::MEMORY_LIMIT] = MEMORY as f32;
    }

    let points = vec![MetricsPoint { values, complete: true }; request.count as usize];
    ReadMetricsResponse { points, problem: None }
}

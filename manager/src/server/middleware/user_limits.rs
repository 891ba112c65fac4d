//! Limits the requests of each viewer and deployer on the leader, whichever managers they come through.

use futures::StreamExt;
use http::{Request, Response};
use http_body_util::{BodyStream, StreamBody};
use model::access::Scope;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;

use super::{Actor, RequestBytes, serve_locally};
use crate::server::pacing::{Account, Accounts, Permit, SMALL_REQUEST_BYTES, WATCHES};
use crate::users::authz;

/// The weight of a `WatchCluster` call, which keeps a version of the whole state.
const CLUSTER_WATCH_WEIGHT: usize = 4;
/// The bytes of a watch's largest message that add one to its weight. It keeps several copies of them.
const BYTES_PER_WATCH: usize = 512 << 10;

/// Each user has two accounts, so that its dashboard and its deployments do not wait for each other.
#[derive(Default)]
pub struct UserLimits {
    reads: Accounts,
    changes: Accounts,
}

impl UserLimits {
    /// Serves a request that has not been decoded yet. Its handler finds the [`Account`] in the extensions.
    pub async fn serve(&self, services: &mut Routes, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let Some(account) = self.account_of(&request) else { return serve_locally(services, request).await };
        request.extensions_mut().insert(account.clone());

        let weight = if request.uri().path().ends_with("/WatchCluster") { CLUSTER_WATCH_WEIGHT } else { 1 };
        let watch = match authz::streams_response(request.uri().path()).then(|| account.try_watch(weight)) {
            Some(None) => return Ok(too_many_watches().into_http()),
            watch => watch.flatten(),
        };

        let is_large = request.extensions().get::<RequestBytes>().is_some_and(|bytes| bytes.0 > SMALL_REQUEST_BYTES);
        let _in_progress = account.start_request(is_large).await;
        let response = account.meter(serve_locally(services, request)).await?;

        // A response with its status in the headers has no body.
        Ok(match watch.filter(|_| Status::from_header_map(response.headers()).is_none()) {
            Some(permit) => response.map(|body| weigh_watch(body, account, permit)),
            None => response,
        })
    }

    fn account_of(&self, request: &Request<Body>) -> Option<Account> {
        request.extensions().get::<Scope>()?;
        let Actor(user) = request.extensions().get::<Actor>()?;
        let is_read = ["/Get", "/List", "/Locate", "/Watch"].iter().any(|verb| request.uri().path().contains(*verb));
        Some(if is_read { self.reads.of(user) } else { self.changes.of(user) })
    }
}

fn too_many_watches() -> Status {
    Status::resource_exhausted(
        "this user has too many watches open: close some dashboards, event streams or waiting commands, and try again",
    )
}

/// Keeps `permit` until `body` is dropped, and adds to it for large messages.
fn weigh_watch(body: Body, account: Account, permit: Permit) -> Body {
    let mut permits = vec![permit];
    let frames = BodyStream::new(body).map(move |frame| {
        let frame = frame?;
        let weight = frame.data_ref().map_or(0, |data| data.len() / BYTES_PER_WATCH).min(WATCHES / 2);
        while permits.len() < weight {
            permits.push(account.try_watch(1).ok_or_else(too_many_watches)?);
        }
        Ok::<_, Status>(frame)
    });
    Body::new(StreamBody::new(frames))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn watches_are_limited_by_the_size_of_their_messages() {
        for (bytes, expected) in [(1, WATCHES), (4 * BYTES_PER_WATCH, WATCHES / 4)] {
            let account = Accounts::default().of("eve");
            let mut open = Vec::new();
            for permit in (0..2 * WATCHES).filter_map(|_| account.try_watch(1)) {
                let mut body = weigh_watch(Body::new("x".repeat(bytes)), account.clone(), permit);
                body.frame().await.unwrap().unwrap();
                open.push(body);
            }
            assert_eq!(open.len(), expected);
        }
    }
}

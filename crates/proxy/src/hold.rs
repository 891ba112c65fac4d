//! Holds a request for a service that scales to zero, until a task accepts it.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::Response;
use hyper::body::Incoming;
use tokio::time::{Instant, timeout};

use crate::exchange::Exchange;
use crate::forward::forward;
use crate::load::Meter;
use crate::outbound::Outbound;
use crate::rejection::Rejection;
use crate::table::{Route, Table};

/// The range of the pause before a listed task is tried again. Under `up`, a task is listed before it listens.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Forwards a request, which counts as load of its service. If it has to wait, `find` gives its route in later tables.
pub async fn forward_or_hold(
    exchange: &mut Exchange,
    route: &Route,
    request: &mut Outbound,
    find: impl Fn(&Table) -> Result<Arc<Route>, Rejection>,
) -> Result<Response<Incoming>, Rejection> {
    exchange._metered = route.meter.as_ref().map(Meter::enter);

    let error = match forward(exchange, route, request).await {
        Err(error) if route.holds_requests && needs_task(error) => error,
        result => return result,
    };
    let meter = route.meter.as_ref().ok_or(error)?;
    Box::pin(hold(exchange, route, meter, request, find)).await
}

/// Returns whether no task has accepted the request, so that it is safe to send it again.
fn needs_task(error: Rejection) -> bool {
    matches!(error, Rejection::NoBackend | Rejection::Unreachable | Rejection::ConnectTimeout)
}

async fn hold(
    exchange: &mut Exchange,
    route: &Route,
    meter: &Meter,
    request: &mut Outbound,
    find: impl Fn(&Table) -> Result<Arc<Route>, Rejection>,
) -> Result<Response<Incoming>, Rejection> {
    let client = Rc::clone(&exchange.client);
    let shared = &client.local.shared;
    let limit = shared.limits.response_timeout.max(route.spec.response_timeout.unwrap_or_default());
    let started = Instant::now();

    loop {
        // Subscribing before the table is read ensures that no change is missed.
        let mut changes = shared.table_changes.subscribe();
        let current = find(&shared.table.read())?;
        if current.spec.protocol != route.spec.protocol {
            return Err(Rejection::NoBackend);
        }

        let error = match forward(exchange, &current, request).await {
            Err(error) if needs_task(error) && started.elapsed() < limit => error,
            result => return result,
        };

        // The drain of the task that was tried last must not wait for this request.
        exchange.lease = None;
        if request.wait_permit.is_none() {
            let permit = shared.wait_queue.admit(meter, &client.source, shared.limits.max_connections);
            request.wait_permit = Some(permit.ok_or(Rejection::Overloaded)?);
        }

        let pause = match error {
            Rejection::NoBackend => limit.saturating_sub(started.elapsed()),
            _ => (started.elapsed() / 16).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX),
        };
        let _ = timeout(pause, changes.changed()).await;
    }
}

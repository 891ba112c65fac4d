//! The ways to keep a view current.
//!
//! A feed does work only while it is polled. A slow browser therefore skips versions instead of queueing them, and
//! dropping a feed cancels its requests.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use serde::Serialize;
use tokio::time::{Instant, sleep_until, timeout};

use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};
use crate::json;

/// The minimum time between two versions of a derived view.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
/// How long one poll may take.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum delay before a poll that failed with a server error is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The versions of a view, as JSON. Consecutive items differ, and an error does not end the feed.
pub type Feed = BoxStream<'static, Result<String>>;

/// Returns the current snapshot, and then each later one, at a limited rate.
pub fn snapshots(app: &App) -> impl Stream<Item = Arc<Snapshot>> + use<> {
    let mut changes = app.cluster.subscribe();
    changes.mark_changed();
    stream::unfold((changes, Instant::now()), |(mut changes, earliest)| async move {
        changes.changed().await.ok()?;
        sleep_until(earliest).await;
        let snapshot = changes.borrow_and_update().clone();
        Some((snapshot, (changes, Instant::now() + MIN_INTERVAL)))
    })
}

/// Computes a view from the current snapshot, and again whenever the snapshot changes.
pub fn derived<T: Serialize>(app: &App, mut view: impl FnMut(&Snapshot) -> Result<T> + Send + 'static) -> Feed {
    distinct(snapshots(app).filter_map(move |snapshot| {
        let view = view(&snapshot).and_then(|view| json::encode(&view));
        // Until the first attempt to load the state has ended, the page shows that it is loading.
        std::future::ready((view.is_ok() || !snapshot.is_connecting()).then_some(view))
    }))
}

/// Fetches a view now, and again after each `interval` and each action.
pub fn polled<T, F>(app: &App, interval: Duration, fetch: impl FnMut(App) -> F + Send + 'static) -> Feed
where
    T: Serialize,
    F: Future<Output = Result<T>> + Send + 'static,
{
    let state = (app.clone(), app.refresh.subscribe(), fetch, Duration::ZERO);
    distinct(stream::unfold(state, move |(app, mut refresh, mut fetch, delay)| async move {
        // The end of the delay and a notification both start the next poll.
        let _ = timeout(delay, refresh.changed()).await;
        // Most polls need the snapshot to find nodes. If it does not load, `fetch` reports that.
        let _ = timeout(POLL_TIMEOUT, app.cluster.subscribe().wait_for(|snapshot| !snapshot.is_connecting())).await;
        let view = match timeout(POLL_TIMEOUT, fetch(app.clone())).await {
            Ok(view) => view.and_then(|view| json::encode(&view)),
            Err(_) => Err(ApiError::unavailable(format!("the daemon did not respond within {POLL_TIMEOUT:?}"))),
        };
        let failed = view.as_ref().is_err_and(|error| error.status.is_server_error());
        Some((view, (app, refresh, fetch, if failed { interval.min(RETRY_INTERVAL) } else { interval })))
    }))
}

/// Sends the items of a stream as the versions of a view. The stream must limit its own rate.
pub fn streamed<T: Serialize>(views: impl Stream<Item = Result<T>> + Send + 'static) -> Feed {
    distinct(views.map(|view| json::encode(&view?)))
}

fn distinct(views: impl Stream<Item = Result<String>> + Send + 'static) -> Feed {
    let mut last = None;
    let is_new = move |view: &Result<String>| {
        let is_new = last.as_ref() != Some(view);
        if is_new {
            last = Some(view.clone());
        }
        std::future::ready(is_new)
    };
    views.filter(is_new).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unchanged_view_is_sent_again_only_after_an_error() {
        let error = ApiError::unavailable("no leader");
        let views = [Ok(1), Ok(1), Err(error.clone()), Err(error.clone()), Ok(1), Ok(2)];
        let sent: Vec<_> = streamed(stream::iter(views)).collect().await;
        assert_eq!(sent, [Ok("1".to_owned()), Err(error), Ok("1".to_owned()), Ok("2".to_owned())]);
    }
}

//! The routes that stream: attach, exec, wait, logs, stats and events.

mod attach;
mod event_feed;
mod events;
mod exec;
mod exec_process;
mod exec_table;
mod logs;
mod params;
mod service_logs;
mod stats;
mod stdio;
mod wait;
mod websocket;

use crate::http::Routes;

pub fn routes(routes: Routes) -> Routes {
    routes
        .with(exec_table::ExecTable::default())
        .with(event_feed::Feeds::default())
        .route("POST /containers/{name}/attach", attach::attach)
        .route("GET /containers/{name}/attach/ws", attach::attach_websocket)
        .route("POST /containers/{name}/resize", attach::resize)
        .route("POST /containers/{name}/wait", wait::wait)
        .route("POST /containers/{name}/exec", exec::create)
        .route("POST /exec/{name}/start", exec::start)
        .route("POST /exec/{name}/resize", exec::resize)
        .route("GET /exec/{name}/json", exec::inspect)
        .route("GET /containers/{name}/logs", logs::container_logs)
        .route("GET /services/{name}/logs", service_logs::service_logs)
        .route("GET /tasks/{name}/logs", service_logs::task_logs)
        .route("GET /containers/{name}/stats", stats::stats)
        .route("GET /events", events::events)
}

//! Serves a page that shows the task, its node and the client's address.

use std::io::{Error, Result};
use std::net::SocketAddr;

use super::http::{self, Request, Response};

/// Returns the fields shown on the page, in order.
fn page_fields(request: &Request, visits: Option<String>) -> Vec<(&'static str, String)> {
    // Only a stack expands the templates in `TASK` and `NODE`.
    let variable = |(field, name)| Some((field, std::env::var(name).ok().filter(|value| !value.contains("{{"))?));
    let variables = [("task", "TASK"), ("node", "NODE"), ("container", "HOSTNAME")];
    let mut fields: Vec<(&str, String)> = variables.into_iter().filter_map(variable).collect();
    fields.push(("peer", request.peer.ip().to_string()));
    fields.extend(visits.map(|visits| ("visits", visits)));
    fields
}

/// Records a visit with the counter at `url`, and returns the new count.
fn count_visit(url: &str) -> Result<String> {
    match http::get(url)? {
        (200, body) => Ok(body.trim().to_owned()),
        (status, _) => Err(Error::other(format!("{url} returned status {status}"))),
    }
}

/// Serves the page over HTTP. If the counter fails, the page shows the error and has status 503.
pub fn serve(address: SocketAddr, counter: Option<String>) -> Result<()> {
    http::serve(address, move |request| match request.path.as_str() {
        "/health" => Response::text("ok\n".into()),
        "/" => {
            let visits = counter.as_deref().map(count_visit).transpose();
            let status = if visits.is_ok() { 200 } else { 503 };
            let fields = page_fields(&request, visits.unwrap_or_else(|error| Some(error.to_string())));
            Response { status, ..if request.wants_html { html(&fields) } else { text(&fields) } }
        }
        _ => Response::not_found(),
    })
}

fn text(fields: &[(&str, String)]) -> Response {
    Response::text(fields.iter().map(|(name, value)| format!("{name} {value}\n")).collect())
}

fn html(fields: &[(&str, String)]) -> Response {
    let row = |(name, value): &(&str, String)| format!("<tr><th>{name}</th><td>{}</td></tr>", escape(value));
    let rows: String = fields.iter().map(row).collect();
    let body = format!(
        "<!doctype html><html lang=en><meta charset=utf-8><title>Orca</title><style>body{{font:16px/1.6 system-ui;max-width:32rem;margin:4rem auto;color:#123}}th{{text-align:left;padding-right:2rem;font-weight:600}}</style><h1>Orca is running.</h1><table>{rows}</table><p>Reload to reach another task.</p></html>\n"
    );
    Response { content_type: "text/html; charset=utf-8", ..Response::text(body) }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

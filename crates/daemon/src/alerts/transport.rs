//! Sends a message over HTTP or SMTP.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::{Request, Uri};
use http_client::{Proxies, WebClient};
use lettre::address::Envelope;
use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Certificate, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use manager::nodes::worker_input::sanitize_line;
use model::{AlertTarget, AlertTargetKind};
use serde_json::Value;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::backlog::{Refusals, summarize};
use super::message::{CHAT_MAX, Message, TEXT_MAX};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The time for connecting to one address of an SMTP server, and for closing the session.
const SMTP_STEP_TIMEOUT: Duration = Duration::from_secs(12);
const ERROR_MAX: usize = 300;
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Sends `message` to the target, or only to its recipient `only`. Fails if no recipient accepts it.
///
/// No error contains the URL's path or the password.
pub async fn send(
    target: &AlertTarget,
    only: Option<&str>,
    message: &Message,
    proxies: Proxies,
) -> Result<Refusals, String> {
    if target.kind != AlertTargetKind::Smtp {
        return in_time(send_request(target, message, proxies)).await.map(|()| Refusals::new());
    }

    let recipients = BTreeSet::from_iter(target.to.iter().filter(|it| only.is_none_or(|only| only == it.as_str())));
    let refusals = send_mails(target, &recipients, message).await;
    if refusals.len() < recipients.len() {
        return Ok(refusals);
    }

    let errors = BTreeSet::from_iter(refusals.values());
    Err(errors.first().filter(|_| errors.len() == 1).map_or_else(|| summarize(&refusals), ToString::to_string))
}

async fn in_time<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, String> {
    let result = timeout(TIMEOUT, work).await.map_err(|_| format!("no response within {} s", TIMEOUT.as_secs()))?;
    result.map_err(|error| sanitize_line(&error.to_string(), ERROR_MAX))
}

async fn send_request(target: &AlertTarget, message: &Message, proxies: Proxies) -> Result<(), Failure> {
    let request = request(target, message)?;
    let client = if request.uri().scheme_str() == Some("https") {
        let ca = target.ca.clone();
        spawn_blocking(move || WebClient::new(&ca, proxies)).await??
    } else {
        WebClient::plain()?
    };

    // The body is not quoted, because error pages often repeat the secret path.
    let status = client.send(request, TIMEOUT).await?.status();
    if status.is_success() { Ok(()) } else { Err(format!("the server responded with {status}").into()) }
}

/// Builds the request for a target that speaks HTTP.
pub fn request(target: &AlertTarget, message: &Message) -> Result<Request<Bytes>, Failure> {
    let url = std::str::from_utf8(target.url.reveal())?;
    let post = |url: &str, body: Value| (Request::post(url).header(CONTENT_TYPE, "application/json"), body.to_string());
    let (mut builder, body) = match target.kind {
        AlertTargetKind::Webhook => post(url, message.webhook()),
        AlertTargetKind::Slack => post(url, message.slack()),
        AlertTargetKind::Alertmanager if url.contains(ALERTMANAGER_PATH) => post(url, message.alertmanager()),
        AlertTargetKind::Alertmanager => {
            post(&format!("{}{ALERTMANAGER_PATH}", url.trim_end_matches('/')), message.alertmanager())
        }
        AlertTargetKind::Ntfy => {
            let title = message.subject().replace(|it: char| !it.is_ascii_graphic(), " ");
            let priority = if message.is_urgent() { "high" } else { "default" };
            (Request::post(url).header("x-title", title).header("x-priority", priority), message.text(CHAT_MAX))
        }
        AlertTargetKind::Heartbeat => (Request::get(url), String::new()),
        AlertTargetKind::Smtp => return Err("an SMTP server accepts no HTTP requests".into()),
    };

    let password = std::str::from_utf8(target.password.reveal())?;
    if !target.user.is_empty() {
        let credentials = STANDARD.encode(format!("{}:{password}", target.user));
        builder = builder.header(AUTHORIZATION, format!("Basic {credentials}"));
    } else if !password.is_empty() {
        builder = builder.header(AUTHORIZATION, format!("Bearer {password}"));
    }
    Ok(builder.header(USER_AGENT, concat!("orca/", env!("CARGO_PKG_VERSION"))).body(Bytes::from(body))?)
}

/// Uses one session for each recipient, because some servers answer one bad address by refusing the whole mail.
async fn send_mails(target: &AlertTarget, recipients: &BTreeSet<&String>, message: &Message) -> Refusals {
    let mut refusals = Refusals::new();
    for (index, recipient) in recipients.iter().enumerate() {
        match in_time(log_in(target)).await {
            Ok(connection) => {
                let error = in_time(send_mail(connection, target, recipient, message)).await.err();
                refusals.extend(error.map(|error| (String::clone(recipient), error)));
            }
            // Repeating a rejected password could lock the account.
            Err(error) => {
                refusals.extend(recipients.iter().skip(index).map(|rest| (String::clone(rest), error.clone())));
                break;
            }
        }
    }
    refusals
}

async fn log_in(target: &AlertTarget) -> Result<AsyncSmtpConnection, Failure> {
    let mut connection = connect(target).await?;
    if !target.user.is_empty() {
        let password = std::str::from_utf8(target.password.reveal())?.to_owned();
        connection.auth(DEFAULT_MECHANISMS, &Credentials::new(target.user.clone(), password)).await?;
    }
    Ok(connection)
}

async fn send_mail(
    mut connection: AsyncSmtpConnection,
    target: &AlertTarget,
    recipient: &str,
    message: &Message,
) -> Result<(), Failure> {
    let envelope = Envelope::new(Some(mailbox(&target.from)?.email), vec![mailbox(recipient)?.email])?;
    connection.send(&envelope, &mail(target, message)?.formatted()).await?;

    // The server has accepted the mail, so a failure from here on must not cause another one.
    tokio::spawn(async move { timeout(SMTP_STEP_TIMEOUT, connection.abort()).await });
    Ok(())
}

/// Builds the mail for an SMTP target.
pub fn mail(target: &AlertTarget, message: &Message) -> Result<lettre::Message, Failure> {
    let from = mailbox(&target.from)?;
    let id = format!("<{}.{}@{}>", message.now.0, message.cluster, from.email.domain());

    let mut builder = lettre::Message::builder().from(from).message_id(Some(id)).subject(message.subject());
    for recipient in target.to.iter().filter_map(|address| mailbox(address).ok()) {
        builder = builder.to(recipient);
    }
    Ok(builder.header(ContentType::TEXT_PLAIN).body(message.text(TEXT_MAX))?)
}

fn mailbox(address: &str) -> Result<Mailbox, String> {
    address.parse::<Mailbox>().map_err(|error| format!("invalid mail address {address:?}: {error}"))
}

/// Opens an SMTP session. It never falls back to plain text.
async fn connect(target: &AlertTarget) -> Result<AsyncSmtpConnection, Failure> {
    let url: Uri = target.origin().parse()?;
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let (default_port, tls, starttls) = match url.scheme_str() {
        Some("smtp+insecure") => (25, None, None),
        Some("smtps") => (465, Some(tls_parameters(host, &target.ca).await?), None),
        _ => (587, None, Some(tls_parameters(host, &target.ca).await?)),
    };

    // lettre would resolve a name with glibc, which is not safe in a static binary.
    let port = url.port_u16().unwrap_or(default_port);
    let found = http_client::dns::lookup(host).await?;
    let addresses = Vec::from_iter(found.into_iter().map(|ip| SocketAddr::new(ip, port)));

    // Some relays reject lettre's default greeting, `[127.0.0.1]`.
    let hello = ClientId::Domain(mailbox(&target.from)?.email.domain().to_owned());
    let mut failures = Vec::new();
    for address in addresses {
        match AsyncSmtpConnection::connect_tokio1(address, Some(SMTP_STEP_TIMEOUT), &hello, tls.clone(), None).await {
            Ok(mut connection) => {
                if let Some(parameters) = starttls {
                    connection.starttls(parameters, &hello).await?;
                }
                return Ok(connection);
            }
            Err(error) => failures.push(format!("{address}: {error}")),
        }
    }
    Err(if failures.is_empty() { format!("{host} has no address") } else { failures.join("; ") }.into())
}

async fn tls_parameters(host: &str, ca: &str) -> Result<TlsParameters, Failure> {
    let mut builder = TlsParameters::builder(host.to_owned());
    if !ca.is_empty() {
        let certificates = api::tls::certificates_only(ca);
        builder = builder.add_root_certificate(Certificate::from_pem(certificates.as_bytes())?);
    }

    // It reads the system's certificates from disk.
    Ok(spawn_blocking(move || builder.build()).await??)
}

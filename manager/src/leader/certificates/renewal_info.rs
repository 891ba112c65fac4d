//! Asks the ACME server when to renew certificates (RFC 9773).
//!
//! The library's request would need an account, and fails without a `Retry-After`.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use http::Response;
use instant_acme::{CertificateIdentifier, RenewalInfo};
use model::Timestamp;

use super::Context;
use super::advice::Answer;
use super::client::{Client, retry_after};
use super::failure::Failure;
use crate::state::certificates::{AcmeSettings, Issued};

/// Returns the name by which the server knows a certificate. One without an authority key identifier has none.
pub(super) fn certificate_id(issued: &Issued) -> Option<CertificateIdentifier<'static>> {
    let leaf = api::identity::certificate(&issued.pair.chain).ok()?;
    CertificateIdentifier::try_from(&leaf).ok().map(CertificateIdentifier::into_owned)
}

/// Asks about the certificates of several hosts at the same time, and returns each with its answer.
pub(super) async fn ask(
    context: Arc<Context>,
    settings: Arc<AcmeSettings>,
    certificates: Vec<(String, Issued)>,
) -> Vec<((String, Issued), Answer)> {
    let answers = async {
        let client = Client::connect(context.connect.as_ref(), &settings).await?;
        let base = client.directory(settings.directory_url()).await?.renewal_info;
        let requests = certificates.iter().map(|(host, issued)| ask_one(&client, base.as_deref(), host, issued));
        Ok::<_, Failure>(join_all(requests).await)
    };

    let answers = answers.await.unwrap_or_else(|failure| vec![failed(&failure); certificates.len()]);
    certificates.into_iter().zip(answers).collect()
}

async fn ask_one(client: &Client, base: Option<&str>, host: &str, issued: &Issued) -> Answer {
    let Some((base, id)) = base.zip(certificate_id(issued)) else { return Answer::NotOffered };
    let response = client.get(&format!("{}/{id}", base.trim_end_matches('/'))).await;
    response.and_then(|response| parse(host, &response)).unwrap_or_else(|failure| failed(&failure))
}

fn failed(failure: &Failure) -> Answer {
    tracing::warn!(reason = ?failure.to_string(), "failed to get ACME renewal information; retrying");
    Answer::Failed { retry_after: failure.retry_after() }
}

fn parse(host: &str, response: &Response<Bytes>) -> Result<Answer, Failure> {
    let status = response.status();
    let info = serde_json::from_slice::<RenewalInfo>(response.body()).ok();
    let is_valid = |it: &RenewalInfo| status.is_success() && it.suggested_window.start < it.suggested_window.end;
    let info = info.filter(is_valid).ok_or_else(|| {
        Failure::unavailable(format!("the server's response ({status}) has no valid renewal window for {host}"))
    })?;
    if let Some(url) = &info.explanation_url {
        tracing::info!(host, ?url, "the ACME server explains its renewal window");
    }

    let timestamp = |seconds: i64| Timestamp(seconds.max(0).saturating_mul(1_000_000_000));
    let start = timestamp(info.suggested_window.start.unix_timestamp());
    let end = timestamp(info.suggested_window.end.unix_timestamp());
    Ok(Answer::Window { window: start..end, retry_after: retry_after(response) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_window_that_ends_after_its_start_is_valid() {
        let answer = |start: &str, end: &str| {
            let body = format!(r#"{{"suggestedWindow": {{"start": "{start}", "end": "{end}"}}}}"#);
            parse("a.example.com", &Response::new(body.into())).ok()
        };
        let early = "0001-01-01T00:00:00Z";
        let late = "9999-01-01T00:00:00.5+01:00";

        let window = Timestamp(0)..Timestamp(i64::MAX);
        assert_eq!(answer(early, late), Some(Answer::Window { window, retry_after: None }));
        assert_eq!(answer(late, early), None);
        assert_eq!(answer(late, late), None);
        assert_eq!(answer("soon", late), None);
    }
}

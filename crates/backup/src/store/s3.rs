//! A target in a bucket of Amazon S3 or a compatible server.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use base64::Engine;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_client::{Proxies, WebClient, WebError};
use md5::{Digest, Md5};
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use tokio::time::Instant;
use url::Url;

use super::{
    Entry, MAX_FILE_BYTES, Store, blocking, check_count, check_directory, check_name, check_size, compare_existing,
    element, join, lifecycle, relative,
};
use crate::error::{Error, ErrorKind};

const DEFAULT_REGION: &str = "us-east-1";
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(3600);
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(600);
const MAX_PAGES: usize = 10_000;
/// The file that is written and deleted to find out whether the bucket keeps versions.
const VERSION_PROBE: &str = "version-probe";

/// A request may take this long, plus the time for its data at the slowest supported rate.
const BASE_TIMEOUT: Duration = Duration::from_secs(30);
const SLOWEST_BYTES_PER_SECOND: u64 = 32 << 10;

const FIRST_DELAY: Duration = Duration::from_millis(200);
const MAX_DELAY: Duration = Duration::from_secs(10);

/// How long a failed request is repeated. A server that has never responded probably has the wrong address.
const RETRY_NEW_SERVER: Duration = Duration::from_secs(3);
const RETRY_KNOWN_SERVER: Duration = Duration::from_secs(60);

/// The location and credentials of a bucket.
#[derive(Clone, Default)]
pub struct S3Config {
    /// `s3://BUCKET/PREFIX`, or restic's `s3:HOST/BUCKET/PREFIX` or `s3:http[s]://HOST/BUCKET/PREFIX`.
    pub url: String,
    /// The server for an `s3://` URL. The default is Amazon's.
    pub endpoint: Option<String>,
    /// The default comes from a host such as `s3.REGION.example.com`, and is otherwise `us-east-1`.
    pub region: Option<String>,
    /// Whether the bucket is part of the path instead of the host. The default is true, except at Amazon.
    pub path_style: Option<bool>,
    /// CAs to trust besides those of the system.
    pub ca_pem: Option<String>,
    pub access_key: String,
    pub secret_key: String,
}

/// What becomes of the space of a deleted file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletedFiles {
    /// It is freed, immediately or by a lifecycle rule.
    Freed,
    /// The bucket keeps the file as an old version, and no rule removes that.
    Kept,
    /// The bucket keeps the file as an old version, and does not show its rules.
    KeptUnderUnknownRules,
}

/// A store in a bucket.
pub struct S3 {
    client: WebClient,
    endpoint: Url,
    bucket: Bucket,
    prefix: String,
    credentials: Credentials,
    has_responded: AtomicBool,
    has_conditional_writes: AtomicBool,
}

/// A signed request. Its URL grants access, so it must not appear in errors.
struct Call {
    method: Method,
    url: Url,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
    /// The expected size of the request or the response.
    bytes: u64,
}

impl Call {
    fn new(method: Method, url: Url) -> Self {
        Self { method, url, headers: Vec::new(), body: Bytes::new(), bytes: 0 }
    }

    fn request(&self) -> Result<Request<Bytes>, Error> {
        let mut request = Request::builder().method(self.method.clone()).uri(self.url.as_str());
        for (name, value) in &self.headers {
            request = request.header(*name, value.as_str());
        }
        request.header("user-agent", "orca").body(self.body.clone()).map_err(Error::invalid)
    }
}

impl S3 {
    /// Checks the settings, without contacting the server. HTTPS uses the proxy of this process's environment.
    pub fn new(config: &S3Config) -> Result<Self, Error> {
        Self::with_proxies(config, Proxies::from_environment())
    }

    /// Works like [`Self::new`], with other proxy settings.
    pub fn with_proxies(config: &S3Config, proxies: Proxies) -> Result<Self, Error> {
        let (endpoint, path) = split_url(config)?;
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        check_directory(prefix)?;
        if name.len() < 3 || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
            return Err(Error::invalid("the URL has no valid bucket name; use s3://BUCKET/PREFIX"));
        }

        let host = endpoint.host_str().unwrap_or_default();
        let region = given(&config.region).or_else(|| region_of(host)).unwrap_or(DEFAULT_REGION);
        let is_path_style = config.path_style.unwrap_or(!host.ends_with(".amazonaws.com") || name.contains('.'));
        let style = if is_path_style { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let bucket = Bucket::new(endpoint.clone(), style, name.to_owned(), region.to_owned())
            .map_err(|error| Error::invalid(format!("cannot use the bucket {name} at {endpoint}: {error}")))?;

        let ca = given(&config.ca_pem).unwrap_or_default();
        if !ca.is_empty() && sys::tls::parse_certificates(ca.as_bytes()).is_empty() {
            return Err(Error::invalid("the CA of the backup target contains no PEM certificate"));
        }
        let client = if endpoint.scheme() == "http" { WebClient::plain() } else { WebClient::new(ca, proxies) };

        Ok(Self {
            client: client.map_err(Error::invalid)?.with_response_limit(MAX_FILE_BYTES as usize),
            endpoint,
            bucket,
            prefix: prefix.to_owned(),
            credentials: Credentials::new(config.access_key.trim(), config.secret_key.trim()),
            has_responded: AtomicBool::new(false),
            has_conditional_writes: AtomicBool::new(true),
        })
    }

    /// Returns the location in the form that `restic -r` takes.
    pub fn location(&self) -> String {
        format!("s3:{}/{}", self.endpoint.as_str().trim_end_matches('/'), join(self.bucket.name(), &self.prefix))
    }

    /// Finds out whether deleting a file frees its space.
    pub async fn deleted_files(&self) -> Result<DeletedFiles, Error> {
        if !self.keeps_versions().await? {
            return Ok(DeletedFiles::Freed);
        }

        let rules = self.setting("lifecycle").await?;
        Ok(if lifecycle::expires_old_versions(&rules, &self.prefix) {
            DeletedFiles::Freed
        } else if rules.contains("<LifecycleConfiguration") || rules.contains("NoSuchLifecycleConfiguration") {
            DeletedFiles::Kept
        } else {
            DeletedFiles::KeptUnderUnknownRules
        })
    }

    /// Returns whether a lifecycle rule that the keys may read deletes current files. Later backups need the earlier
    /// ones' files, so that destroys them.
    pub async fn expires_current_files(&self) -> Result<bool, Error> {
        Ok(lifecycle::expires_current_files(&self.setting("lifecycle").await?, &self.prefix))
    }

    /// Tries a deletion, because the keys may not be allowed to read the bucket's settings.
    async fn keeps_versions(&self) -> Result<bool, Error> {
        let key = self.key(VERSION_PROBE)?;
        let written = self.put(&key, Bytes::from_static(b"orca")).await?;
        if written.status() != StatusCode::PRECONDITION_FAILED {
            self.body("write", VERSION_PROBE, written)?;
        }

        let url = self.bucket.delete_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        let deleted = self.send(&Call::new(Method::DELETE, url)).await?;
        // While versioning is suspended, a marker without a version replaces the file.
        let is_kept = header(&deleted, "x-amz-delete-marker") == Some("true")
            && header(&deleted, "x-amz-version-id") != Some("null");
        self.body("delete", VERSION_PROBE, deleted).map(|_| is_kept)
    }

    /// Returns a setting of the bucket, or the server's refusal, as XML.
    async fn setting(&self, name: &'static str) -> Result<String, Error> {
        let mut action = self.bucket.get_object(Some(&self.credentials), "");
        action.query_mut().insert(name, "");

        let response = self.send(&Call::new(Method::GET, action.sign(SIGNATURE_LIFETIME))).await?;
        let is_temporary = !response.status().is_success() && diagnose(&response, "").0 == ErrorKind::Unavailable;
        let body = if is_temporary { self.body("read the settings of", "", response)? } else { response.into_body() };
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    fn key(&self, name: &str) -> Result<String, Error> {
        check_name(name).map(|()| join(&self.prefix, name))
    }

    /// Sends a request, and repeats it after temporary failures.
    async fn send(&self, call: &Call) -> Result<Response<Bytes>, Error> {
        let mut delay = FIRST_DELAY;
        let mut first_failure = None;
        loop {
            let timeout = BASE_TIMEOUT + Duration::from_secs(call.bytes / SLOWEST_BYTES_PER_SECOND);
            let result = match self.client.send(call.request()?, timeout).await {
                Ok(response) => {
                    self.has_responded.store(true, Ordering::Relaxed);
                    if response.status().is_success() || diagnose(&response, "").0 != ErrorKind::Unavailable {
                        return Ok(response);
                    }
                    Ok(response)
                }
                Err(error @ WebError::TooLarge { .. }) => return Err(Error::invalid(error)),
                Err(error) => {
                    Err(Error::new(ErrorKind::Unavailable, format!("cannot reach {}: {error}", self.endpoint)))
                }
            };

            let limit = if self.has_responded.load(Ordering::Relaxed) { RETRY_KNOWN_SERVER } else { RETRY_NEW_SERVER };
            if first_failure.get_or_insert_with(Instant::now).elapsed() >= limit {
                return result;
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(MAX_DELAY);
        }
    }

    /// Returns the body of a successful response.
    fn body(&self, action: &str, name: &str, response: Response<Bytes>) -> Result<Bytes, Error> {
        if response.status().is_success() {
            return Ok(response.into_body());
        }

        let (kind, reason) = diagnose(&response, self.bucket.region());
        Err(Error::new(kind, format!("cannot {action} {}: {reason}", join(&self.location(), name))))
    }

    async fn page(&self, directory: &str, token: Option<String>) -> Result<ListObjectsV2Response, Error> {
        let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
        let prefix = join(&self.prefix, directory);
        if !prefix.is_empty() {
            action.with_prefix(prefix + "/");
        }
        if let Some(token) = token {
            action.with_continuation_token(token);
        }

        let response = self.send(&Call::new(Method::GET, action.sign(SIGNATURE_LIFETIME))).await?;
        let body = self.body("list", directory, response)?;
        ListObjectsV2::parse_response(&with_namespace(&String::from_utf8_lossy(&body))).map_err(|error| {
            Error::invalid(format!("{} sent no S3 listing ({error}); check the endpoint", self.endpoint))
        })
    }

    async fn put(&self, key: &str, data: Bytes) -> Result<Response<Bytes>, Error> {
        // The signature does not cover the body, and a bucket with object lock requires a checksum.
        let content = data.clone();
        let checksum = blocking(move || base64::prelude::BASE64_STANDARD.encode(Md5::digest(&content))).await?;
        let mut action = self.bucket.put_object(Some(&self.credentials), key);
        action.headers_mut().insert("content-md5", checksum.clone());

        let mut call = Call {
            method: Method::PUT,
            url: action.sign(SIGNATURE_LIFETIME),
            headers: vec![("content-md5", checksum), ("content-length", data.len().to_string())],
            bytes: data.len() as u64,
            body: data,
        };

        if self.has_conditional_writes.load(Ordering::Relaxed) {
            call.headers.push(("if-none-match", "*".to_owned()));
            let response = self.send(&call).await?;
            if !matches!(response.status(), StatusCode::NOT_IMPLEMENTED | StatusCode::BAD_REQUEST) {
                return Ok(response);
            }

            self.has_conditional_writes.store(false, Ordering::Relaxed);
            call.headers.pop();
        }
        self.send(&call).await
    }
}

#[tonic::async_trait]
impl Store for S3 {
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        check_directory(directory)?;
        let mut entries = Vec::new();
        let mut token = None;

        for _ in 0..MAX_PAGES {
            let page = self.page(directory, token).await?;
            for object in page.contents {
                if let Some(name) = relative(&self.prefix, &object.key).filter(|name| check_name(name).is_ok()) {
                    entries.push(Entry { name: name.to_owned(), size: object.size.unwrap_or_default() });
                }
            }
            check_count(entries.len())?;

            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(entries);
            }
        }
        Err(Error::invalid(format!("the listing of {} does not end", self.location())))
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        let url = self.bucket.get_object(Some(&self.credentials), &self.key(name)?).sign(SIGNATURE_LIFETIME);
        let mut call = Call::new(Method::GET, url);
        if let Some(range) = &range {
            if range.is_empty() {
                return Ok(Bytes::new());
            }
            call.headers.push(("range", format!("bytes={}-{}", range.start, range.end - 1)));
            call.bytes = (range.end - range.start).min(MAX_FILE_BYTES);
        }

        let response = self.send(&call).await?;
        match (response.status(), range) {
            (StatusCode::RANGE_NOT_SATISFIABLE, _) => Ok(Bytes::new()),
            // The server has ignored the range.
            (StatusCode::OK, Some(range)) => {
                let size = response.body().len() as u64;
                Ok(response.body().slice(range.start.min(size) as usize..range.end.min(size) as usize))
            }
            _ => self.body("read", name, response),
        }
    }

    async fn write(&self, name: &str, data: Bytes) -> Result<(), Error> {
        check_size(name, data.len() as u64)?;

        // Some servers ignore `If-None-Match`.
        match compare_existing(self, name, &data).await {
            Err(error) if error.kind == ErrorKind::NotFound => {}
            result => return result,
        }

        let response = self.put(&self.key(name)?, data.clone()).await?;
        if response.status() == StatusCode::PRECONDITION_FAILED {
            return compare_existing(self, name, &data).await;
        }
        self.body("write", name, response).map(drop)
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        let url = self.bucket.delete_object(Some(&self.credentials), &self.key(name)?).sign(SIGNATURE_LIFETIME);
        let response = self.send(&Call::new(Method::DELETE, url)).await?;
        match self.body("delete", name, response) {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
            result => result.map(drop),
        }
    }
}

fn given(setting: &Option<String>) -> Option<&str> {
    setting.as_deref().filter(|text| !text.is_empty())
}

/// Returns the endpoint and `BUCKET/PREFIX`. Errors do not repeat the URL, which may contain a password by mistake.
fn split_url(config: &S3Config) -> Result<(Url, &str), Error> {
    let invalid = || Error::invalid("an S3 URL has the form s3://BUCKET/PREFIX or s3:https://HOST/BUCKET/PREFIX");
    let rest = config.url.strip_prefix("s3:").ok_or_else(invalid)?;

    let amazon = format!("s3.{}.amazonaws.com", given(&config.region).unwrap_or(DEFAULT_REGION));
    let (server, path) = match (rest.strip_prefix("//"), given(&config.endpoint)) {
        (Some(path), endpoint) => (endpoint.unwrap_or(&amazon), path),
        (None, Some(_)) => return Err(Error::invalid("with an endpoint, the URL has the form s3://BUCKET/PREFIX")),
        (None, None) => {
            let host = rest.find("://").map_or(0, |scheme| scheme + 3);
            rest.split_at(host + rest[host..].find('/').ok_or_else(invalid)?)
        }
    };

    if server.contains(['@', '?']) || path.contains(['@', '?']) {
        return Err(Error::invalid("an S3 URL cannot contain credentials or parameters"));
    }
    let scheme = if server.contains("://") { "" } else { "https://" };
    Ok((Url::parse(&format!("{scheme}{server}")).map_err(|_| invalid())?, path.trim_matches('/')))
}

fn region_of(host: &str) -> Option<&str> {
    let (region, domain) = host.strip_prefix("s3.")?.split_once('.')?;
    (region.contains('-') && domain.contains('.')).then_some(region)
}

/// Gives a listing the XML namespace that the parser requires. Some servers send another one, or none.
fn with_namespace(listing: &str) -> String {
    let content = listing.split_once("<ListBucketResult").and_then(|(_, rest)| rest.split_once('>'));
    content.map_or_else(
        || listing.to_owned(),
        |(_, content)| format!(r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{content}"#),
    )
}

fn header<'a>(response: &'a Response<Bytes>, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

fn has_clock_skew(response: &Response<Bytes>) -> bool {
    let Some(Ok(time)) = header(response, "date").map(httpdate::parse_http_date) else { return false };
    SystemTime::now().duration_since(time).unwrap_or_else(|ahead| ahead.duration()) > MAX_CLOCK_SKEW
}

/// Explains a failure. Only [`ErrorKind::Unavailable`] is temporary.
fn diagnose(response: &Response<Bytes>, region: &str) -> (ErrorKind, String) {
    let body = String::from_utf8_lossy(response.body());
    let code = element(&body, "Code").unwrap_or_default();
    let actual_region = header(response, "x-amz-bucket-region").or_else(|| element(&body, "Region"));
    let actual_region = actual_region.filter(|actual| !actual.is_empty()).unwrap_or(region);
    let set_region = format!("set the target's region to {actual_region}");
    let message = element(&body, "Message").unwrap_or_default();

    let (kind, reason) = match (response.status().as_u16(), code) {
        (status, _) if status == 507 || code.contains("Quota") || code.contains("StorageFull") => {
            (ErrorKind::Full, "the target is full; free some space or raise its quota")
        }
        // Backblaze B2 limits storage, downloads and requests, and says which in the message.
        _ if message.to_lowercase().contains("cap exceeded") => {
            (ErrorKind::Full, "the target is full, or has reached another cap; free some space or raise the cap")
        }
        (408 | 409 | 429 | 500 | 502.., _) | (_, "RequestTimeout" | "BadDigest") => {
            (ErrorKind::Unavailable, "the server is failing or overloaded")
        }
        (_, "NoSuchBucket") => (ErrorKind::Invalid, "the bucket does not exist; create it first"),
        (404, "NoSuchKey") => (ErrorKind::NotFound, "the file does not exist"),
        (400 | 403, _) if code == "RequestTimeTooSkewed" || has_clock_skew(response) => {
            (ErrorKind::Denied, "the clocks of this node and the server differ; synchronize them")
        }
        (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => {
            (ErrorKind::Denied, "the access key or the secret key is wrong")
        }
        (301 | 307 | 400, _) if actual_region != region => (ErrorKind::Invalid, set_region.as_str()),
        (401 | 403, _) => (ErrorKind::Denied, "check that the keys may list, read, write and delete in the bucket"),
        // This includes the 404 of a proxy, which must not count as a lost file.
        _ => (ErrorKind::Invalid, "the server refused the request; check the endpoint and the region"),
    };

    let details = format!("HTTP {} {code} {message}", response.status().as_u16());
    (kind, format!("{reason} ({})", details.trim_end()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    use super::*;

    const MISSING: (u16, &str) = (404, "<Error><Code>NoSuchKey</Code></Error>");

    fn s3(url: &str) -> Result<S3, Error> {
        S3::new(&S3Config { url: url.to_owned(), ..S3Config::default() })
    }

    /// Starts a server that sends these responses, and then returns the heads of the requests. The text of a 204 is
    /// sent as headers.
    async fn scripted(responses: Vec<(u16, &'static str)>) -> (S3, tokio::task::JoinHandle<Vec<String>>) {
        let listener = tokio::net::TcpListener::bind(std::net::SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
        let store = s3(&format!("s3:http://{}/bucket/p", listener.local_addr().unwrap())).unwrap();
        let server = tokio::spawn(async move {
            let mut heads = Vec::new();
            for (status, body) in responses {
                let mut socket = BufReader::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                while socket.read_line(&mut head).await.unwrap() > 2 {}
                heads.push(head);

                let (headers, body) = if status == 204 { (body, "") } else { ("", body) };
                let size = body.len();
                let text = format!(
                    "HTTP/1.1 {status} X\r\n{headers}connection: close\r\ncontent-length: {size}\r\n\r\n{body}"
                );
                socket.write_all(text.as_bytes()).await.unwrap();
            }
            heads
        });
        (store, server)
    }

    #[test]
    fn urls_have_either_form() {
        for (url, location, region) in [
            ("s3://bucket/a/b/", "s3:https://s3.us-east-1.amazonaws.com/bucket/a/b", "us-east-1"),
            ("s3:s3.eu-west-2.example.com/bucket", "s3:https://s3.eu-west-2.example.com/bucket", "eu-west-2"),
            ("s3:http://[::1]:9000/bucket/a", "s3:http://[::1]:9000/bucket/a", "us-east-1"),
        ] {
            let store = s3(url).unwrap();
            assert_eq!(store.location(), location);
            assert_eq!(store.bucket.region(), region);
        }

        for url in ["/a", "s3://", "s3:host", "s3://bucket/../a", "s3:ftp://h/bucket", "s3:http://a:hidden@h/bucket"] {
            assert!(s3(url).is_err_and(|error| !error.message.contains("hidden")), "{url}");
        }
    }

    #[tokio::test]
    async fn listing_follows_pages_and_survives_a_failure() {
        let first = "<ListBucketResult><Contents><Key>p/d/a</Key><Size>1</Size></Contents>\
            <IsTruncated>true</IsTruncated><NextContinuationToken>next</NextContinuationToken></ListBucketResult>";
        let last = "<ListBucketResult><Contents><Key>p/d/b</Key><Size>2</Size></Contents></ListBucketResult>";
        let (store, server) = scripted(vec![(200, first), (503, ""), (200, last)]).await;

        let expected = [Entry { name: "d/a".into(), size: 1 }, Entry { name: "d/b".into(), size: 2 }];
        assert_eq!(store.list("d").await.unwrap(), expected);
        assert!(server.await.unwrap()[2].contains("continuation-token=next"));
    }

    #[tokio::test]
    async fn writing_does_not_need_conditional_requests() {
        let (store, server) = scripted(vec![(206, "x"), MISSING, (501, ""), (200, "")]).await;

        assert_eq!(store.write("a", Bytes::new()).await.unwrap_err().kind, ErrorKind::Exists);
        store.write("b", Bytes::new()).await.unwrap();

        let heads = server.await.unwrap();
        assert!(heads[2].contains("if-none-match"));
        assert!(!heads[3].contains("if-none-match"));
    }

    #[tokio::test]
    async fn deleted_files_are_kept_behind_a_marker_unless_a_rule_removes_them() {
        let marker = (204, "x-amz-delete-marker: true\r\n");
        let rule = "<LifecycleConfiguration><Rule><Prefix>p/</Prefix><NoncurrentVersionExpiration>";
        for (responses, expected) in [
            (vec![(204, "")], DeletedFiles::Freed),
            (vec![(204, "x-amz-delete-marker: true\r\nx-amz-version-id: null\r\n")], DeletedFiles::Freed),
            (vec![marker, (200, rule)], DeletedFiles::Freed),
            (vec![marker, (404, "<Code>NoSuchLifecycleConfiguration</Code>")], DeletedFiles::Kept),
            (vec![marker, (403, "<Code>AccessDenied</Code>")], DeletedFiles::KeptUnderUnknownRules),
        ] {
            let (store, server) = scripted([vec![(200, "")], responses].concat()).await;
            assert_eq!(store.deleted_files().await.unwrap(), expected);

            if let Some(head) = server.await.unwrap().get(2) {
                assert!(head.starts_with("GET /bucket/?"), "{head}");
                assert!(head.contains("lifecycle"), "{head}");
            }
        }
    }

    #[tokio::test]
    async fn errors_name_their_cause() {
        for (response, kind, text) in [
            (MISSING, ErrorKind::NotFound, "file does not exist"),
            ((404, "<html>"), ErrorKind::Invalid, "endpoint"),
            ((404, "<Code>NoSuchBucket</Code>"), ErrorKind::Invalid, "bucket does not exist"),
            ((403, "<Code>SignatureDoesNotMatch</Code>"), ErrorKind::Denied, "key is wrong"),
            ((403, "<Code>RequestTimeTooSkewed</Code>"), ErrorKind::Denied, "clocks"),
            ((400, "<Region>eu-west-1</Region>"), ErrorKind::Invalid, "region to eu-west-1"),
            ((507, ""), ErrorKind::Full, "full"),
            ((403, "<Message>Cannot upload files, storage cap exceeded.</Message>"), ErrorKind::Full, "full"),
        ] {
            let error = scripted(vec![response]).await.0.read("a", None).await.unwrap_err();
            assert_eq!(error.kind, kind, "{error}");
            assert!(error.message.contains(text), "{error}");
        }
    }
}

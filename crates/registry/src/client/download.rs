//! Downloads files over HTTP for builds.

use std::fs::File;
use std::io::{Seek, Write};

use http::header::{ETAG, LAST_MODIFIED};
use http::{HeaderMap, HeaderName, Method, Response, StatusCode};
use hyper::body::Incoming;
use image_io::Limits;
use image_io::content::Spool;
use oci::Digest;
use percent_encoding::percent_decode_str;
use url::Url;

use super::display::{authority, display_url};
use super::http::{HttpClient, HttpRequest};
use super::retry::{retry_up_to, with_retries};
use super::{Credentials, Error, Registries, RemoteRef, Result};

/// The metadata of a remote file, from its HTTP response headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebFile {
    /// The last name in the URL's path, without a slash. As in BuildKit, `Content-Disposition` is ignored.
    pub name: String,
    /// The strong `ETag`, if the server sent one. It identifies this version of the content.
    pub version: Option<String>,
    /// The `Last-Modified` time, in seconds since the Unix epoch.
    pub modified: Option<i64>,
}

impl Registries {
    /// Returns the metadata of the file at `url` without downloading its content.
    pub async fn web_file(&self, url: &Url, authorization: Option<&str>) -> Result<WebFile> {
        let http = HttpClient::new(self.settings(), self.egress.clone());
        with_retries(|| async { Ok(WebFile::from_headers(url, open(&http, url, authorization).await?.headers())) })
            .await
    }

    /// Downloads a blob from the repository of `remote` into the empty file `to`. The caller must verify the content.
    pub async fn blob(&self, remote: &RemoteRef, digest: &Digest, to: &File) -> Result<()> {
        let repository = self.repository_client(remote)?;
        let fetch = retry_up_to(repository.blob_attempts(), || async {
            let (url, response) = repository.blob(digest, 0).await?;
            save_body(repository.http(), &url, response, to).await
        });
        fetch.await.map_err(|error| error.for_pull(&remote.reference))
    }

    /// Downloads `url` into the empty file `to`. The `authorization` header is sent only to the origin of `url`.
    ///
    /// # Errors
    /// Fails if the request fails, or with [`Error::Oci`] if the file exceeds the archive size limit.
    pub async fn download(&self, url: &Url, authorization: Option<&str>, to: &File) -> Result<WebFile> {
        let http = HttpClient::new(self.settings(), self.egress.clone());
        with_retries(|| async {
            let response = open(&http, url, authorization).await?;
            let file = WebFile::from_headers(url, response.headers());
            save_body(&http, url, response, to).await?;
            Ok(file)
        })
        .await
    }
}

/// Writes a response body to `file`, replacing its contents.
async fn save_body(http: &HttpClient, url: &Url, response: Response<Incoming>, mut file: &File) -> Result<()> {
    let failed = |error| image_io::Error::io("store", display_url(url), error);
    file.set_len(0).and_then(|()| file.rewind()).map_err(failed)?;
    let mut to = Spool::new(file);
    let mut body = response.into_body();
    let mut size = 0;
    let limit = Limits::default().bytes;

    while let Some(chunk) = http.chunk(url, &mut body).await? {
        size += chunk.len() as u64;
        if size > limit {
            return Err(oci::Error::TooLarge { what: display_url(url), actual: size, limit }.into());
        }
        to.write_all(&chunk).map_err(failed)?;
    }
    Ok(())
}

async fn open(http: &HttpClient, url: &Url, authorization: Option<&str>) -> Result<Response<Incoming>> {
    let mut request = request(url);
    if let Some(header) = authorization {
        request.authorization = Some(header.to_owned());
    }

    let response = http.get(&request).await?;
    match response.status() {
        status @ StatusCode::PARTIAL_CONTENT => {
            Err(Error::Protocol { host: authority(url), reason: format!("unexpected status {status}") })
        }
        status if status.is_success() => Ok(response),
        _ => Err(http.status_error("GET", url, response).await),
    }
}

/// Creates a request that has the URL's `user:password@` as Basic credentials.
fn request(url: &Url) -> HttpRequest {
    let mut request = HttpRequest::new(Method::GET, url.clone(), false);
    if !url.username().is_empty() || url.password().is_some() {
        let password = decode(url.password().unwrap_or_default());
        request.authorization = Credentials::Password { username: decode(url.username()), password }.basic();

        // These fail only for a URL that cannot have credentials.
        let _ = request.url.set_password(None);
        let _ = request.url.set_username("");
    }
    request
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

impl WebFile {
    fn from_headers(url: &Url, headers: &HeaderMap) -> WebFile {
        let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
        let modified = text(LAST_MODIFIED).and_then(|text| httpdate::parse_http_date(text).ok());
        let modified = modified.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        let path = decode(url.path());
        let name = path.trim_end_matches('/').rsplit('/').next().filter(|name| is_safe_file_name(name));

        WebFile {
            name: name.unwrap_or("__unnamed__").to_owned(),
            // A weak ETag does not guarantee identical bytes.
            version: text(ETAG).filter(|tag| !tag.starts_with("W/")).map(str::to_owned),
            modified: modified.and_then(|time| i64::try_from(time.as_secs()).ok()),
        }
    }
}

fn is_safe_file_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && name.len() < 256 && !name.contains(|c: char| c == '/' || c.is_control())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_never_contain_paths() {
        let named = |url: &str| WebFile::from_headers(&Url::parse(url).unwrap(), &HeaderMap::new()).name;
        assert_eq!(named("https://h/a/b%20c.tar.gz?x=/y"), "b c.tar.gz");
        assert_eq!(named("https://h/..%2F..%2Fetc%2Fpasswd"), "passwd");
        for url in ["https://h/", "https://h/..", "https://h/a%2F..", "https://h/a%00"] {
            assert_eq!(named(url), "__unnamed__", "{url}");
        }
    }

    #[test]
    fn only_strong_etags_identify_content() {
        let url = Url::parse("https://h/x").unwrap();
        let of = |tag: &str| {
            let time = (LAST_MODIFIED, "Wed, 21 Oct 2015 07:28:00 GMT".parse().unwrap());
            WebFile::from_headers(&url, &HeaderMap::from_iter([(ETAG, tag.parse().unwrap()), time]))
        };
        assert_eq!((of("\"a\"").version.as_deref(), of("W/\"a\"").version), (Some("\"a\""), None));
        assert_eq!(of("x").modified, Some(1_445_412_480));
    }
}

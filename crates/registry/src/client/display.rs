//! Formats hosts and URLs for messages and comparisons. Pure.

use url::Url;

/// Returns `host[:port]`, omitting the scheme's default port.
pub fn authority(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

/// Formats a URL for messages and logs, without the parts that may hold a secret: user, password, query and fragment.
pub fn display_url(url: &Url) -> String {
    let mut url = url.clone();
    // These calls fail only for a URL that cannot contain credentials.
    let _ = (url.set_username(""), url.set_password(None));
    url.set_query(None);
    url.set_fragment(None);
    // This fails only for URLs without a host, which have no credentials.
    let _ = url.set_password(None).and_then(|()| url.set_username(""));
    url.to_string()
}

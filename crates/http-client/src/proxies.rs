//! Selects the proxy for a URL by the rules of `golang.org/x/net/http/httpproxy`.

use std::fmt;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri};
use model::IpSubnet;
use percent_encoding::percent_decode_str;
use url::{Host, Url};

/// The values of `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. An empty one is unset.
#[derive(Clone, Default)]
pub struct Proxies {
    pub http: String,
    pub https: String,
    pub no_proxy: String,
}

/// Omits the details, because a proxy URL may contain a password.
impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxies").finish_non_exhaustive()
    }
}

impl Proxies {
    /// Reads the proxy settings from this process's environment. The upper-case name of a variable takes precedence.
    pub fn from_environment() -> Self {
        let read = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let variable = |name: &str| read(name).or_else(|| read(&name.to_lowercase())).unwrap_or_default();
        // In a CGI program, HTTP_PROXY is a header of the request.
        let http = if read("REQUEST_METHOD").is_some() { String::new() } else { variable("HTTP_PROXY") };
        Self { http, https: variable("HTTPS_PROXY"), no_proxy: variable("NO_PROXY") }
    }

    /// Returns the settings with usernames and passwords masked.
    #[must_use]
    pub fn masked(&self) -> Self {
        Self { http: mask(&self.http), https: mask(&self.https), no_proxy: self.no_proxy.clone() }
    }

    /// Returns a warning for each proxy that is ignored, as in Go, because its URL is invalid.
    pub fn warnings(&self) -> Vec<String> {
        let values = [&self.http, &self.https].into_iter();
        let invalid = values.filter(|text| !text.is_empty() && Proxy::parse(text).is_none());
        let remedy = "percent-encode special characters in a password";
        invalid.map(|text| format!("the proxy {} is not a valid URL, and is not used; {remedy}", mask(text))).collect()
    }

    /// Returns the proxy for `uri`. Loopback hosts never use a proxy.
    pub(crate) fn proxy_for(&self, uri: &Uri) -> Option<Proxy> {
        let proxy = Proxy::parse(if uri.scheme_str()? == "https" { &self.https } else { &self.http })?;
        let host = uri.host()?.trim_matches(['[', ']']).to_lowercase();
        let mut exemptions = ["localhost", "127.0.0.0/8", "::1"].into_iter().chain(self.no_proxy.split(','));
        (!exemptions.any(|entry| is_exempt(entry.trim(), &host, port_of(uri)))).then_some(proxy)
    }

    /// Returns whether requests to `url` go through a proxy, which then resolves the host name.
    pub fn applies_to(&self, url: &Url) -> bool {
        url.as_str().parse().is_ok_and(|uri| self.proxy_for(&uri).is_some())
    }

    /// Returns the `Proxy-Authorization` value for a plain HTTP request that the proxy forwards.
    pub fn authorization(&self, uri: &Uri) -> Option<HeaderValue> {
        // A SOCKS proxy would pass the header on to the server.
        self.proxy_for(uri).filter(|proxy| uri.scheme_str() == Some("http") && !proxy.is_socks())?.basic_auth()
    }
}

/// Returns the port of an HTTP or HTTPS URL.
pub fn port_of(uri: &Uri) -> u16 {
    let default = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    uri.port_u16().unwrap_or(default)
}

/// Returns whether one entry of `NO_PROXY` matches a server. Names are not resolved.
fn is_exempt(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }

    let parse_address = |text: &str| text.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    let address = parse_address(host);
    if let Ok(subnet) = entry.parse::<IpSubnet>() {
        return address.is_some_and(|address| subnet.contains(address));
    }

    let pattern = match entry.rsplit_once(':').filter(|_| parse_address(entry).is_none()) {
        Some((pattern, wanted)) if wanted.is_empty() || wanted == port.to_string() => pattern,
        Some(_) => return false,
        None => entry,
    };
    if address.is_some() {
        return address == parse_address(pattern.trim_matches(['[', ']']));
    }

    let parent = pattern.strip_prefix("*.").or_else(|| pattern.strip_prefix('.'));
    let Ok(Host::Domain(domain)) = Host::parse(parent.unwrap_or(pattern)) else { return false };
    host.ends_with(&format!(".{domain}")) || (parent.is_none() && host == domain)
}

fn mask(text: &str) -> String {
    match text.rsplit_once('@') {
        None => text.to_owned(),
        Some((before, host)) => {
            let scheme = before.split_once("://").map_or(String::new(), |(scheme, _)| format!("{scheme}://"));
            format!("{scheme}xxxxx:xxxxx@{host}")
        }
    }
}

/// A proxy server.
pub struct Proxy {
    /// The scheme, host and port.
    pub address: Uri,
    /// The username and the password.
    pub login: Option<(String, String)>,
}

impl Proxy {
    fn parse(text: &str) -> Option<Self> {
        let scheme = if text.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{text}")).ok()?;
        // The URL parser does not know the default port of SOCKS.
        let port = url.port_or_known_default().unwrap_or(1080);
        let address = format!("{}://{}:{port}", url.scheme(), url.host_str()?).parse().ok()?;

        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let has_login = !url.username().is_empty() || url.password().is_some();
        let login = has_login.then(|| (decode(url.username()), decode(url.password().unwrap_or_default())));
        Some(Self { address, login })
    }

    /// Returns whether the proxy uses SOCKS5. As in Go, it resolves names with either scheme.
    pub fn is_socks(&self) -> bool {
        matches!(self.address.scheme_str(), Some("socks5" | "socks5h"))
    }

    /// Returns the login as a value of `Proxy-Authorization`.
    pub fn basic_auth(&self) -> Option<HeaderValue> {
        let (user, password) = self.login.as_ref()?;
        let encoded = STANDARD.encode(format!("{user}:{password}"));
        let mut value = HeaderValue::from_str(&format!("Basic {encoded}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(proxy: &str, no_proxy: &str) -> Proxies {
        Proxies { http: proxy.into(), https: proxy.into(), no_proxy: no_proxy.into() }
    }

    #[test]
    fn no_proxy_matches_as_in_go() {
        for (no_proxy, direct, proxied) in [
            ("", "localhost:5000 127.9.0.1 [::1]", "localhost.corp [::2]"),
            ("a, *", "corp 10.0.0.1", ""),
            (" CORP ,", "corp a.b.Corp:1", "acorp corp.a"),
            (".corp", "a.corp", "corp"),
            ("*.corp", "a.corp", "corp"),
            ("a:5000,*.b:443", "a:5000 x.a:5000 x.b", "a x.b:80"),
            ("10.0.0.9/8,fd00::/8", "10.1.2.3:1 [fd00::1]", "11.0.0.1 corp"),
            ("10.0.0.1,10.0.0.2:80", "10.0.0.1:1 10.0.0.2:80", "10.0.0.2 110.0.0.1"),
            ("fd00:0::1,[fd00::2]:80", "[fd00::1] [fd00::2]:80", "[fd00::2]"),
            ("bücher.corp", "xn--bcher-kva.corp", "bucher.corp"),
            (":443,.,*corp,10.*,a b,https://corp", "", "corp a.corp 10.0.0.1 a"),
        ] {
            let all = proxies("proxy", no_proxy);
            let is_proxied = |host: &str| all.applies_to(&Url::parse(&format!("https://{host}")).unwrap());
            assert!(!direct.split_whitespace().any(is_proxied), "{no_proxy}");
            assert!(proxied.split_whitespace().all(is_proxied), "{no_proxy}");
        }
    }

    #[test]
    fn proxy_urls_get_a_default_scheme_and_port() {
        for (text, expected) in [
            ("proxy", "http://proxy:80/"),
            ("me:word@proxy:3128", "http://proxy:3128/"),
            ("HTTPS://proxy/", "https://proxy:443/"),
            ("socks5h://[fd00::1]", "socks5h://[fd00::1]:1080/"),
        ] {
            assert_eq!(Proxy::parse(text).unwrap().address.to_string(), expected);
        }

        let only_http = Proxies { http: "proxy".into(), ..Proxies::default() };
        assert!(only_http.proxy_for(&Uri::from_static("http://corp/")).is_some());
        assert!(only_http.proxy_for(&Uri::from_static("https://corp/")).is_none());
    }

    #[test]
    fn login_is_never_sent_to_the_server() {
        let plain = Uri::from_static("http://corp/");
        assert_eq!(proxies("a:%40@proxy", "").authorization(&plain).unwrap(), "Basic YTpA");
        assert_eq!(proxies("a:b@proxy", "corp").authorization(&plain), None);
        assert_eq!(proxies("socks5://a:b@proxy", "").authorization(&plain), None);
        assert_eq!(proxies("a:b@proxy", "").authorization(&Uri::from_static("https://corp/")), None);
    }

    #[test]
    fn proxy_credentials_are_masked() {
        assert_eq!(mask("http://me:secret@proxy:3128/"), "http://xxxxx:xxxxx@proxy:3128/");
        assert_eq!(mask("me:s3:@cret@proxy"), "xxxxx:xxxxx@proxy");
        assert_eq!(mask("http://proxy:3128"), "http://proxy:3128");

        let invalid = proxies("http://me:secret#@proxy", "");
        assert!(!invalid.warnings()[0].contains("secret"));
        assert!(!format!("{invalid:?}").contains("secret"));
    }
}

//! Registry endpoints: hosts, schemes, insecure registries and the redirect policy. Pure.

use std::net::IpAddr;

use model::IpSubnet;
use oci::reference::{DEFAULT_DOMAIN, Reference};
use url::{Host, Url};

use super::display::authority;
use super::{Error, Result};

/// The actual host of `docker.io`.
const DEFAULT_HOST: &str = "registry-1.docker.io";

/// A registry or mirror that serves a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The base URL, `https://host[:port]/`. A mirror may also have a path.
    pub base: Url,
    /// Whether plain HTTP and untrusted certificates are allowed.
    pub insecure: bool,
    /// Whether this is a mirror of another registry. Only trusted mirrors receive its credentials.
    pub mirror: bool,
}

/// A value of `--insecure-registry`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InsecureRegistry {
    /// `host` or `host:port`.
    Host(String),
    /// All addresses in this CIDR range.
    Network(IpAddr, u8),
}

impl std::fmt::Display for InsecureRegistry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Host(host) => f.write_str(host),
            Self::Network(address, prefix) => write!(f, "{address}/{prefix}"),
        }
    }
}

impl InsecureRegistry {
    /// Parses `host[:port]` or `ADDRESS/PREFIX`. As in Docker, a leading `http://` or `https://` is ignored.
    ///
    /// # Errors
    /// Returns [`Error::InvalidSetting`] if `text` is neither.
    pub fn parse(text: &str) -> Result<InsecureRegistry> {
        let invalid = |reason| Error::InvalidSetting { text: text.to_owned(), reason };
        let text = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://")).unwrap_or(text);
        if let Some((address, prefix)) = text.split_once('/') {
            let address: IpAddr = address.parse().map_err(|_| invalid("expected host[:port] or ADDRESS/PREFIX"))?;
            let bits = if address.is_ipv4() { 32 } else { 128 };
            let prefix = prefix.parse().ok().filter(|prefix| *prefix <= bits);
            return Ok(InsecureRegistry::Network(address, prefix.ok_or_else(|| invalid("the prefix is too long"))?));
        }

        let url = parse_http_url(&format!("https://{text}"))
            .ok_or_else(|| invalid("expected host[:port] or ADDRESS/PREFIX"))?;
        if url.path() != "/" || url.query().is_some() || !url.username().is_empty() {
            return Err(invalid("expected host[:port], without a scheme"));
        }
        Ok(InsecureRegistry::Host(text.to_ascii_lowercase()))
    }

    /// Returns the range of addresses, unless this is a host.
    pub fn range(&self) -> Option<IpSubnet> {
        match self {
            InsecureRegistry::Host(_) => None,
            InsecureRegistry::Network(network, prefix) => IpSubnet::new(*network, *prefix),
        }
    }

    fn matches(&self, url: &Url) -> bool {
        match self {
            InsecureRegistry::Host(host) => {
                let name = url.host_str().unwrap_or_default();
                host == name || *host == format!("{name}:{}", url.port_or_known_default().unwrap_or_default())
            }
            InsecureRegistry::Network(..) => {
                self.range().zip(address(url)).is_some_and(|(range, ip)| range.contains(ip))
            }
        }
    }
}

/// Parses a value of `--deployer-registry` or `--trusted-registry`, and returns it in the form of [`authority`].
///
/// # Errors
/// Returns [`Error::InvalidSetting`] unless `text` is `host[:port]`.
pub fn parse_authority(text: &str) -> Result<String> {
    let url = parse_http_url(&format!("https://{text}")).filter(|_| !text.contains(['/', '@', '?', '#', '*']));
    let invalid = || Error::InvalidSetting { text: text.to_owned(), reason: "expected host[:port], without a scheme" };
    url.as_ref().map(authority).ok_or_else(invalid)
}

/// Parses the URL of a mirror.
///
/// # Errors
/// Returns [`Error::InvalidSetting`] unless it is an HTTP or HTTPS URL without credentials, query or fragment.
pub fn parse_mirror(text: &str) -> Result<Url> {
    let invalid = |reason| Error::InvalidSetting { text: text.to_owned(), reason };
    let mut url = parse_http_url(text).ok_or_else(|| invalid("a mirror must be an http:// or https:// URL"))?;
    if !url.username().is_empty() || url.password().is_some() || url.query().is_some() || url.fragment().is_some() {
        return Err(invalid("a mirror URL must not have a user, query or fragment"));
    }
    if !url.path().ends_with('/') {
        url.set_path(&format!("{}/", url.path()));
    }
    Ok(url)
}

/// Returns the endpoints to try for the registry `domain`, in order. For Docker Hub, the mirrors come first.
///
/// # Errors
/// Returns [`Error::InvalidSetting`] if `domain` is not a valid host.
pub fn endpoints(domain: &str, mirrors: &[Url], insecure: &[InsecureRegistry]) -> Result<Vec<Endpoint>> {
    let mut found = Vec::new();
    if domain == DEFAULT_DOMAIN {
        let endpoint =
            |base: &Url| Endpoint { insecure: may_be_insecure(base, insecure), base: base.clone(), mirror: true };
        found.extend(mirrors.iter().map(endpoint));
    }
    let host = if domain == DEFAULT_DOMAIN { DEFAULT_HOST } else { domain };
    let invalid = || Error::InvalidSetting { text: domain.to_owned(), reason: "not a valid registry host" };
    let base = parse_http_url(&format!("https://{host}/")).ok_or_else(invalid)?;
    found.push(Endpoint { insecure: may_be_insecure(&base, insecure), base, mirror: false });
    Ok(found)
}

/// Parses an HTTP or HTTPS URL that has a host.
fn parse_http_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
}

/// Returns whether `url` may be used without TLS. This applies to configured insecure registries and, as in Docker, to
/// loopback addresses.
pub fn may_be_insecure(url: &Url, insecure: &[InsecureRegistry]) -> bool {
    is_loopback(url) || insecure.iter().any(|insecure| insecure.matches(url))
}

fn is_loopback(url: &Url) -> bool {
    url.host_str() == Some("localhost") || address(url).is_some_and(|ip| ip.is_loopback())
}

/// Returns the IP address of a URL's host, or `None` if the host is a name.
pub fn address(url: &Url) -> Option<IpAddr> {
    match url.host()? {
        Host::Ipv4(ip) => Some(ip.into()),
        Host::Ipv6(ip) => Some(ip.into()),
        Host::Domain(_) => None,
    }
}

/// Returns the URL of a resource in a repository, `v2/<path>/<rest>`.
///
/// # Errors
/// Returns [`Error::InvalidSetting`] if the result is not a valid URL, which cannot happen with a parsed reference.
pub fn resource(base: &Url, reference: &Reference, rest: &str) -> Result<Url> {
    join(base, &format!("v2/{}/{rest}", reference.path()))
}

/// Joins `path` to `base`.
///
/// # Errors
/// Returns [`Error::InvalidSetting`] if `path` is not a valid URL path, which cannot happen with the paths that this
/// crate builds.
pub fn join(base: &Url, path: &str) -> Result<Url> {
    base.join(path).map_err(|_| Error::InvalidSetting { text: path.to_owned(), reason: "not a valid URL path" })
}

/// The error message for a redirect from HTTPS to plain HTTP.
pub const DOWNGRADE: &str =
    "it downgrades from https to http; to allow this for a registry, add it to the daemon's --insecure-registry";

/// The target of a redirect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub url: Url,
    /// Whether the target has the same scheme, host and port. Credentials are forwarded only in that case.
    pub same_origin: bool,
}

/// Resolves the redirect `location` relative to `from`.
///
/// # Errors
/// Fails if the location is not an HTTP or HTTPS URL, or if it downgrades from HTTPS to HTTP and `insecure` is not set.
pub fn redirect(from: &Url, location: &str, insecure: bool) -> Result<Redirect, &'static str> {
    let to = from.join(location).map_err(|_| "the Location header is not a valid URL")?;
    if !matches!(to.scheme(), "http" | "https") || !to.has_host() {
        return Err("the Location header is not an http or https URL");
    }
    if from.scheme() == "https" && to.scheme() == "http" && !insecure {
        return Err(DOWNGRADE);
    }
    let same_origin = from.origin() == to.origin();
    Ok(Redirect { url: to, same_origin })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::display_url;

    fn bases(domain: &str, mirrors: &[&str], insecure: &[&str]) -> Vec<(String, bool, bool)> {
        let mirrors: Vec<Url> = mirrors.iter().map(|text| parse_mirror(text).unwrap()).collect();
        let insecure: Vec<InsecureRegistry> =
            insecure.iter().map(|text| InsecureRegistry::parse(text).unwrap()).collect();
        let endpoints = endpoints(domain, &mirrors, &insecure).unwrap();
        endpoints.into_iter().map(|endpoint| (endpoint.base.to_string(), endpoint.insecure, endpoint.mirror)).collect()
    }

    #[test]
    fn domains_resolve_to_endpoints_with_mirrors_first() {
        let upstream = |base: &str, insecure| vec![(base.to_owned(), insecure, false)];
        assert_eq!(bases("docker.io", &[], &[]), upstream("https://registry-1.docker.io/", false));
        assert_eq!(bases("localhost:5000", &[], &[]), upstream("https://localhost:5000/", true));
        assert_eq!(bases("127.9.9.9:5000", &[], &[]), upstream("https://127.9.9.9:5000/", true));
        assert_eq!(bases("[::1]:5000", &[], &[]), upstream("https://[::1]:5000/", true));
        assert_eq!(bases("r.example:5000", &[], &["r.example"]), upstream("https://r.example:5000/", true));
        assert_eq!(bases("r.example:5000", &[], &["r.example:5001"]), upstream("https://r.example:5000/", false));
        assert_eq!(bases("r.example:443", &[], &["https://r.example:443"]), upstream("https://r.example/", true));
        assert_eq!(bases("192.0.2.7", &[], &["192.0.2.0/24"]), upstream("https://192.0.2.7/", true));
        assert_eq!(bases("192.0.3.7", &[], &["192.0.2.0/24", "::/0"]), upstream("https://192.0.3.7/", false));

        let mirrored = bases("docker.io", &["http://127.0.0.1:5000", "https://m.example/x"], &[]);
        assert_eq!(mirrored[0], ("http://127.0.0.1:5000/".to_owned(), true, true));
        assert_eq!(mirrored[1], ("https://m.example/x/".to_owned(), false, true));
        assert_eq!(mirrored.len(), 3);
        assert_eq!(bases("r.example", &["http://127.0.0.1:5000"], &[]).len(), 1);
    }

    #[test]
    fn invalid_mirrors_and_insecure_registries_are_rejected() {
        for bad in ["", "a b", "ftp://x", "x/y", "192.0.2.0/33", "user@host"] {
            assert!(InsecureRegistry::parse(bad).is_err(), "{bad}");
            assert!(parse_authority(bad).is_err(), "{bad}");
        }
        assert!(parse_authority("http://x").is_err());
        for bad in ["", "m.example", "ftp://m.example", "https://u:p@m.example", "https://m.example/?a", "https://"] {
            assert!(parse_mirror(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn resource_urls_extend_the_base_path() {
        let reference: Reference = "r.example/a/b:1".parse().unwrap();
        let base = parse_mirror("https://m.example/x").unwrap();
        let url = resource(&base, &reference, "manifests/1").unwrap();
        assert_eq!(url.as_str(), "https://m.example/x/v2/a/b/manifests/1");
        assert_eq!(display_url(&Url::parse("https://user:secret@h/p?signature=secret#f").unwrap()), "https://h/p");
    }

    #[test]
    fn redirects_detect_origin_changes_and_downgrades() {
        let from = Url::parse("https://r.example/v2/a/blobs/x").unwrap();
        for (location, same) in [
            ("/v2/other", true),
            ("https://r.example:443/x", true),
            ("https://cdn.example/x?sig", false),
            ("https://r.example:444/x", false),
            ("//cdn.example/x", false),
        ] {
            assert_eq!(redirect(&from, location, false).unwrap().same_origin, same, "{location}");
        }

        assert!(redirect(&from, "http://r.example/x", false).is_err());
        assert!(!redirect(&from, "http://r.example/x", true).unwrap().same_origin);
        assert!(redirect(&from, "file:///etc/passwd", true).is_err());
        assert!(redirect(&from, "https://", true).is_err());
    }

    proptest! {
        #[test]
        fn valid_registry_hosts_produce_resource_urls(
            text in "([a-z]{1,8}(\\.[a-z]{1,3})?(:[0-9]{1,4})?/)?[a-z0-9]{1,6}([._-][a-z0-9]{1,4}){0,2}(/[a-z0-9]{1,5}){0,2}"
        ) {
            let Ok(reference) = text.parse::<Reference>() else { return Ok(()) };
            // Names such as 260.0 pass the reference grammar but are not valid URL hosts.
            let Ok(mut endpoints) = endpoints(reference.domain(), &[], &[]) else { return Ok(()) };
            let base = endpoints.remove(0).base;
            let url = resource(&base, &reference, "tags/list").unwrap();
            prop_assert_eq!(url.path(), format!("/v2/{}/tags/list", reference.path()));
        }

        #[test]
        fn same_origin_redirect_never_changes_host(location in ".{0,40}|https?://[a-z.@:/]{0,20}") {
            let from = Url::parse("https://r.example/v2/").unwrap();
            if let Ok(redirect) = redirect(&from, &location, false)
                && redirect.same_origin
            {
                prop_assert_eq!(authority(&redirect.url), "r.example");
            }
        }
    }
}

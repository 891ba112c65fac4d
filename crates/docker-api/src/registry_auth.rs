//! Decodes the registry credentials that clients send in request headers. As in Docker, a malformed header means
//! anonymous access.

use std::collections::BTreeMap;

use api::image::Credentials;
use axum::http::HeaderMap;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use oci::Reference;
use oci::reference::registry_host;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The credentials for one registry. Keys match in any case. It has no `Debug`, so that it cannot be logged.
#[derive(Default, Deserialize)]
#[serde(transparent)]
pub struct AuthConfig(BTreeMap<String, Value>);

impl AuthConfig {
    fn field(&self, name: &str) -> Option<&str> {
        let values = self.0.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
        values.filter_map(|(_, value)| value.as_str()).find(|text| !text.is_empty())
    }

    /// Returns the registry's host or URL, which is empty for Docker Hub.
    pub fn server_address(&self) -> &str {
        self.field("serveraddress").unwrap_or_default()
    }

    /// Returns a token or the password, or `None` for anonymous access.
    pub fn credentials(&self) -> Option<Credentials> {
        if let Some(token) = self.field("registrytoken") {
            return Some(Credentials { registry_token: Some(token.into()), ..Credentials::default() });
        }
        if let Some(token) = self.field("identitytoken") {
            return Some(Credentials { identity_token: Some(token.into()), ..Credentials::default() });
        }

        let combined = self.field("auth").and_then(decode);
        let (username, password) = match self.field("username") {
            Some(username) => (username, self.field("password").unwrap_or_default()),
            None => combined.as_deref()?.split_once(':')?,
        };
        Some(Credentials { username: username.into(), password: password.into(), ..Credentials::default() })
    }
}

/// Returns the credentials in `X-Registry-Auth`.
pub fn from_headers(headers: &HeaderMap) -> Option<Credentials> {
    parse_header::<AuthConfig>(headers, "x-registry-auth")?.credentials()
}

/// The credentials of a build, by registry host.
#[derive(Debug, Clone, Default)]
pub struct RegistryConfig(BTreeMap<String, Credentials>);

impl RegistryConfig {
    /// Decodes `X-Registry-Config`.
    pub fn from_headers(headers: &HeaderMap) -> Self {
        let all: BTreeMap<String, Option<AuthConfig>> = parse_header(headers, "x-registry-config").unwrap_or_default();
        // Docker's CLI also stores tokens under longer URLs of a host. In reverse order, the shortest URL wins.
        let all = all.into_iter().rev();
        Self(all.filter_map(|(server, auth)| Some((registry_host(&server)?, auth?.credentials()?))).collect())
    }

    /// Returns the credentials for the registry of the image `name`.
    pub fn for_image(&self, name: &str) -> Option<Credentials> {
        self.0.get(name.parse::<Reference>().ok()?.domain()).cloned()
    }
}

fn parse_header<T: DeserializeOwned>(headers: &HeaderMap, name: &str) -> Option<T> {
    serde_json::from_str(&decode(headers.get(name)?.to_str().ok()?)?).ok()
}

/// Decodes base64. Clients use both alphabets, with and without padding.
fn decode(text: &str) -> Option<String> {
    let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
    String::from_utf8(URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn headers(name: &'static str, value: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        headers
    }

    #[test]
    fn auth_header_is_decoded_leniently() {
        let password = |value: String| from_headers(&headers("x-registry-auth", &value)).map(|found| found.password);
        let json = r#"{"Username":"u","password":"???>>>","email":null}"#;
        assert_eq!(password(STANDARD.encode(json)).unwrap(), "???>>>");
        assert_eq!(password(URL_SAFE_NO_PAD.encode(json)).unwrap(), "???>>>");
        assert_eq!(password(STANDARD.encode(r#"{"auth":"dTpw"}"#)).unwrap(), "p");
        let token = from_headers(&headers("x-registry-auth", &STANDARD.encode(r#"{"registrytoken":"t"}"#)));
        assert_eq!(token.unwrap().registry_token.unwrap(), "t");
        for anonymous in ["!".to_owned(), STANDARD.encode("{}"), STANDARD.encode("null")] {
            assert_eq!(password(anonymous), None);
        }
    }

    #[test]
    fn build_credentials_go_only_to_their_registry() {
        let json = r#"{"https://index.docker.io/v1/": {"username":"hub"}, "r.example:5000": {"username":"own"},
            "https://index.docker.io/v1/access-token": {"username":"token"}}"#;
        let config = RegistryConfig::from_headers(&headers("x-registry-config", &STANDARD.encode(json)));
        let user = |image| config.for_image(image).map(|found| found.username);
        assert_eq!(user("busybox").unwrap(), "hub");
        assert_eq!(user("r.example:5000/box").unwrap(), "own");
        assert_eq!(user("r.example/box"), None);
    }
}

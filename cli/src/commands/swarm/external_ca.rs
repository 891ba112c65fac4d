//! Parses `--external-ca`, in Docker's syntax.

use std::path::PathBuf;

use api::control::RotateCaRequest;

use crate::client::read_pem;
use crate::error::Result;

/// An external CA that signs node certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalCa {
    url: String,
    certificate: Option<PathBuf>,
}

impl std::str::FromStr for ExternalCa {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        if text.is_empty() {
            return Err("the value is empty: to switch back to an internal CA, run `orca swarm ca --rotate`".into());
        }

        let mut protocol = None;
        let mut address = None;
        let mut certificate = None;
        for field in text.split(',') {
            let (key, value) = field.split_once('=').ok_or_else(|| format!("{field:?} is not KEY=VALUE"))?;
            match key {
                "protocol" => protocol = Some(value),
                "url" => address = Some(value),
                "cacert" => certificate = Some(value.into()),
                _ => return Err(format!("unknown key {key:?}: expected protocol, url or cacert")),
            }
        }

        if protocol != Some("cfssl") {
            return Err("expected protocol=cfssl, the only supported protocol".into());
        }

        let address = address.ok_or("expected url=https://HOST:PORT/api/v1/cfssl/sign")?;
        let url = url::Url::parse(address).map_err(|error| format!("invalid URL {address:?}: {error}"))?;
        if url.scheme() != "https" || url.host_str().is_none() {
            return Err(format!(
                "URL {address:?} must start with https://HOST: without TLS, an attacker on the network could join the cluster"
            ));
        }
        Ok(Self { url: url.into(), certificate })
    }
}

/// Builds the request to rotate to the CA `external`, or to a new internal CA if it is `None`.
pub fn rotation_request(external: Option<&ExternalCa>) -> Result<RotateCaRequest> {
    let Some(ExternalCa { url, certificate }) = external else { return Ok(RotateCaRequest::default()) };
    let certificate = certificate.as_deref().map(read_pem).transpose()?.unwrap_or_default();
    Ok(RotateCaRequest { signer: url.clone(), certificate })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_external_ca_is_rejected() {
        let parsed: ExternalCa = "protocol=cfssl,url=https://ca:8888/sign,cacert=/ca.pem".parse().unwrap();
        assert_eq!((parsed.url.as_str(), parsed.certificate), ("https://ca:8888/sign", Some("/ca.pem".into())));
        for (text, expected) in [
            ("", "ca --rotate"),
            ("x", "KEY=VALUE"),
            ("protocol=acme,url=https://ca", "protocol=cfssl"),
            ("protocol=cfssl", "expected url="),
            ("protocol=cfssl,url=http://ca", "https://"),
            ("protocol=cfssl,url=https://ca,cert=x", "unknown key \"cert\""),
        ] {
            assert!(text.parse::<ExternalCa>().unwrap_err().contains(expected), "{text}");
        }
    }
}

//! Reads the secrets of a target from files and the environment. Other users could read them in arguments.

use std::path::{Path, PathBuf};

use api::backup::S3Access;

use crate::client::read_pem;
use crate::environment::variable;
use crate::error::{Error, Result};
use crate::output::prompt;

/// The flags that name the files with the keys of a bucket.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct KeyArgs {
    /// File with the S3 access key ID (default: AWS_ACCESS_KEY_ID)
    #[arg(long, value_name = "FILE")]
    access_key_file: Option<PathBuf>,
    /// File with the S3 secret key, or - for standard input (default: AWS_SECRET_ACCESS_KEY)
    #[arg(long, value_name = "FILE")]
    secret_key_file: Option<PathBuf>,
}

impl KeyArgs {
    /// Returns the access key ID and the secret key.
    pub fn read(&self) -> Result<(String, String)> {
        if self.secret_key_file.is_none() && variable("AWS_SESSION_TOKEN").is_some() {
            let instead = "backups would fail once it expires; use a permanent key, and unset AWS_SESSION_TOKEN".into();
            return Err(Error::Unsupported { what: "a temporary S3 key".into(), instead });
        }

        let read = |file: Option<&Path>, flag: &str, name: &str| match file {
            Some(path) => read_secret(path, name),
            None => variable(name).ok_or_else(|| {
                Error::Usage(format!(
                    "the bucket needs a key: use {flag} FILE, or set {name} (which sudo does not pass on)"
                ))
            }),
        };
        Ok((
            read(self.access_key_file.as_deref(), "--access-key-file", "AWS_ACCESS_KEY_ID")?,
            read(self.secret_key_file.as_deref(), "--secret-key-file", "AWS_SECRET_ACCESS_KEY")?,
        ))
    }
}

/// The flags that say how to reach a bucket.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct S3Args {
    #[command(flatten)]
    keys: KeyArgs,
    /// Server of an s3:// URL (default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL or Amazon S3)
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of the bucket (default: AWS_REGION or AWS_DEFAULT_REGION)
    #[arg(long)]
    region: Option<String>,
    /// Put the bucket's name in the path of requests, or in their hostname (default: depends on the server)
    #[arg(long, value_name = "STYLE", value_parser = ["path", "dns"])]
    bucket_lookup: Option<String>,
    /// File with the CA certificates of the S3 server (default: AWS_CA_BUNDLE)
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
}

impl S3Args {
    /// Returns the keys and the file with the CA certificates, which can change without the URL.
    pub fn into_credentials(self) -> Result<(KeyArgs, Option<PathBuf>)> {
        if self.endpoint.is_some() || self.region.is_some() || self.bucket_lookup.is_some() {
            return Err(Error::Usage("--endpoint, --region and --bucket-lookup need --url".into()));
        }
        Ok((self.keys, self.cacert))
    }

    /// Returns the access to the bucket at `url`, or `None` if `url` is a directory.
    pub fn read(self, url: &str) -> Result<Option<S3Access>> {
        if is_directory(url) {
            if self != Self::default() {
                return Err(Error::Usage(format!("{url} is a directory: remove the flags for S3")));
            }
            return Ok(None);
        }
        if !url.starts_with("s3:") {
            let expected = "a target is an absolute path, s3://BUCKET/PREFIX or s3:https://HOST/BUCKET/PREFIX";
            return Err(Error::Usage(expected.into()));
        }

        // The other forms of the URL name their server.
        let endpoint = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
        let endpoint = self.endpoint.or(endpoint.filter(|_| url.starts_with("s3://")));

        let (access_key, secret_key) = self.keys.read()?;
        let cacert = self.cacert.or_else(|| variable("AWS_CA_BUNDLE").map(PathBuf::from));
        Ok(Some(S3Access {
            access_key,
            secret_key,
            endpoint,
            region: self.region.or_else(|| variable("AWS_REGION")).or_else(|| variable("AWS_DEFAULT_REGION")),
            path_style: self.bucket_lookup.map(|style| style == "path"),
            ca_pem: cacert.as_deref().map(read_pem).transpose()?,
        }))
    }
}

/// Returns whether the URL of a target is a directory on a node.
pub fn is_directory(url: &str) -> bool {
    url.starts_with('/')
}

/// Reads a secret from a file, or from standard input if `path` is `-`. Trims it as restic does, so that one password
/// file works for both.
pub fn read_secret(path: &Path, prompt: &str) -> Result<String> {
    let text = if path == Path::new("-") { prompt::read_secret(&format!("{prompt}: "))? } else { read_pem(path)? };
    match text.trim() {
        "" => Err(Error::File { action: "use", path: path.into(), source: std::io::Error::other("it is empty") }),
        secret => Ok(secret.to_owned()),
    }
}

//! `orca context create`.

use clap::Args;

use super::{find, print_success};
use crate::context::resolve::ConnectionOptions;
use crate::context::store::{Context, Store, Tls};
use crate::error::{Error, Result};

/// Arguments of `orca context create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Description of the context
    #[arg(long)]
    description: Option<String>,
    /// Daemon endpoint: host=unix://PATH, host=ssh://[USER@]HOST[:PORT], or
    /// host=tcp://HOST[:PORT],ca=FILE,cert=FILE,key=FILE
    #[arg(long, value_name = "KEY=VALUE,...")]
    docker: Vec<String>,
    /// Copy the settings of this context
    #[arg(long, value_name = "CONTEXT")]
    from: Option<String>,
    /// Context name
    name: String,
}

pub fn create(store: &Store, options: &ConnectionOptions, args: CreateArgs) -> Result<()> {
    let mut context = match (&args.from, parse_endpoint(&args.docker)?) {
        (Some(_), Some(_)) => {
            return Err(Error::Unsupported {
                what: "--from with --docker".into(),
                instead: "specify only one of them".into(),
            });
        }
        (None, Some((host, tls))) => Context { tls, ..Context::new(&args.name, &host) },
        (from, None) => {
            let from =
                from.clone().map_or_else(|| store.current().map(|current| options.effective_context(&current)), Ok)?;
            let context = find(store, options, &from)?;
            if context.host.starts_with("tcp://") && context.tls.is_none() {
                let instead = "specify --docker host=tcp://HOST,ca=FILE,cert=FILE,key=FILE".into();
                return Err(Error::Unsupported {
                    what: format!("copying context {from:?} without its certificates"),
                    instead,
                });
            }
            Context { name: args.name.clone(), ..context }
        }
    };
    if let Some(description) = args.description {
        context.description = description;
    }

    store.add(&context)?;
    print_success(&args.name, "Successfully created context")
}

/// Parses `--docker` values such as `host=tcp://a,ca=…,cert=…,key=…` into an address and TLS certificates. The fields
/// may be spread over several flags. Returns `None` if `given` is empty.
pub fn parse_endpoint(given: &[String]) -> Result<Option<(String, Option<Tls>)>> {
    if given.is_empty() {
        return Ok(None);
    }

    let endpoint = given.join(",");
    let invalid = |reason: &str| Error::Flag { flag: "--docker", value: endpoint.clone(), reason: reason.into() };
    let pairs = model::csv::fields(&endpoint).map_err(|error| invalid(&error.to_string()))?;
    let mut host = None;
    let mut files = [None, None, None];
    for pair in &pairs {
        match pair.split_once('=') {
            Some(("host", address)) => host = Some(address.to_owned()),
            Some(("ca", path)) => files[0] = Some(path),
            Some(("cert", path)) => files[1] = Some(path),
            Some(("key", path)) => files[2] = Some(path),
            Some(("skip-tls-verify", "false")) => {}
            Some(("skip-tls-verify", _)) => {
                return Err(invalid(
                    "skipping TLS verification would let any server impersonate the daemon: specify the daemon's CA with ca=",
                ));
            }
            Some(("from", _)) => return Err(invalid("use --from CONTEXT")),
            _ => {
                return Err(invalid(
                    "expected host=unix://PATH, host=ssh://[USER@]HOST[:PORT] or host=tcp://HOST[:PORT],ca=FILE,cert=FILE,key=FILE",
                ));
            }
        }
    }

    let host = host.ok_or_else(|| invalid("expected host=ADDRESS"))?;
    let is_tcp = matches!(api::client::Endpoint::parse(&host)?, api::client::Endpoint::Tcp { .. });
    match (is_tcp, files) {
        (false, [None, None, None]) => Ok(Some((host, None))),
        (false, _) => Err(invalid("certificates are for tcp:// only")),
        (true, [Some(ca), Some(cert), Some(key)]) => {
            let read = |path: &str| crate::client::read_pem(std::path::Path::new(path));
            let tls = Tls { ca: read(ca)?, cert: read(cert)?, key: read(key)? };
            api::tls::Identity::from(tls.clone()).client()?;
            Ok(Some((host, Some(tls))))
        }
        (true, _) => Err(invalid("tcp:// requires mutual TLS: specify ca=FILE, cert=FILE and key=FILE")),
    }
}

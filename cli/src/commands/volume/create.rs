//! `orca volume create`.

use api::types::VolumeSpec;
use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::{format, options};

/// Arguments of `orca volume create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Driver of the volume
    #[arg(short, long, default_value = "local")]
    driver: String,
    /// Add a label to the volume
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = flags::label)]
    label: Vec<String>,
    /// Option for the driver (for the local driver: type, o, device)
    #[arg(short, long = "opt", value_name = "KEY=VALUE")]
    opt: Vec<String>,
    /// Specify volume name (legacy form of the positional argument)
    #[arg(long = "name", value_name = "NAME", hide = true, conflicts_with = "name")]
    named: Option<String>,
    /// Name of the volume
    name: Option<String>,
}

/// Creates a volume and prints its name.
pub async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let driver = model::parse_volume_driver(&args.driver).map_err(|reason| Error::Flag {
        flag: "--driver",
        value: args.driver.clone(),
        reason,
    })?;
    let client = Client::connect_or_start(host).await?;
    let spec = VolumeSpec {
        labels: flags::labels(&args.label),
        driver,
        driver_opts: flags::labels(&args.opt),
        ..VolumeSpec::default()
    };
    let volume = client::volumes::create(&client, args.name.or(args.named), spec).await?;

    volume.warnings.iter().for_each(|warning| options::warn(warning));
    format::write(&format!("{}\n", volume.name))
}

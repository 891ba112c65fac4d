//! `orca manifest annotate`.

use clap::Args;

use super::list::Annotation;
use super::{load_list, store};
use crate::error::{Error, Result};
use crate::registry::remote::parse;

/// Arguments of `orca manifest annotate`.
#[derive(Debug, Args)]
pub struct AnnotateArgs {
    /// Set architecture
    #[arg(long)]
    arch: Option<String>,
    /// Set operating system
    #[arg(long)]
    os: Option<String>,
    /// Set operating system feature
    #[arg(long, value_delimiter = ',')]
    os_features: Vec<String>,
    /// Set operating system version
    #[arg(long)]
    os_version: Option<String>,
    /// Set architecture variant
    #[arg(long)]
    variant: Option<String>,
    /// Name of the manifest list
    list: String,
    /// Manifest in the list to annotate
    manifest: String,
}

pub fn annotate(args: AnnotateArgs) -> Result<()> {
    let AnnotateArgs { arch: architecture, os, os_features, os_version, variant, list, manifest } = args;
    let name = parse(&list)?;
    let manifest = parse(&manifest)?;
    let mut list = load_list(&name)?;
    let annotation = Annotation { architecture, os, os_version, os_features, variant };
    if !list.annotate(&manifest.to_string(), annotation) {
        return Err(Error::Precondition(format!("manifest for image {manifest} does not exist in {name}")));
    }
    store::write(&name, &list)
}

//! Platforms such as `linux/amd64` and `linux/arm64/v8`, and matching of images to nodes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// An operating system and CPU architecture, using Go's names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

impl Platform {
    /// Returns the platform of the images for this machine. The OS is Linux even on a macOS client.
    pub fn host() -> Platform {
        let architecture = normalize_architecture(std::env::consts::ARCH);
        Platform { os: "linux".to_owned(), architecture: architecture.to_owned(), variant: None }
    }

    /// Normalizes the variant as BuildKit does: `arm` defaults to `v7`, and the baseline variants of `arm64` and
    /// `amd64` are omitted.
    #[must_use]
    pub fn normalize(self) -> Platform {
        let variant = match (self.architecture.as_str(), self.variant.as_deref()) {
            ("arm64", Some("v8" | "8")) | ("amd64", Some("v1")) => None,
            ("arm", None) => Some("v7".to_owned()),
            _ => self.variant,
        };
        Platform { variant, ..self }
    }

    /// Returns whether a node of this platform can run an image built for `image`. The OS and architecture must match.
    /// The image's variant must be absent or equal to the node's; a node without a variant accepts the baseline (`v8`
    /// for arm64, `v1` for amd64).
    pub fn can_run(&self, image: &Platform) -> bool {
        if self.os != image.os || self.architecture != normalize_architecture(&image.architecture) {
            return false;
        }
        match (&self.variant, image.variant.as_deref()) {
            (_, None | Some("")) => true,
            (None, Some(baseline)) => {
                matches!((self.architecture.as_str(), baseline), ("arm64", "v8") | ("amd64", "v1"))
            }
            (Some(own), Some(variant)) => own == variant,
        }
    }
}

/// Maps the kernel's and Rust's architecture names to Go's.
fn normalize_architecture(name: &str) -> &str {
    match name {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        "x86" | "i386" | "i686" => "386",
        other => other,
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        match &self.variant {
            Some(variant) => write!(f, "/{variant}"),
            None => Ok(()),
        }
    }
}

impl FromStr for Platform {
    type Err = Error;

    fn from_str(text: &str) -> Result<Platform> {
        let invalid = || Error::InvalidPlatform { text: text.to_owned() };
        let parts: Vec<&str> = text.split('/').collect();
        let word = |part: &&str| {
            !part.is_empty()
                && part.len() <= 32
                && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
        };
        if !(2..=3).contains(&parts.len()) || !parts.iter().all(word) {
            return Err(invalid());
        }

        Ok(Platform {
            os: parts[0].to_ascii_lowercase(),
            architecture: normalize_architecture(&parts[1].to_ascii_lowercase()).to_owned(),
            variant: parts.get(2).map(|variant| variant.to_ascii_lowercase()),
        })
    }
}

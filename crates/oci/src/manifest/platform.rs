//! Platforms such as `linux/amd64` and `linux/arm64/v8`, and matching of images to nodes.
//!
//! Source: containerd/platforms.

use std::cmp::Reverse;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// The operating systems and architectures that are valid as a one-word platform.
const SYSTEMS: &str = "aix android darwin dragonfly freebsd hurd illumos ios js linux nacl netbsd openbsd plan9 \
                       solaris windows zos";
const ARCHITECTURES: &str = "386 amd64 amd64p32 arm arm64 arm64be armbe loong64 mips mips64 mips64le mips64p32 \
                             mips64p32le mipsle ppc ppc64 ppc64le riscv riscv64 s390 s390x sparc sparc64 wasm";

/// The major and minor version of a variant.
type Level = (u32, u32);

/// How well an image suits a platform, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    Exact,
    /// An earlier variant of the architecture.
    Older(Reverse<Level>),
    /// The image does not name its architecture or its variant.
    Unspecified,
    /// A later variant of amd64, when none was requested. Most CPUs can run it.
    Newer(Level),
    /// The 32-bit predecessor of the architecture.
    Narrower(Reverse<Level>),
    /// The image cannot run.
    Foreign,
}

/// An operating system and CPU architecture, using Go's names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Platform {
    #[serde(default)]
    pub os: String,
    #[serde(default)]
    pub architecture: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

impl Platform {
    /// Creates a platform without a variant.
    pub fn new(os: &str, architecture: &str) -> Platform {
        Platform { os: os.to_owned(), architecture: architecture.to_owned(), variant: None }
    }

    /// Returns the platform of the images for this machine. The OS is Linux even on a macOS client.
    pub fn host() -> Platform {
        Platform::new("linux", std::env::consts::ARCH).normalize()
    }

    /// Converts to Go's names. `arm` defaults to `v7`, and the baseline variants of `arm64` and `amd64` are omitted.
    #[must_use]
    pub fn normalize(self) -> Platform {
        let os = self.os.to_ascii_lowercase();
        let os = match os.as_str() {
            "" => "linux",
            "macos" => "darwin",
            other => other,
        };

        let architecture = self.architecture.to_ascii_lowercase();
        let variant = self.variant.unwrap_or_default().to_ascii_lowercase();
        let (architecture, variant) = match (architecture.as_str(), variant.as_str()) {
            ("x86" | "i386" | "i686", _) => ("386", ""),
            ("amd64" | "x86_64" | "x86-64", "v1") => ("amd64", ""),
            ("x86_64" | "x86-64", variant) => ("amd64", variant),
            ("arm64" | "aarch64", "8" | "v8" | "v8.0") => ("arm64", ""),
            ("aarch64", variant) => ("arm64", variant),
            ("arm", "5") => ("arm", "v5"),
            ("armel", _) | ("arm", "6") => ("arm", "v6"),
            ("armhf", _) | ("arm", "" | "7") => ("arm", "v7"),
            ("arm", "8") => ("arm", "v8"),
            other => other,
        };
        Platform { variant: (!variant.is_empty()).then(|| variant.to_owned()), ..Platform::new(os, architecture) }
    }

    /// Returns how well an image that was built for `image` suits this platform.
    pub fn fit(&self, image: &Platform) -> Fit {
        let wanted = self.clone().normalize();
        let found = image.clone().normalize();
        if wanted.os != found.os {
            return Fit::Foreign;
        }

        if wanted.architecture != found.architecture {
            return match (wanted.architecture.as_str(), found.architecture.as_str()) {
                (_, "") => Fit::Unspecified,
                ("amd64", "386") | ("arm64", "arm") => Fit::Narrower(Reverse(found.level().unwrap_or_default())),
                _ => Fit::Foreign,
            };
        }

        match (wanted.level(), found.level()) {
            _ if wanted == found => Fit::Exact,
            (Some(own), Some(level)) if level < own => Fit::Older(Reverse(level)),
            _ if image.variant.as_deref().is_none_or(str::is_empty) => Fit::Unspecified,
            (Some((0, 0)), Some(level)) if wanted.architecture == "amd64" => Fit::Newer(level),
            _ => Fit::Foreign,
        }
    }

    /// Returns whether `image` is for this platform or an earlier variant of it.
    pub fn can_run(&self, image: &Platform) -> bool {
        self.fit(image) <= Fit::Unspecified
    }

    /// Returns whether `image` is usable if there is no better one, as 386 is on amd64.
    pub fn accepts(&self, image: &Platform) -> bool {
        self.fit(image) != Fit::Foreign
    }

    /// Parses a variant such as `v8.2`. The baseline is the lowest level.
    fn level(&self) -> Option<Level> {
        let version = self.variant.as_deref().unwrap_or("v0").strip_prefix('v')?;
        let (major, minor) = version.split_once('.').unwrap_or((version, "0"));
        Some((major.parse().ok()?, minor.parse().ok()?))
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
        if !parts.iter().all(word) {
            return Err(invalid());
        }

        let mut platform = match parts[..] {
            [name] => from_one_name(name).ok_or_else(invalid)?,
            [os, architecture] => Platform::new(os, architecture).normalize(),
            [os, architecture, variant] => {
                Platform { variant: Some(variant.to_owned()), ..Platform::new(os, architecture) }.normalize()
            }
            _ => return Err(invalid()),
        };

        // A default variant of ARM is kept only if the text names it.
        match (platform.architecture.as_str(), platform.variant.as_deref(), parts.len()) {
            ("arm", Some("v7"), 1 | 2) => platform.variant = None,
            ("arm64", None, 3) => platform.variant = Some("v8".to_owned()),
            _ => {}
        }
        Ok(platform)
    }
}

/// Completes a known operating system or architecture with the other half of the host's platform.
fn from_one_name(name: &str) -> Option<Platform> {
    let named = Platform::new(name, name).normalize();
    let host = Platform::host();
    if SYSTEMS.split(' ').any(|known| known == named.os) {
        return Some(Platform { os: named.os, ..host });
    }

    let is_known = ARCHITECTURES.split(' ').any(|known| known == named.architecture);
    is_known.then_some(Platform { os: host.os, ..named })
}

//! Conversions for security options.

use model::SeccompProfile;

use super::encoding::{Encoding, Optional, Strings, messages};
use crate::{Error, types};

messages! {
    SecurityOptions as "security" {
        seccomp & seccomp_profile: Seccomp,
        no_new_privileges,
        apparmor,
        labels,
        systempaths_unconfined,
        writable_cgroups,
        masked_paths: Optional<Strings>,
        read_only_paths: Optional<Strings>,
    }
}

/// The seccomp mode, and the custom profile that overrides it.
struct Seccomp;

impl Encoding<SeccompProfile, (i32, Option<String>)> for Seccomp {
    fn encode(value: SeccompProfile) -> (i32, Option<String>) {
        match value {
            SeccompProfile::Default => (types::SeccompProfile::Default.into(), None),
            SeccompProfile::Unconfined => (types::SeccompProfile::Unconfined.into(), None),
            SeccompProfile::Custom(profile) => (types::SeccompProfile::Default.into(), Some(profile)),
        }
    }

    fn decode(field: &'static str, (mode, custom): (i32, Option<String>)) -> Result<SeccompProfile, Error> {
        let mode = types::SeccompProfile::try_from(mode).map_err(|_| Error::invalid(field, mode))?;
        Ok(match (mode, custom) {
            (_, Some(profile)) => SeccompProfile::Custom(profile),
            (types::SeccompProfile::Default, None) => SeccompProfile::Default,
            (types::SeccompProfile::Unconfined, None) => SeccompProfile::Unconfined,
        })
    }
}

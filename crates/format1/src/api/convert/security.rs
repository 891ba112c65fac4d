//! Conversions for security options.

use crate::api::{Error, types};
use crate::model;

impl From<model::SecurityOptions> for types::SecurityOptions {
    fn from(security: model::SecurityOptions) -> Self {
        let model::SecurityOptions {
            seccomp,
            no_new_privileges,
            apparmor,
            labels,
            systempaths_unconfined,
            writable_cgroups,
            masked_paths,
            read_only_paths,
        } = security;

        let (seccomp, seccomp_profile) = match seccomp {
            model::SeccompProfile::Default => (types::SeccompProfile::Default, None),
            model::SeccompProfile::Unconfined => (types::SeccompProfile::Unconfined, None),
            model::SeccompProfile::Custom(profile) => (types::SeccompProfile::Default, Some(profile)),
        };

        Self {
            seccomp: seccomp.into(),
            no_new_privileges,
            seccomp_profile,
            apparmor,
            labels,
            systempaths_unconfined,
            writable_cgroups,
            masked_paths: masked_paths.map(|values| types::StringList { values }),
            read_only_paths: read_only_paths.map(|values| types::StringList { values }),
        }
    }
}

impl TryFrom<types::SecurityOptions> for model::SecurityOptions {
    type Error = Error;

    fn try_from(security: types::SecurityOptions) -> Result<Self, Error> {
        let types::SecurityOptions {
            seccomp,
            no_new_privileges,
            seccomp_profile,
            apparmor,
            labels,
            systempaths_unconfined,
            writable_cgroups,
            masked_paths,
            read_only_paths,
        } = security;

        let known =
            types::SeccompProfile::try_from(seccomp).map_err(|_| Error::invalid("security.seccomp", seccomp))?;
        let seccomp = match (known, seccomp_profile) {
            (_, Some(profile)) => model::SeccompProfile::Custom(profile),
            (types::SeccompProfile::Default, None) => model::SeccompProfile::Default,
            (types::SeccompProfile::Unconfined, None) => model::SeccompProfile::Unconfined,
        };
        Ok(Self {
            seccomp,
            no_new_privileges,
            apparmor,
            labels,
            systempaths_unconfined,
            writable_cgroups,
            masked_paths: masked_paths.map(|list| list.values),
            read_only_paths: read_only_paths.map(|list| list.values),
        })
    }
}

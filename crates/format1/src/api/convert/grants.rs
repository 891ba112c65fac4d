//! Conversions for the grants of stacks.

use std::collections::BTreeMap;

use crate::model::grants::{Grant, GrantChange, Grants, Quota, Resource};

use super::{parse_field, parse_list, strings};
use crate::api::{Error, types};

fn parse_limits(limits: BTreeMap<String, u64>) -> Result<BTreeMap<Resource, u64>, Error> {
    limits.into_iter().map(|(name, limit)| Ok((parse_field("grants.limits", name)?, limit))).collect()
}

impl From<&Grants> for types::Grants {
    fn from(grants: &Grants) -> Self {
        let limits = Resource::ALL.map(|it| (it.to_string(), grants.quota.limit(it).unwrap_or(0)));
        Self { items: strings(grants.items()), limits: limits.into() }
    }
}

impl TryFrom<types::Grants> for Grants {
    type Error = Error;

    fn try_from(types::Grants { items, limits }: types::Grants) -> Result<Self, Error> {
        let quota = Quota::default().with(&parse_limits(limits)?);
        Ok(Self::new(parse_list::<Grant>("grants.items", items)?, quota))
    }
}

impl TryFrom<types::GrantChange> for GrantChange {
    type Error = Error;

    fn try_from(types::GrantChange { stack, reset, remove, add, limits }: types::GrantChange) -> Result<Self, Error> {
        Ok(Self {
            stack,
            reset,
            remove: parse_list("grants.remove", remove)?,
            add: parse_list("grants.add", add)?,
            limits: parse_limits(limits)?,
        })
    }
}

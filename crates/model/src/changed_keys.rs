//! Maps the fields of a struct to their Compose keys, and compares two structs by those keys.

/// The Compose key that sets a field of `T`.
pub(crate) struct ComposeKey<T> {
    pub field: &'static str,
    pub key: &'static str,
    /// Returns whether the key has different values in two structs.
    pub differs: fn(&T, &T) -> bool,
}

/// Lists the [`ComposeKey`]s of a struct, as `field: "key"`, or as `field` if the key has the same name. In
/// `field & other`, one key sets both. Every field must be listed, after a semicolon if the caller compares it.
macro_rules! compose_keys {
    ($type:ident { $($field:ident $(& $other:ident)? $(: $key:literal)?),+ $(,)? $(; $($rest:ident),+)? }) => {{
        const _: fn(&$type) = |$type { $($field: _, $($other: _,)?)+ $($($rest: _,)+)? }| {};

        &[$($crate::changed_keys::ComposeKey::<$type> {
            field: stringify!($field),
            key: [$($key,)? stringify!($field)][0],
            differs: |before, after| before.$field != after.$field $(|| before.$other != after.$other)?,
        }),+]
    }};
}

pub(crate) use compose_keys;

/// Returns those of `keys` whose values differ.
pub(crate) fn changed_keys<T>(keys: &[ComposeKey<T>], before: &T, after: &T) -> Vec<&'static str> {
    keys.iter().filter(|it| (it.differs)(before, after)).map(|it| it.key).collect()
}

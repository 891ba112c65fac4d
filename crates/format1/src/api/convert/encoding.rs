//! The `messages!` macro, and the encodings that fields have on the wire.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

use crate::model::{ErrorText, IpSubnet, Timestamp};

use super::{WireEnum, nanos, or_default, parse_field, parse_list, required, strings};
use crate::api::{Error, types};

/// Implements both conversions between a model struct and the message of the same name.
///
/// In `Vip as "vip" { address: Text }`, the field has the [`Encoding`] `Text`, and errors call it `vip.address`. A
/// field without an encoding is copied. `kind as update` names the field in the model and on the wire. Fields are
/// decoded in the listed order. An unlisted field on either side is a compile error. `error & public_error` sends an
/// [`ErrorText`] in two fields.
macro_rules! messages {
    ($($name:ident as $label:literal {
        $($field:ident $(as $wire:ident)? $(& $public:ident)? $(: $encoding:ty)?),+ $(,)?
    })+) => {$(
        impl From<$crate::model::$name> for types::$name {
            fn from(value: $crate::model::$name) -> Self {
                let $crate::model::$name { $($field),+ } = value;
                $($(let $field = <$encoding as Encoding<_, _>>::encode($field);)?)+
                $($(let ($field, $public) = $crate::api::convert::encoding::Parts::split($field);)?)+
                Self { $($($wire :)? $field $(, $public)?),+ }
            }
        }

        impl TryFrom<types::$name> for $crate::model::$name {
            type Error = Error;

            fn try_from(message: types::$name) -> Result<Self, Error> {
                let types::$name { $($($wire :)? $field $(, $public)?),+ } = message;
                $($(let $field = $crate::api::convert::encoding::Parts::join($field, $public);)?)+
                $($(
                    let path = concat!($label, ".", stringify!($field));
                    let $field = <$encoding as Encoding<_, _>>::decode(path, $field)?;
                )?)+
                Ok(Self { $($field),+ })
            }
        }
    )+};
}

pub(super) use messages;

/// A way to represent the model type `M` as the wire type `W`.
pub(super) trait Encoding<M, W> {
    /// Converts a model value to its wire form.
    fn encode(value: M) -> W;
    /// Converts a wire value to its model form. `field` names it in errors.
    fn decode(field: &'static str, wire: W) -> Result<M, Error>;
}

/// A message whose full text and public text are two fields of the wire type `W`.
pub(super) trait Parts<W> {
    /// Returns the full text and the public text.
    fn split(self) -> (W, W);
    /// Reverses [`Self::split`].
    fn join(full: W, public: W) -> Self;
}

impl Parts<String> for ErrorText {
    fn split(self) -> (String, String) {
        self.into_parts()
    }

    fn join(full: String, public: String) -> Self {
        Self::from_parts(full, public)
    }
}

impl Parts<Option<String>> for Option<ErrorText> {
    fn split(self) -> (Option<String>, Option<String>) {
        self.map(ErrorText::into_parts).unzip()
    }

    fn join(full: Option<String>, public: Option<String>) -> Self {
        full.map(|full| ErrorText::from_parts(full, public.unwrap_or_default()))
    }
}

/// An element, key or value that has the same type on both sides.
pub(super) struct Same;

impl<T> Encoding<T, T> for Same {
    fn encode(value: T) -> T {
        value
    }

    fn decode(_: &'static str, wire: T) -> Result<T, Error> {
        Ok(wire)
    }
}

/// A value that is sent as a string, such as an id, an address or a subnet.
pub(super) struct Text;

impl<M: FromStr + ToString> Encoding<M, String> for Text {
    fn encode(value: M) -> String {
        value.to_string()
    }

    fn decode(field: &'static str, wire: String) -> Result<M, Error> {
        parse_field(field, wire)
    }
}

/// An enum that is sent as its number.
pub(super) struct Enum;

impl<M: WireEnum> Encoding<M, i32> for Enum {
    fn encode(value: M) -> i32 {
        value.number()
    }

    fn decode(field: &'static str, wire: i32) -> Result<M, Error> {
        M::from_number(field, wire)
    }
}

/// An integer that is narrower than protobuf's 32 bits.
pub(super) struct Narrow;

impl<M: TryFrom<u32> + Into<u32>> Encoding<M, u32> for Narrow {
    fn encode(value: M) -> u32 {
        value.into()
    }

    fn decode(field: &'static str, wire: u32) -> Result<M, Error> {
        M::try_from(wire).map_err(|_| Error::invalid(field, wire))
    }
}

/// A duration in nanoseconds.
pub(super) struct Nanos;

impl Encoding<Duration, u64> for Nanos {
    fn encode(value: Duration) -> u64 {
        nanos(value)
    }

    fn decode(_: &'static str, wire: u64) -> Result<Duration, Error> {
        Ok(Duration::from_nanos(wire))
    }
}

/// A time in nanoseconds since the Unix epoch.
pub(super) struct Time;

impl Encoding<Timestamp, i64> for Time {
    fn encode(value: Timestamp) -> i64 {
        value.0
    }

    fn decode(_: &'static str, wire: i64) -> Result<Timestamp, Error> {
        Ok(Timestamp(wire))
    }
}

/// A submessage inside an [`Optional`], a [`List`] or a [`Map`].
pub(super) struct Message;

impl<M: TryFrom<W, Error = Error>, W: From<M>> Encoding<M, W> for Message {
    fn encode(value: M) -> W {
        W::from(value)
    }

    fn decode(_: &'static str, wire: W) -> Result<M, Error> {
        M::try_from(wire)
    }
}

/// A submessage whose absence is an error.
pub(super) struct Required;

impl<M: TryFrom<W, Error = Error>, W: From<M>> Encoding<M, Option<W>> for Required {
    fn encode(value: M) -> Option<W> {
        Some(W::from(value))
    }

    fn decode(field: &'static str, wire: Option<W>) -> Result<M, Error> {
        required(wire, field)
    }
}

/// A submessage that is always sent, and whose absence means the default.
pub(super) struct OrDefault;

impl<M: TryFrom<W, Error = Error> + Default, W: From<M>> Encoding<M, Option<W>> for OrDefault {
    fn encode(value: M) -> Option<W> {
        Some(W::from(value))
    }

    fn decode(_: &'static str, wire: Option<W>) -> Result<M, Error> {
        or_default(wire)
    }
}

/// A submessage that is sent only if it differs from the default.
pub(super) struct OmitDefault;

impl<M: TryFrom<W, Error = Error> + Default + PartialEq, W: From<M>> Encoding<M, Option<W>> for OmitDefault {
    fn encode(value: M) -> Option<W> {
        (value != M::default()).then(|| W::from(value))
    }

    fn decode(_: &'static str, wire: Option<W>) -> Result<M, Error> {
        or_default(wire)
    }
}

/// A value with the encoding `E` that is optional on both sides.
pub(super) struct Optional<E>(PhantomData<E>);

impl<M, W, E: Encoding<M, W>> Encoding<Option<M>, Option<W>> for Optional<E> {
    fn encode(value: Option<M>) -> Option<W> {
        value.map(E::encode)
    }

    fn decode(field: &'static str, wire: Option<W>) -> Result<Option<M>, Error> {
        wire.map(|wire| E::decode(field, wire)).transpose()
    }
}

/// A list or set whose elements have the encoding `E`.
pub(super) struct List<E>(PhantomData<E>);

impl<C: IntoIterator<Item = M> + FromIterator<M>, M, W, E: Encoding<M, W>> Encoding<C, Vec<W>> for List<E> {
    fn encode(value: C) -> Vec<W> {
        value.into_iter().map(E::encode).collect()
    }

    fn decode(field: &'static str, wire: Vec<W>) -> Result<C, Error> {
        wire.into_iter().map(|item| E::decode(field, item)).collect()
    }
}

/// A map whose keys have the encoding `K` and whose values have the encoding `V`.
pub(super) struct Map<K, V>(PhantomData<(K, V)>);

impl<MK: Ord, MV, WK: Ord, WV, K, V> Encoding<BTreeMap<MK, MV>, BTreeMap<WK, WV>> for Map<K, V>
where
    K: Encoding<MK, WK>,
    V: Encoding<MV, WV>,
{
    fn encode(value: BTreeMap<MK, MV>) -> BTreeMap<WK, WV> {
        value.into_iter().map(|(key, value)| (K::encode(key), V::encode(value))).collect()
    }

    fn decode(field: &'static str, wire: BTreeMap<WK, WV>) -> Result<BTreeMap<MK, MV>, Error> {
        wire.into_iter().map(|(key, value)| Ok((K::decode(field, key)?, V::decode(field, value)?))).collect()
    }
}

/// Subnets that are wrapped in a message, because the value of a protobuf map cannot be a list.
pub(super) struct Subnets;

impl Encoding<Vec<IpSubnet>, types::SubnetList> for Subnets {
    fn encode(value: Vec<IpSubnet>) -> types::SubnetList {
        types::SubnetList { subnets: strings(value) }
    }

    fn decode(field: &'static str, wire: types::SubnetList) -> Result<Vec<IpSubnet>, Error> {
        parse_list(field, wire.subnets)
    }
}

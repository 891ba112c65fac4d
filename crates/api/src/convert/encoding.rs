//! The `messages!` macro, and the encodings that fields have on the wire.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use model::{ErrorText, IpSubnet, SecretData, TaskState, Timestamp};

use super::{WireEnum, nanos, or_default, parse_field, parse_list, required, strings};
use crate::{Error, log, types};

/// Implements both conversions between a struct and a message. An unlisted field on either side is a compile error.
///
/// | Syntax | Meaning |
/// |---|---|
/// | `Vip as "vip" { … }` | Converts `model::Vip` and `types::Vip`. Errors call a field `vip.FIELD`. |
/// | `Issued => wire::Certificate as "issued" { … }` | Converts any other two types. |
/// | `name` | Copies the field. |
/// | `address: Text` | Converts the field with an [`Encoding`]. Fields are decoded in the listed order. |
/// | `kind as update` | Names the field in the struct, and then in the message. |
/// | `error & public_error: Texts` | Spreads the tuple that the encoding returns over several fields of the message. |
/// | `…; format = 1` | Sets a field that only the message has. It is ignored when decoding. |
#[macro_export]
macro_rules! messages {
    ($($name:ident as $label:literal $fields:tt)+) => {
        $crate::messages! { $(model::$name => types::$name as $label $fields)+ }
    };
    ($($model:path => $message:path as $label:literal {
        $($field:ident $(as $wire:ident)? $(& $($extra:ident)&+)? $(: $encoding:ty)?),+ $(,)?
        $(; $($fixed:ident = $value:expr),+ $(,)?)?
    })+) => {$(
        impl From<$model> for $message {
            fn from(value: $model) -> Self {
                let $model { $($field),+ } = value;
                $($(let $field = <$encoding as $crate::convert::encoding::Encoding<_, _>>::encode($field);)?)+
                $($(let ($field, $($extra),+) = $field;)?)+
                Self { $($($wire :)? $field, $($($extra,)+)?)+ $($($fixed: $value,)+)? }
            }
        }

        impl TryFrom<$message> for $model {
            type Error = $crate::Error;

            fn try_from(message: $message) -> ::std::result::Result<Self, $crate::Error> {
                let $message { $($($wire :)? $field, $($($extra,)+)?)+ $($($fixed: _,)+)? } = message;
                $($(let $field = ($field, $($extra),+);)?)+
                $($(
                    let path = concat!($label, ".", stringify!($field));
                    let $field = <$encoding as $crate::convert::encoding::Encoding<_, _>>::decode(path, $field)?;
                )?)+
                Ok(Self { $($field),+ })
            }
        }
    )+};
}

pub use messages;

/// A way to represent the model type `M` as the wire type `W`.
pub trait Encoding<M, W> {
    /// Converts a model value to its wire form.
    fn encode(value: M) -> W;
    /// Converts a wire value to its model form. `field` names it in errors.
    fn decode(field: &'static str, wire: W) -> Result<M, Error>;
}

/// An error message that is sent in two fields: its full text and its public text.
pub struct Texts;

impl Encoding<ErrorText, (String, String)> for Texts {
    fn encode(value: ErrorText) -> (String, String) {
        value.into_parts()
    }

    fn decode(_: &'static str, (full, public): (String, String)) -> Result<ErrorText, Error> {
        Ok(ErrorText::from_parts(full, public))
    }
}

impl Encoding<Option<ErrorText>, (Option<String>, Option<String>)> for Texts {
    fn encode(value: Option<ErrorText>) -> (Option<String>, Option<String>) {
        value.map(ErrorText::into_parts).unzip()
    }

    fn decode(_: &'static str, (full, public): (Option<String>, Option<String>)) -> Result<Option<ErrorText>, Error> {
        Ok(full.map(|full| ErrorText::from_parts(full, public.unwrap_or_default())))
    }
}

/// An element, key or value that has the same type on both sides.
pub struct Same;

impl<T> Encoding<T, T> for Same {
    fn encode(value: T) -> T {
        value
    }

    fn decode(_: &'static str, wire: T) -> Result<T, Error> {
        Ok(wire)
    }
}

/// A value that is sent as a string, such as an id, an address or a subnet.
pub struct Text;

impl<M: FromStr + ToString> Encoding<M, String> for Text {
    fn encode(value: M) -> String {
        value.to_string()
    }

    fn decode(field: &'static str, wire: String) -> Result<M, Error> {
        parse_field(field, wire)
    }
}

/// An enum that is sent as its number.
pub struct Enum;

impl<M: WireEnum> Encoding<M, i32> for Enum {
    fn encode(value: M) -> i32 {
        value.number()
    }

    fn decode(field: &'static str, wire: i32) -> Result<M, Error> {
        M::from_number(field, wire)
    }
}

/// A task state that is sent as its number.
pub struct StateNumber;

impl Encoding<TaskState, u32> for StateNumber {
    fn encode(value: TaskState) -> u32 {
        u32::from(value as u16)
    }

    fn decode(field: &'static str, wire: u32) -> Result<TaskState, Error> {
        let state = u16::try_from(wire).ok().and_then(TaskState::from_number);
        state.ok_or_else(|| Error::invalid(field, wire))
    }
}

/// An integer that is narrower than protobuf's 32 bits.
pub struct Narrow;

impl<M: TryFrom<u32> + Into<u32>> Encoding<M, u32> for Narrow {
    fn encode(value: M) -> u32 {
        value.into()
    }

    fn decode(field: &'static str, wire: u32) -> Result<M, Error> {
        M::try_from(wire).map_err(|_| Error::invalid(field, wire))
    }
}

/// A duration in nanoseconds.
pub struct Nanos;

impl Encoding<Duration, u64> for Nanos {
    fn encode(value: Duration) -> u64 {
        nanos(value)
    }

    fn decode(_: &'static str, wire: u64) -> Result<Duration, Error> {
        Ok(Duration::from_nanos(wire))
    }
}

/// A time in nanoseconds since the Unix epoch.
pub struct Time;

impl Encoding<Timestamp, i64> for Time {
    fn encode(value: Timestamp) -> i64 {
        value.0
    }

    fn decode(_: &'static str, wire: i64) -> Result<Timestamp, Error> {
        Ok(Timestamp(wire))
    }
}

/// Secret bytes. Their message must have a redacting `Debug`.
pub struct Revealed;

impl Encoding<SecretData, Vec<u8>> for Revealed {
    fn encode(value: SecretData) -> Vec<u8> {
        value.reveal().to_vec()
    }

    fn decode(_: &'static str, wire: Vec<u8>) -> Result<SecretData, Error> {
        Ok(SecretData::new(wire))
    }
}

impl Encoding<SecretData, log::PrivateKey> for Revealed {
    fn encode(value: SecretData) -> log::PrivateKey {
        log::PrivateKey { data: value.reveal().to_vec() }
    }

    fn decode(_: &'static str, wire: log::PrivateKey) -> Result<SecretData, Error> {
        Ok(SecretData::new(wire.data))
    }
}

/// A submessage inside an [`Optional`], a [`List`] or a [`Map`].
pub struct Message;

impl<M: TryFrom<W, Error = Error>, W: From<M>> Encoding<M, W> for Message {
    fn encode(value: M) -> W {
        W::from(value)
    }

    fn decode(_: &'static str, wire: W) -> Result<M, Error> {
        M::try_from(wire)
    }
}

/// A submessage whose conversions cannot fail.
pub struct Converted;

impl<M: From<W>, W: From<M>> Encoding<M, W> for Converted {
    fn encode(value: M) -> W {
        W::from(value)
    }

    fn decode(_: &'static str, wire: W) -> Result<M, Error> {
        Ok(M::from(wire))
    }
}

/// A submessage that the model keeps in an [`Arc`].
pub struct Shared;

impl<M: TryFrom<W, Error = Error> + Clone, W: From<M>> Encoding<Arc<M>, W> for Shared {
    fn encode(value: Arc<M>) -> W {
        W::from(Arc::unwrap_or_clone(value))
    }

    fn decode(_: &'static str, wire: W) -> Result<Arc<M>, Error> {
        M::try_from(wire).map(Arc::new)
    }
}

/// A submessage whose absence is an error.
pub struct Required;

impl<M: TryFrom<W, Error = Error>, W: From<M>> Encoding<M, Option<W>> for Required {
    fn encode(value: M) -> Option<W> {
        Some(W::from(value))
    }

    fn decode(field: &'static str, wire: Option<W>) -> Result<M, Error> {
        required(wire, field)
    }
}

/// A submessage that is always sent, and whose absence means the default.
pub struct OrDefault;

impl<M: TryFrom<W, Error = Error> + Default, W: From<M>> Encoding<M, Option<W>> for OrDefault {
    fn encode(value: M) -> Option<W> {
        Some(W::from(value))
    }

    fn decode(_: &'static str, wire: Option<W>) -> Result<M, Error> {
        or_default(wire)
    }
}

/// A submessage that is sent only if it differs from the default.
pub struct OmitDefault;

impl<M: TryFrom<W, Error = Error> + Default + PartialEq, W: From<M>> Encoding<M, Option<W>> for OmitDefault {
    fn encode(value: M) -> Option<W> {
        (value != M::default()).then(|| W::from(value))
    }

    fn decode(_: &'static str, wire: Option<W>) -> Result<M, Error> {
        or_default(wire)
    }
}

/// A submessage with the encoding `E` that is always sent. If it is absent, it is decoded like an empty one.
pub struct OrEmpty<E>(PhantomData<E>);

impl<M, W: Default, E: Encoding<M, W>> Encoding<M, Option<W>> for OrEmpty<E> {
    fn encode(value: M) -> Option<W> {
        Some(E::encode(value))
    }

    fn decode(field: &'static str, wire: Option<W>) -> Result<M, Error> {
        E::decode(field, wire.unwrap_or_default())
    }
}

/// A value with the encoding `E` that is optional on both sides.
pub struct Optional<E>(PhantomData<E>);

impl<M, W, E: Encoding<M, W>> Encoding<Option<M>, Option<W>> for Optional<E> {
    fn encode(value: Option<M>) -> Option<W> {
        value.map(E::encode)
    }

    fn decode(field: &'static str, wire: Option<W>) -> Result<Option<M>, Error> {
        wire.map(|wire| E::decode(field, wire)).transpose()
    }
}

/// A list or set whose elements have the encoding `E`.
pub struct List<E>(PhantomData<E>);

impl<C: IntoIterator<Item = M> + FromIterator<M>, M, W, E: Encoding<M, W>> Encoding<C, Vec<W>> for List<E> {
    fn encode(value: C) -> Vec<W> {
        value.into_iter().map(E::encode).collect()
    }

    fn decode(field: &'static str, wire: Vec<W>) -> Result<C, Error> {
        wire.into_iter().map(|item| E::decode(field, item)).collect()
    }
}

/// A map whose keys have the encoding `K` and whose values have the encoding `V`.
pub struct Map<K, V>(PhantomData<(K, V)>);

impl<C, MK, MV, WK: Ord, WV, K, V> Encoding<C, BTreeMap<WK, WV>> for Map<K, V>
where
    C: IntoIterator<Item = (MK, MV)> + FromIterator<(MK, MV)>,
    K: Encoding<MK, WK>,
    V: Encoding<MV, WV>,
{
    fn encode(value: C) -> BTreeMap<WK, WV> {
        value.into_iter().map(|(key, value)| (K::encode(key), V::encode(value))).collect()
    }

    fn decode(field: &'static str, wire: BTreeMap<WK, WV>) -> Result<C, Error> {
        wire.into_iter().map(|(key, value)| Ok((K::decode(field, key)?, V::decode(field, value)?))).collect()
    }
}

/// Strings that are wrapped in a message, because an absent list differs from an empty one.
pub struct Strings;

impl Encoding<Vec<String>, types::StringList> for Strings {
    fn encode(value: Vec<String>) -> types::StringList {
        types::StringList { values: value }
    }

    fn decode(_: &'static str, wire: types::StringList) -> Result<Vec<String>, Error> {
        Ok(wire.values)
    }
}

/// Subnets that are wrapped in a message, because the value of a protobuf map cannot be a list.
pub struct Subnets;

impl Encoding<Vec<IpSubnet>, types::SubnetList> for Subnets {
    fn encode(value: Vec<IpSubnet>) -> types::SubnetList {
        types::SubnetList { subnets: strings(value) }
    }

    fn decode(field: &'static str, wire: types::SubnetList) -> Result<Vec<IpSubnet>, Error> {
        parse_list(field, wire.subnets)
    }
}

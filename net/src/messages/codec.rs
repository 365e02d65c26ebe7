//! Encodes and decodes a message from the list of its fields, and the macros that declare such lists.

use crate::wire::{self, Cause, Put, Reader};
use bytes::Bytes;
use kafka_protocol::messages::{BrokerId, GroupId, ProducerId, TopicName, TransactionalId};
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{StrBytes, VersionRange};
use uuid::Uuid;

/// The version of a message, and whether it is flexible (KIP-482).
#[derive(Clone, Copy)]
pub(super) struct Format {
    pub version: i16,
    pub flexible: bool,
}

impl Format {
    pub(super) fn new(version: i16, versions: VersionRange, flexible_since: i16) -> anyhow::Result<Format> {
        anyhow::ensure!((versions.min..=versions.max).contains(&version), "unsupported version {version}");
        Ok(Format { version, flexible: version >= flexible_since })
    }
}

/// The destination of encoded bytes. It is not generic, so that each encoder is compiled once.
pub(super) struct Output<'a> {
    pub format: Format,
    sink: &'a mut dyn FnMut(&[u8]),
}

impl Output<'_> {
    pub(super) fn end_structure(&mut self) {
        if self.format.flexible {
            self.put_u8(0);
        }
    }
}

impl Put for Output<'_> {
    fn put_slice(&mut self, bytes: &[u8]) {
        (self.sink)(bytes);
    }
}

/// The unread rest of a body. Decoded strings share the body's memory.
pub(super) struct Input<'a> {
    pub format: Format,
    body: &'a Bytes,
    reader: Reader<'a>,
}

impl Input<'_> {
    pub(super) fn end_structure(&mut self) -> Result<(), Cause> {
        self.reader.skip_tagged_fields(self.format.flexible).map_err(|error| error.cause)
    }
}

/// A value of the Kafka protocol.
pub(super) trait Field: Sized {
    fn write(&self, output: &mut Output<'_>);

    fn read(input: &mut Input<'_>) -> Result<Self, Cause>;
}

/// A whole message. [`message!`] implements the library's traits with it.
pub(super) trait Body: Sized {
    fn encode_body(&self, buf: &mut impl ByteBufMut, format: Format) -> anyhow::Result<()>;

    fn body_size(&self, format: Format) -> anyhow::Result<usize>;

    fn decode_body(buf: &mut impl ByteBuf, format: Format) -> anyhow::Result<Self>;
}

impl<T: Field> Body for T {
    fn encode_body(&self, buf: &mut impl ByteBufMut, format: Format) -> anyhow::Result<()> {
        self.write(&mut Output { format, sink: &mut |bytes| bytes::BufMut::put_slice(buf, bytes) });
        Ok(())
    }

    fn body_size(&self, format: Format) -> anyhow::Result<usize> {
        let mut size = 0;
        self.write(&mut Output { format, sink: &mut |bytes| size += bytes.len() });
        Ok(size)
    }

    fn decode_body(buf: &mut impl ByteBuf, format: Format) -> anyhow::Result<T> {
        let body = buf.peek_bytes(0..buf.remaining());
        let mut input = Input { format, body: &body, reader: Reader::new(&body) };
        let message = T::read(&mut input).map_err(anyhow::Error::msg)?;
        buf.advance(body.len() - input.reader.rest().len());
        Ok(message)
    }
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Field for $type {
            fn write(&self, output: &mut Output<'_>) {
                output.put_slice(&self.to_be_bytes());
            }

            fn read(input: &mut Input<'_>) -> Result<Self, Cause> {
                input.reader.array().map(Self::from_be_bytes)
            }
        }
    )*};
}
integers!(i8, i16, u16, i32, i64);

macro_rules! newtypes {
    ($($type:ty),*) => {$(
        impl Field for $type {
            fn write(&self, output: &mut Output<'_>) {
                self.0.write(output);
            }

            fn read(input: &mut Input<'_>) -> Result<Self, Cause> {
                Field::read(input).map(Self)
            }
        }
    )*};
}
newtypes!(BrokerId, GroupId, ProducerId, TopicName, TransactionalId);

impl Field for bool {
    fn write(&self, output: &mut Output<'_>) {
        output.put_u8(u8::from(*self));
    }

    fn read(input: &mut Input<'_>) -> Result<Self, Cause> {
        Ok(input.reader.i8()? != 0)
    }
}

impl Field for Uuid {
    fn write(&self, output: &mut Output<'_>) {
        output.put_slice(self.as_bytes());
    }

    fn read(input: &mut Input<'_>) -> Result<Self, Cause> {
        input.reader.uuid()
    }
}

impl Field for StrBytes {
    fn write(&self, output: &mut Output<'_>) {
        let flexible = output.format.flexible;
        wire::string(output, flexible, self);
    }

    fn read(input: &mut Input<'_>) -> Result<Self, Cause> {
        Option::<Self>::read(input)?.ok_or(Cause::Null)
    }
}

impl Field for Option<StrBytes> {
    fn write(&self, output: &mut Output<'_>) {
        let flexible = output.format.flexible;
        wire::nullable_string(output, flexible, self.as_deref());
    }

    fn read(input: &mut Input<'_>) -> Result<Self, Cause> {
        let Some(bytes) = input.reader.nullable_string_bytes(input.format.flexible)? else { return Ok(None) };
        StrBytes::from_utf8(input.body.slice_ref(bytes)).map(Some).map_err(|_| Cause::NotUtf8)
    }
}

impl Field for Option<GroupId> {
    fn write(&self, output: &mut Output<'_>) {
        let flexible = output.format.flexible;
        wire::nullable_string(output, flexible, self.as_ref().map(|id| id.as_str()));
    }

    fn read(input: &mut Input<'_>) -> Result<Self, Cause> {
        Ok(Option::<StrBytes>::read(input)?.map(GroupId))
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, output: &mut Output<'_>) {
        let flexible = output.format.flexible;
        wire::array_len(output, flexible, self.len());
        for element in self {
            element.write(output);
        }
    }

    fn read(input: &mut Input<'_>) -> Result<Self, Cause> {
        Option::<Self>::read(input)?.ok_or(Cause::Null)
    }
}

impl<T: Field> Field for Option<Vec<T>> {
    fn write(&self, output: &mut Output<'_>) {
        match self {
            Some(elements) => elements.write(output),
            None if output.format.flexible => output.put_u8(0),
            None => output.put_i32(-1),
        }
    }

    fn read(input: &mut Input<'_>) -> Result<Self, Cause> {
        let Some(len) = input.reader.nullable_array_len(input.format.flexible)? else { return Ok(None) };
        // The guard's memory bound assumes exactly this capacity.
        let mut elements = Vec::with_capacity(len as usize);
        for _ in 0..len {
            elements.push(T::read(input)?);
        }
        Ok(Some(elements))
    }
}

/// Implements [`Field`] for structs. Each lists its fields in wire order, with their versions unless all have them.
macro_rules! fields {
    ($($type:ty { $($field:ident $([$versions:pat])?),* $(,)? })*) => {$(
        impl codec::Field for $type {
            fn write(&self, output: &mut codec::Output<'_>) {
                $(if true $(&& matches!(output.format.version, $versions))? {
                    codec::Field::write(&self.$field, output);
                })*
                output.end_structure();
            }

            fn read(input: &mut codec::Input<'_>) -> Result<Self, crate::wire::Cause> {
                let mut value = Self::default();
                $(if true $(&& matches!(input.format.version, $versions))? {
                    value.$field = codec::Field::read(input)?;
                })*
                input.end_structure()?;
                Ok(value)
            }
        }
    )*};
}
pub(super) use fields;

/// Implements [`Field`] for structs that may be null. A byte in front is 1 if the struct follows, and otherwise -1.
macro_rules! nullable {
    ($($type:ty),*) => {$(
        impl codec::Field for Option<$type> {
            fn write(&self, output: &mut codec::Output<'_>) {
                let Some(value) = self else { return (-1i8).write(output) };
                1i8.write(output);
                value.write(output);
            }

            fn read(input: &mut codec::Input<'_>) -> Result<Self, crate::wire::Cause> {
                (i8::read(input)? >= 0).then(|| codec::Field::read(input)).transpose()
            }
        }
    )*};
}
pub(super) use nullable;

/// The given value, or else the type's default.
macro_rules! default {
    () => {
        Default::default()
    };
    ($value:expr) => {
        $value
    };
}
pub(super) use default;

/// Declares structs and their [`fields!`]. A field has the form `name [versions]: Type = default`.
macro_rules! structures {
    ($($name:ident {
        $($(#[$doc:meta])* $field:ident $([$versions:pat])?: $type:ty $(= $default:expr)?,)*
    })*) => {$(
        #[derive(Debug, Clone, PartialEq)]
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: codec::default!($($default)?),)* }
            }
        }

        codec::fields!($name { $($field $([$versions])?),* });
    )*};
}
pub(super) use structures;

/// Declares a wrapper of the library's message of the same name, with any new top-level fields.
macro_rules! wrapper {
    ($name:ident $(, $field:ident: $type:ty = $default:expr)*) => {
        #[derive(Debug, Clone, PartialEq)]
        pub struct $name {
            pub base: kafka_protocol::messages::$name,
            $(pub $field: $type,)*
        }

        impl From<kafka_protocol::messages::$name> for $name {
            fn from(base: kafka_protocol::messages::$name) -> Self {
                Self { base, $($field: $default,)* }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                kafka_protocol::messages::$name::default().into()
            }
        }

        impl std::ops::Deref for $name {
            type Target = kafka_protocol::messages::$name;

            fn deref(&self) -> &Self::Target {
                &self.base
            }
        }

        impl std::ops::DerefMut for $name {
            fn deref_mut(&mut self) -> &mut Self::Target {
                &mut self.base
            }
        }
    };
}
pub(super) use wrapper;

/// Declares a [`wrapper!`] for a message whose layout has not changed since a version that the library has.
macro_rules! unchanged {
    ($name:ident since $version:literal) => {
        codec::wrapper!($name);

        const _: () = {
            use codec::Format;
            use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
            use kafka_protocol::protocol::{Decodable, Encodable};

            impl codec::Body for $name {
                fn encode_body(&self, buf: &mut impl ByteBufMut, format: Format) -> anyhow::Result<()> {
                    self.base.encode(buf, format.version.min($version))
                }

                fn body_size(&self, format: Format) -> anyhow::Result<usize> {
                    self.base.compute_size(format.version.min($version))
                }

                fn decode_body(buf: &mut impl ByteBuf, format: Format) -> anyhow::Result<Self> {
                    Ok(Self { base: Decodable::decode(buf, format.version.min($version))? })
                }
            }
        };
    };
}
pub(super) use unchanged;

/// Implements the library's traits for a [`Body`]. With `=> Response` it is a request.
///
/// The form with `key` declares both messages of an API that the library lacks. All its versions are flexible.
macro_rules! message {
    (key $key:literal, $name:ident => $response:ident, $min:literal..=$max:literal) => {
        codec::message!(@traits $name, $min, $max, 0, |_| 2, $response, $key);
        codec::message!(@traits $response, $min, $max, 0, |_| 1);
    };
    ($name:ident $(=> $response:ty)?, $min:literal..=$max:literal, flexible since $flexible:literal) => {
        codec::message!(
            @traits $name, $min, $max, $flexible, kafka_protocol::messages::$name::header_version
            $(, $response, <kafka_protocol::messages::$name as protocol::Request>::KEY)?
        );
    };
    (@traits $name:ident, $min:literal, $max:literal, $flexible:literal, $header:expr $(, $response:ty, $key:expr)?) => {
        const _: () = {
            use codec::{Body, Format};
            use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
            use kafka_protocol::protocol::{self, HeaderVersion, Message, VersionRange};

            impl Message for $name {
                const VERSIONS: VersionRange = VersionRange { min: $min, max: $max };
                const DEPRECATED_VERSIONS: Option<VersionRange> = None;
            }

            impl HeaderVersion for $name {
                fn header_version(version: i16) -> i16 {
                    $header(version)
                }
            }

            impl protocol::Encodable for $name {
                fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> anyhow::Result<()> {
                    self.encode_body(buf, Format::new(version, Self::VERSIONS, $flexible)?)
                }

                fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                    self.body_size(Format::new(version, Self::VERSIONS, $flexible)?)
                }
            }

            impl protocol::Decodable for $name {
                fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> anyhow::Result<Self> {
                    Self::decode_body(buf, Format::new(version, Self::VERSIONS, $flexible)?)
                }
            }

            $(impl protocol::Request for $name {
                const KEY: i16 = $key;
                type Response = $response;
            })?
        };
    };
}
pub(super) use message;

#[cfg(test)]
mod tests {
    use crate::messages::{
        AddRaftVoterRequest, ApiVersionsRequest, OffsetCommitRequest, TxnOffsetCommitRequest,
    };
    use bytes::Bytes;
    use kafka_protocol::messages::{self as library, offset_commit_request::OffsetCommitRequestTopic};
    use kafka_protocol::protocol::{Decodable, Encodable};

    fn transcode<T: Decodable>(message: &impl Encodable, version: i16) -> T {
        let mut body = Vec::new();
        message.encode(&mut body, version).unwrap();
        body.push(7);
        let mut body = Bytes::from(body);
        let decoded = T::decode(&mut body, version).unwrap();
        assert_eq!(body[..], [7], "the bytes after the message stay unread");
        decoded
    }

    #[test]
    fn unknown_tagged_fields_are_skipped() {
        let request = |topic| library::OffsetCommitRequest::default().with_topics(vec![topic; 2]);
        let topic = OffsetCommitRequestTopic::default();
        let tagged = request(topic.clone().with_unknown_tagged_field(300, "inner".into()))
            .with_unknown_tagged_field(0, "outer".into());
        assert_eq!(transcode::<OffsetCommitRequest>(&tagged, 9).base, request(topic));
    }

    #[test]
    fn a_field_that_the_version_lacks_has_kafkas_default() {
        let versions: ApiVersionsRequest = transcode(&library::ApiVersionsRequest::default(), 4);
        assert_eq!((versions.node_id, versions.cluster_id), (-1, None));
        let commit: TxnOffsetCommitRequest = transcode(&library::TxnOffsetCommitRequest::default(), 2);
        assert_eq!((commit.generation_id, commit.group_instance_id), (-1, None));
        let voter: AddRaftVoterRequest = transcode(&library::AddRaftVoterRequest::default(), 0);
        assert!(voter.ack_when_committed);
    }
}

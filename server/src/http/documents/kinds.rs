//! The types of fields, and the macro that defines documents with them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Deref;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use raftkv_protocol::{Address, KeySpan, LeaseId, NodeName, Relation};
use serde::{Serialize, Serializer};
use utoipa::openapi::schema::{
    ArrayBuilder, KnownFormat, Object, ObjectBuilder, OneOfBuilder, Schema, SchemaFormat, SchemaType, Type,
};
use utoipa::openapi::{Ref, RefOr};

use super::super::number::Seconds;

/// Defines documents: their structs, schemas, and parsers (`request`) or serialisers (`answer`).
macro_rules! documents {
    ($($(#[$meta:meta])* $direction:ident $name:ident $(<$life:lifetime>)? {
        $($field:ident: $kind:ty = $about:literal,)*
    })*) => {$(
        $(#[$meta])*
        #[derive(Debug)]
        pub(in crate::http) struct $name $(<$life>)? {
            $(#[doc = $about] pub(in crate::http) $field: $kind,)*
        }

        impl $(<$life>)? Kind for $name $(<$life>)? {
            fn schema(_: &str, schemas: &mut Schemas) -> RefOr<Schema> {
                schemas.object(stringify!($name), |object, schemas| {
                    $(let object = <$kind>::describe(json_name!($field), $about, object, schemas);)*
                    object
                })
            }
        }

        $direction!($name $(<$life>)? { $($field: $kind,)* });
    )*};
}

/// Implements the parser of a request.
macro_rules! request {
    ($name:ident $(<$life:lifetime>)? { $($field:ident: $kind:ty,)* }) => {
        impl<'node $(: $life, $life)?> Parse<'node> for $name $(<$life>)? {
            fn parse(node: &'node Node, limits: &Limits) -> Read<Self> {
                let fields = node.fields(&[$((json_name!($field), <$kind>::IS_BYTES)),*])?;
                Ok($name { $($field: fields.read(json_name!($field), limits)?,)* })
            }
        }
    };
}

/// Implements the serialiser of an answer.
macro_rules! answer {
    ($name:ident $(<$life:lifetime>)? { $($field:ident: $kind:ty,)* }) => {
        impl $(<$life>)? Serialize for $name $(<$life>)? {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut map = serializer.serialize_map(None)?;
                $(let names = [stringify!($field), concat!(stringify!($field), "_base64")];
                if let Some(name) = self.$field.name(names) {
                    map.serialize_entry(name, &self.$field)?;
                })*
                map.end()
            }
        }
    };
}

/// The JSON name of a field: its own, except for `else`, which is a keyword.
macro_rules! json_name {
    (otherwise) => {
        "else"
    };
    ($field:ident) => {
        stringify!($field)
    };
}

pub(super) use {answer, documents, json_name, request};

/// The schemas in use, by name.
#[derive(Default)]
pub(in crate::http) struct Schemas(pub(in crate::http) BTreeMap<&'static str, Schema>);

impl Schemas {
    /// Adds an object with these fields, and returns a reference to it.
    pub(super) fn object(
        &mut self,
        name: &'static str,
        fields: impl FnOnce(ObjectBuilder, &mut Schemas) -> ObjectBuilder,
    ) -> RefOr<Schema> {
        if !self.0.contains_key(name) {
            // A placeholder, because objects can contain themselves.
            self.0.insert(name, Object::new().into());
            let object = fields(ObjectBuilder::new().schema_type(Type::Object), self);
            self.0.insert(name, object.build().into());
        }
        Ref::from_schema_name(name).into()
    }
}

/// A type of fields. It decides their form in JSON and in the description.
pub(in crate::http) trait Kind {
    /// The schema of a value with this description.
    fn schema(about: &str, schemas: &mut Schemas) -> RefOr<Schema>;

    /// Adds a field of this type to the schema of an object.
    fn describe(name: &str, about: &str, object: ObjectBuilder, schemas: &mut Schemas) -> ObjectBuilder {
        object.property(name, Self::schema(about, schemas)).required(name)
    }

    /// The name under which the field is written: the plain one, or the one with `_base64`. `None`: the field
    /// is left out.
    fn name(&self, [plain, _]: [&'static str; 2]) -> Option<&'static str> {
        Some(plain)
    }
}

/// The schema of a plain value. A number names its width, because generators of clients otherwise choose 32 bits.
pub(in crate::http) fn plain(kind: Type, about: &str) -> RefOr<Schema> {
    let width = match kind {
        Type::Integer => Some(KnownFormat::Int64),
        Type::Number => Some(KnownFormat::Double),
        _ => None,
    };
    let object = ObjectBuilder::new()
        .schema_type(kind)
        .format(width.map(SchemaFormat::KnownFormat));
    object.description(Some(about)).into()
}

/// The schema of a value that is one of these words.
pub(in crate::http) fn words(words: impl Iterator<Item = &'static str>, about: &str) -> RefOr<Schema> {
    let object = ObjectBuilder::new().schema_type(Type::String);
    object.enum_values(Some(words)).description(Some(about)).into()
}

macro_rules! plain_kinds {
    ($($kind:ty: $schema:ident,)*) => {$(
        impl Kind for $kind {
            fn schema(about: &str, _: &mut Schemas) -> RefOr<Schema> {
                plain(Type::$schema, about)
            }
        }
    )*};
}

plain_kinds! {
    u64: Integer,
    i64: Integer,
    bool: Boolean,
    Seconds: Number,
    str: String,
    String: String,
    NodeName: String,
    Address: String,
    LeaseId: String,
}

impl<T: Kind + ?Sized> Kind for &T {
    fn schema(about: &str, schemas: &mut Schemas) -> RefOr<Schema> {
        T::schema(about, schemas)
    }
}

impl<T: Kind> Kind for Box<T> {
    fn schema(about: &str, schemas: &mut Schemas) -> RefOr<Schema> {
        T::schema(about, schemas)
    }
}

impl<T: Kind> Kind for [T] {
    fn schema(about: &str, schemas: &mut Schemas) -> RefOr<Schema> {
        let items = ArrayBuilder::new().items(T::schema("An item.", schemas));
        items.description(Some(about)).into()
    }
}

impl<T: Kind> Kind for Vec<T> {
    fn schema(about: &str, schemas: &mut Schemas) -> RefOr<Schema> {
        <[T]>::schema(about, schemas)
    }
}

/// A field that can be missing. In requests, `null` has the same meaning.
impl<T: Kind> Kind for Option<T> {
    fn schema(about: &str, schemas: &mut Schemas) -> RefOr<Schema> {
        T::schema(about, schemas)
    }

    fn describe(name: &str, about: &str, object: ObjectBuilder, schemas: &mut Schemas) -> ObjectBuilder {
        let mut object = T::describe(name, about, object, schemas).build();
        object.required.retain(|required| required != name);
        object.into()
    }

    fn name(&self, names: [&'static str; 2]) -> Option<&'static str> {
        self.as_ref()?.name(names)
    }
}

/// A value that can be null.
#[derive(Clone, Copy, Debug, Serialize)]
pub(in crate::http) struct Nullable<T>(pub(in crate::http) Option<T>);

impl<T: Kind> Kind for Nullable<T> {
    fn schema(about: &str, schemas: &mut Schemas) -> RefOr<Schema> {
        match T::schema(about, schemas) {
            RefOr::T(Schema::Object(mut text)) => {
                text.schema_type = SchemaType::Array(vec![Type::String, Type::Null]);
                text.into()
            }
            object => {
                let null = ObjectBuilder::new().schema_type(Type::Null);
                let either = OneOfBuilder::new().item(object).item(null);
                either.description(Some(about)).into()
            }
        }
    }
}

/// A value that is written as its text.
#[derive(Clone, Copy, Debug)]
pub(in crate::http) struct Text<T>(pub(in crate::http) T);

impl<T> Kind for Text<T> {
    fn schema(about: &str, _: &mut Schemas) -> RefOr<Schema> {
        plain(Type::String, about)
    }
}

impl<T: Display> Serialize for Text<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// Values that are written as words.
pub(in crate::http) trait Words: Copy + PartialEq + 'static {
    const WORDS: [(&'static str, Self); 4];
}

impl Words for Relation {
    const WORDS: [(&'static str, Relation); 4] = [
        ("=", Relation::Equal),
        ("!=", Relation::NotEqual),
        ("<", Relation::Less),
        (">", Relation::Greater),
    ];
}

/// A value that is written as a word.
#[derive(Clone, Copy, Debug)]
pub(in crate::http) struct Word<T>(pub(in crate::http) T);

impl<T: Words> Kind for Word<T> {
    fn schema(about: &str, _: &mut Schemas) -> RefOr<Schema> {
        words(T::WORDS.into_iter().map(|(word, _)| word), about)
    }
}

impl<T: Words> Serialize for Word<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let word = T::WORDS.into_iter().find(|(_, value)| *value == self.0);
        word.map(|(word, _)| word).serialize(serializer)
    }
}

/// Bytes. Text has the name of the field; other bytes are written as base64 (standard alphabet, padded) under
/// the name with `_base64`. Requests may use either.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::http) enum Octets<'a> {
    Text(&'a str),
    Binary(Cow<'a, [u8]>),
}

impl<'a> Octets<'a> {
    pub(in crate::http) fn of(bytes: &'a [u8]) -> Octets<'a> {
        str::from_utf8(bytes).map_or(Octets::Binary(bytes.into()), Octets::Text)
    }
}

impl Deref for Octets<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Octets::Text(text) => text.as_bytes(),
            Octets::Binary(bytes) => bytes,
        }
    }
}

impl Kind for Octets<'_> {
    fn schema(about: &str, _: &mut Schemas) -> RefOr<Schema> {
        plain(Type::String, about)
    }

    fn describe(name: &str, about: &str, object: ObjectBuilder, _: &mut Schemas) -> ObjectBuilder {
        let in_base64 = format!("{about} In base64, for bytes that are not UTF-8.");
        let object = object.property(name, plain(Type::String, about));
        object.property(format!("{name}_base64"), plain(Type::String, &in_base64))
    }

    fn name(&self, [plain, in_base64]: [&'static str; 2]) -> Option<&'static str> {
        Some(match self {
            Octets::Text(_) => plain,
            Octets::Binary(_) => in_base64,
        })
    }
}

impl Serialize for Octets<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Octets::Text(text) => serializer.serialize_str(text),
            Octets::Binary(bytes) => serializer.collect_str(&Base64Display::new(bytes, &STANDARD)),
        }
    }
}

/// All keys with a prefix, which is given like [`Octets`].
impl Kind for KeySpan {
    fn schema(about: &str, schemas: &mut Schemas) -> RefOr<Schema> {
        Octets::schema(about, schemas)
    }

    fn describe(name: &str, about: &str, object: ObjectBuilder, schemas: &mut Schemas) -> ObjectBuilder {
        Octets::describe(name, about, object, schemas)
    }
}

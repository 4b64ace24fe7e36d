//! Macros that derive the Rust type, the protobuf encoding and the JSON form from one definition.

/// Defines messages. A field is `KIND name = TAG;`, with `as "Name"` before the semicolon if JSON spells it
/// differently. Alternatives of a `oneof` are plain fields, which have the same encoding. A message that consists
/// of them is written `Name: OneOf`.
macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident $(: $layout:ident)? { $($fields:tt)* })*) => {
        $(message!([$(#[$doc])* $name $($layout)? Message] [] $($fields)*);)*
    };
}

/// Replaces the kind of each field by its protobuf attribute, Rust type and JSON conversion.
macro_rules! message {
    ($head:tt $done:tt bool $($rest:tt)*) => { message!($head $done ((bool) bool, bool) $($rest)*); };
    ($head:tt $done:tt int64 $($rest:tt)*) => { message!($head $done ((int64) i64, i64) $($rest)*); };
    ($head:tt $done:tt uint32 $($rest:tt)*) => { message!($head $done ((uint32) u32, u32) $($rest)*); };
    ($head:tt $done:tt uint64 $($rest:tt)*) => { message!($head $done ((uint64) u64, u64) $($rest)*); };
    ($head:tt $done:tt string $($rest:tt)*) => { message!($head $done ((string) String, String) $($rest)*); };
    ($head:tt $done:tt bytes $($rest:tt)*) => {
        message!($head $done ((bytes = "bytes") bytes::Bytes, bytes::Bytes) $($rest)*);
    };
    ($head:tt $done:tt enum $of:ident $($rest:tt)*) => { message!($head $done ((int32) i32, $of) $($rest)*); };
    ($head:tt $done:tt repeated string $($rest:tt)*) => {
        message!($head $done ((string, repeated) Vec<String>, Vec<String>) $($rest)*);
    };
    ($head:tt $done:tt repeated bytes $($rest:tt)*) => {
        message!($head $done ((bytes = "bytes", repeated) Vec<bytes::Bytes>, Vec<bytes::Bytes>) $($rest)*);
    };
    ($head:tt $done:tt repeated enum $of:ident $($rest:tt)*) => {
        message!($head $done ((int32, repeated) Vec<i32>, Vec<$of>) $($rest)*);
    };
    ($head:tt $done:tt repeated $of:ident $($rest:tt)*) => {
        message!($head $done ((message, repeated) Vec<$of>, Vec<$of>) $($rest)*);
    };
    ($head:tt $done:tt $of:ident $($rest:tt)*) => {
        message!($head $done ((message, optional) Option<$of>, Option<$of>) $($rest)*);
    };
    ($head:tt [$($done:tt)*] $kind:tt $field:ident = $tag:tt; $($rest:tt)*) => {
        message!($head [$($done)* $kind $field $tag stringify!($field);] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $kind:tt $field:ident = $tag:tt as $json:literal; $($rest:tt)*) => {
        message!($head [$($done)* $kind $field $tag $json;] $($rest)*);
    };
    (
        [$(#[$doc:meta])* $name:ident $layout:ident $($default:ident)?]
        [$((($($protobuf:tt)*) $type:ty, $conversion:ty) $field:ident $tag:tt $json:expr;)*]
    ) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, prost::Message)]
        pub struct $name {
            $(
                #[doc = concat!("Field `", $json, "` of etcd's message.")]
                #[prost($($protobuf)*, tag = $tag)]
                pub $field: $type,
            )*
        }

        impl crate::Json for $name {
            fn write($name { $($field),* }: &$name, out: &mut String) {
                out.push('{');
                $(crate::json::write_field::<$type, $conversion>($json, $field, out);)*
                out.push('}');
            }

            fn read(json: &serde_json::Value) -> Result<$name, String> {
                json.as_object().ok_or("expected an object")?;
                Ok($name { $($field: crate::json::read_field::<$type, $conversion>(json, $json)?),* })
            }

            fn layout() -> crate::Layout {
                const FIELDS: &[crate::Field] = &[$(crate::Field {
                    name: $json,
                    tag: $tag,
                    layout: <$conversion as crate::Json<$type>>::layout,
                }),*];
                crate::Layout::$layout(FIELDS)
            }
        }
    };
}

/// Defines enums whose values count from 0, with their names in JSON.
macro_rules! enums {
    ($($(#[$doc:meta])* $name:ident { $($value:ident $json:literal),* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $(#[doc = concat!("Value `", $json, "` of etcd's enum.")] $value,)*
        }

        impl $name {
            /// Converts the number in a message; `None`: the value is unknown.
            #[must_use]
            pub fn of(number: i32) -> Option<$name> {
                [$($name::$value),*].get(usize::try_from(number).ok()?).copied()
            }
        }

        impl crate::Json<i32> for $name {
            fn write(number: &i32, out: &mut String) {
                match $name::of(*number) {
                    $(Some($name::$value) => out.push_str(stringify!($json)),)*
                    None => <i32 as crate::Json>::write(number, out),
                }
            }

            fn read(json: &serde_json::Value) -> Result<i32, String> {
                match json.as_str() {
                    $(Some($json) => Ok($name::$value as i32),)*
                    _ => <i32 as crate::Json>::read(json)
                        .map_err(|_| format!("expected one of {}", [$($json),*].join(", "))),
                }
            }
        }
    )*};
}

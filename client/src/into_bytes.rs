//! Conversion of keys and values to bytes.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

/// A key or value. Literals and owned types that implement `Into<Bytes>` are used without a copy. For every
/// other type of text or bytes, pass `&key`, which copies it.
///
/// This includes a `key: &str` that is not `'static`. Without the `&`, the compiler reports that "borrowed
/// data escapes".
/// ```
/// use raftkv_client::{Client, Error};
///
/// async fn rename(client: &Client, key: &str, name: String) -> Result<(), Error> {
///     client.set(&key, &name).await?;
///     client.set("last name", name).await?;
///     Ok(())
/// }
/// ```
/// The compiler infers `How`. It separates the two groups of types, so that functions that are generic over
/// `Into<Bytes>` can pass their arguments on.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a key or value",
    note = "pass text or bytes; convert other types first, for example with `.to_string()`"
)]
pub trait IntoBytes<How> {
    /// Converts a key or value.
    fn convert(value: Self) -> Bytes;
}

/// Marks types that implement `Into<Bytes>`.
#[derive(Debug)]
pub enum Moved {}

/// Marks types whose bytes are copied.
#[derive(Debug)]
pub enum Copied {}

impl<T: Into<Bytes>> IntoBytes<Moved> for T {
    fn convert(value: T) -> Bytes {
        value.into()
    }
}

// A list instead of `&impl AsRef<[u8]>`: a program's own type could be in both groups, which is ambiguous.
macro_rules! copied {
    ($($kind:ty),*) => {$(
        impl IntoBytes<Copied> for $kind {
            fn convert(value: Self) -> Bytes {
                Bytes::copy_from_slice(value[..].as_ref())
            }
        }
    )*};
}

copied!(&&str, &String, &Cow<'_, str>, &Box<str>, &Rc<str>, &Arc<str>);
copied!(Cow<'_, str>, Box<str>, Rc<str>, Arc<str>);
copied!(
    &&[u8],
    &Vec<u8>,
    &Bytes,
    &Cow<'_, [u8]>,
    &Box<[u8]>,
    &Rc<[u8]>,
    &Arc<[u8]>
);

impl<const N: usize> IntoBytes<Copied> for &[u8; N] {
    fn convert(value: Self) -> Bytes {
        Bytes::copy_from_slice(value)
    }
}

pub(crate) fn bytes<How>(value: impl IntoBytes<How>) -> Bytes {
    IntoBytes::convert(value)
}

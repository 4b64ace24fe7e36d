//! The structure of messages, by which requests are checked before they take memory.

/// The structure of a value.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Layout {
    /// A number, an enum, text or bytes.
    Scalar,
    /// A repeated field, with the layout of its elements.
    List(fn() -> Layout),
    /// A message.
    Message(&'static [Field]),
    /// A message of which at most one field is set.
    OneOf(&'static [Field]),
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    pub(crate) name: &'static str,
    pub(crate) tag: u64,
    pub(crate) layout: fn() -> Layout,
}

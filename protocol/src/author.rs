//! The name of the client that sent a write.

use std::sync::Arc;

/// Name of a client, as history records it. The node that has identified the client attaches it to the write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Author(Arc<str>);

impl Author {
    /// Maximum length of a recorded name, in bytes.
    pub const MAX_BYTES: usize = 255;

    /// Takes a name, up to the maximum length; `None` if it is empty.
    #[must_use]
    pub fn new(name: &str) -> Option<Author> {
        let name = &name[..name.floor_char_boundary(Author::MAX_BYTES)];
        (!name.is_empty()).then(|| Author(name.into()))
    }

    /// The name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0
    }
}

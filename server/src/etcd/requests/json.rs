//! The requests in a stream of the gateway. As in etcd, only the first has to be valid. Later text that is no request
//! is dropped with all that follows it, and the watches of the stream stay open.

use raftkv_etcd::{Code, Decoded, Documents, Message};

use crate::etcd::{Result, errors};

/// Splits the received bytes into requests.
pub(super) struct JsonRequests {
    /// `None` after invalid text.
    documents: Option<Documents>,
    max_bytes: usize,
    has_begun: bool,
}

impl JsonRequests {
    /// Creates a decoder for requests of up to `max_bytes`.
    pub(super) fn new(max_bytes: usize) -> JsonRequests {
        JsonRequests {
            documents: Some(Documents::new(max_bytes)),
            max_bytes,
            has_begun: false,
        }
    }

    pub(super) fn push(&mut self, data: &[u8]) {
        if let Some(documents) = &mut self.documents {
            documents.push(data);
        }
    }

    /// Number of received bytes that were not taken yet.
    pub(super) fn len(&self) -> usize {
        self.documents.as_ref().map_or(0, Documents::len)
    }

    /// Takes the next request; `None`: there is no complete one.
    pub(super) fn pop<M: Message>(&mut self) -> Result<Option<Decoded<M>>> {
        let Some(documents) = &mut self.documents else {
            return Ok(None);
        };
        let decoded = match documents.pop() {
            Ok(None) => return Ok(None),
            Ok(Some(text)) => Decoded::from_json(&text),
            Err(too_large) if documents.len() >= self.max_bytes => return Err(too_large),
            Err(no_object) => Err(no_object),
        };
        if decoded.is_err() && self.has_begun {
            self.documents = None;
            return Ok(None);
        }
        self.has_begun = true;
        decoded.map(Some)
    }

    /// Checks that the body has not ended within its first request.
    pub(super) fn finish(&self) -> Result<()> {
        if self.has_begun || self.len() == 0 {
            return Ok(());
        }
        Err(errors::own(
            Code::InvalidArgument,
            "invalid JSON: the body ends within a request",
        ))
    }
}

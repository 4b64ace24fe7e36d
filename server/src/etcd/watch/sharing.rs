//! Responses whose events are encoded once for all watches that receive them.
//!
//! The events are the last field in both encodings. So a response is a head with header and id, and a body that is
//! the same for all. Streams with one watch each also agree in the head, and send the same bytes.

use std::sync::Arc;

use bytes::BytesMut;
use prost::Message;
use raftkv_etcd::messages::WatchResponse;
use raftkv_etcd::write_frame;

use super::translate;
use crate::etcd::outgoing::{Outgoing, Prepared, Style, line};
use crate::etcd::reply::Encoding;
use crate::workers::{Form, SharedPart};

/// Length of the compression flag and the size before a message of gRPC.
const PREFIX_BYTES: usize = 5;

/// The end of a line of the gateway, after the last field of the response.
const LINE_END: &str = "}}\n";

/// A response of a stream of watches.
pub(in crate::etcd) struct Unsent {
    pub(super) response: WatchResponse,
    /// Its events, if they are shared. The response then has a header and no events of its own.
    pub(super) events: Option<Arc<SharedPart>>,
}

impl From<WatchResponse> for Unsent {
    fn from(response: WatchResponse) -> Unsent {
        Unsent {
            response,
            events: None,
        }
    }
}

impl Outgoing for Unsent {
    type Message = WatchResponse;

    fn prepare(self, style: Style) -> Prepared<WatchResponse> {
        let Unsent { response, events } = self;
        let Some(shared) = events else {
            return Prepared::Message(response);
        };
        let (form, mut head) = head_of(&response, style.encoding);
        let encoded = shared.encoded(form, || {
            let events = shared.part.events.iter();
            let whole = WatchResponse {
                events: events
                    .map(|event| translate::event(event.clone(), None))
                    .collect(),
                ..response
            };
            (encode(&whole, style.encoding), head.len())
        });
        if style.encoding == Encoding::Grpc {
            let length = head.len() - PREFIX_BYTES + encoded.message.len() - encoded.head_bytes;
            let length = u32::try_from(length).expect("messages are limited to less than 4 GiB");
            head[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        }
        match head == encoded.message[..encoded.head_bytes] {
            true => Prepared::encoded(Vec::new(), encoded.message.clone(), style),
            false => Prepared::encoded(head, encoded.message.slice(encoded.head_bytes..), style),
        }
    }
}

/// The encoding of a response up to its events. The size in the prefix of gRPC is still missing.
fn head_of(response: &WatchResponse, encoding: Encoding) -> (Form, Vec<u8>) {
    match encoding {
        Encoding::Grpc => {
            let mut head = Vec::with_capacity(PREFIX_BYTES + response.encoded_len());
            head.resize(PREFIX_BYTES, 0);
            response.encode(&mut head).expect("the buffer grows");
            (Form::Grpc, head)
        }
        Encoding::Json => {
            let mut head = line(response);
            head.truncate(head.len() - LINE_END.len());
            (Form::Gateway, head.into())
        }
    }
}

fn encode(response: &WatchResponse, encoding: Encoding) -> Vec<u8> {
    match encoding {
        Encoding::Grpc => {
            let mut frame = BytesMut::new();
            write_frame(&mut frame, response);
            frame.into()
        }
        Encoding::Json => line(response).into(),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftkv_etcd::messages::ResponseHeader;
    use raftkv_protocol::{KeyValue, PartKind, Record, Revision, WatchEvent, WatchPart};

    use super::*;
    use crate::workers::SharedParts;

    fn part(value_bytes: usize) -> Arc<SharedPart> {
        let record = Record {
            value: vec![7; value_bytes].into(),
            create_revision: Revision(2),
            mod_revision: Revision(3),
            version: 2,
            lease: None,
        };
        let event = WatchEvent::Put {
            previous: Some(record.clone()),
            kv: KeyValue {
                key: "k".into(),
                record,
            },
        };
        let part = WatchPart {
            kind: PartKind::Changes,
            through: Revision(3),
            events: vec![event; 2],
        };
        SharedParts::default().share(&part, 0)
    }

    /// Checks that a watch gets the bytes of its own response, and returns those that were not copied.
    fn sent(shared: &Arc<SharedPart>, watch_id: i64, style: Style) -> Option<Bytes> {
        let mut response = WatchResponse {
            header: Some(ResponseHeader::default()),
            watch_id,
            ..WatchResponse::default()
        };
        let unsent = Unsent {
            response: response.clone(),
            events: Some(shared.clone()),
        };
        let mut own = BytesMut::new();
        let rest = unsent.prepare(style).write(style.encoding, &mut own);
        let events = shared.part.events.iter();
        response.events = events
            .map(|event| translate::event(event.clone(), None))
            .collect();
        assert!(
            [&own[..], rest.as_deref().unwrap_or_default()].concat() == encode(&response, style.encoding)
        );
        let may_split = style.encoding == Encoding::Grpc && !style.is_whole;
        assert!(may_split || own.is_empty() || rest.is_none());
        rest
    }

    #[test]
    fn each_watch_gets_its_own_response_from_the_same_memory() {
        for encoding in [Encoding::Grpc, Encoding::Json] {
            for (is_whole, first_id) in [(false, 0), (false, 300), (true, 5)] {
                let (style, large, small) = (Style { encoding, is_whole }, part(10_000), part(10));
                let memory = sent(&large, first_id, style).unwrap().as_ptr_range();
                for id in [0, 5, 300, i64::MAX] {
                    sent(&small, id, style);
                    let is_shared = id == first_id || (encoding == Encoding::Grpc && !is_whole);
                    let end = sent(&large, id, style).map(|rest| rest.as_ptr_range().end);
                    assert_eq!(
                        end,
                        is_shared.then_some(memory.end),
                        "{style:?}, {first_id}, {id}"
                    );
                }
            }
        }
    }
}

//! Round trips: decoding returns the encoded message and rejects extra bytes.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use raftkv_protocol::{
    Answer, Limits, PeerMessage, ProtocolError, RequestId, decode_handshake_reply, decode_hello, decode_peer,
    decode_request, decode_response, encode_handshake_reply, encode_hello, encode_peer, encode_request,
    encode_response,
};

use crate::body;
use crate::messages::{CONTEXT, handshake_reply, hello, node_message, peer_message, request, response};

/// The body with an extra byte.
fn longer(body: &Bytes) -> Bytes {
    let mut longer = BytesMut::from(&body[..]);
    longer.extend_from_slice(&[0]);
    longer.freeze()
}

proptest! {
    #[test]
    fn hellos_and_later_versions_may_append(hello in hello()) {
        let body = body(|out| encode_hello(out, &hello));
        prop_assert_eq!(decode_hello(&body), Ok(hello.clone()));
        prop_assert_eq!(decode_hello(&longer(&body)), Ok(hello));
    }

    #[test]
    fn handshake_replies_and_later_versions_may_append(reply in handshake_reply()) {
        let body = body(|out| encode_handshake_reply(out, &reply));
        prop_assert_eq!(decode_handshake_reply(&body), Ok(reply.clone()));
        prop_assert_eq!(decode_handshake_reply(&longer(&body)), Ok(reply));
    }

    #[test]
    fn messages_between_nodes(message in peer_message()) {
        let body = body(|out| encode_peer(out, &message));
        prop_assert_eq!(decode_peer(body.clone()), Ok(message.clone()));
        let refused = decode_peer(longer(&body)).is_err();
        prop_assert!(refused, "an extra byte after {message:?} was accepted");
    }

    #[test]
    fn reports_between_nodes(message in node_message()) {
        let body = body(|out| encode_peer(out, &message));
        prop_assert_eq!(decode_peer(body.clone()), Ok(message));
        prop_assert!(decode_peer(longer(&body)).is_err());
        prop_assert!(decode_peer(body.slice(..body.len() - 1)).is_err());
    }

    #[test]
    fn requests(request in request(), id: u64, timeout_ms: u32) {
        let body = body(|out| encode_request(out, RequestId(id), timeout_ms, &request));
        let decoded = decode_request(body, &Limits::default()).unwrap();
        prop_assert_eq!((decoded.id, decoded.timeout_ms), (RequestId(id), timeout_ms));
        prop_assert_eq!(decoded.request, Ok(request));
    }

    #[test]
    fn answers(response in response(), id: u64) {
        let body = body(|out| encode_response(out, RequestId(id), &response));
        prop_assert_eq!(decode_response(body.clone(), &CONTEXT), Ok((RequestId(id), response.clone())));
        let decoded = decode_response(longer(&body), &CONTEXT);
        if let Ok(Answer::Found(_) | Answer::Read { record: Some(_), .. } | Answer::Backup(_)) = response.outcome {
            prop_assert!(decoded.is_ok(), "an extra byte belongs to the value or chunk");
        } else {
            let refused = matches!(decoded, Err(ProtocolError::TrailingBytes { count: 1, .. }));
            prop_assert!(refused, "an extra byte after {response:?} was accepted");
        }
    }

    #[test]
    fn a_message_cut_short_is_refused(message in peer_message(), cut: prop::sample::Index) {
        let body = body(|out| encode_peer(out, &message));
        let cut = cut.index(body.len());
        let decoded: Result<PeerMessage, ProtocolError> = decode_peer(body.slice(..cut));
        prop_assert!(decoded.is_err());
    }
}

//! The parsers with their properties and valid inputs. The tests of the server include this file, too.

// The filter is private to the server, and depends on nothing else in it.
#[path = "../../../server/src/http/authority.rs"]
mod authority;
#[path = "../../../server/src/http/hpack.rs"]
mod hpack;

use bytes::{Bytes, BytesMut};
use raftkv_etcd::messages::{TxnRequest, WatchRequest};
use raftkv_etcd::{Decoded, Documents, Frames, Message};
use raftkv_etcd_data::{Database, Log};
use raftkv_protocol::{
    self as native, ConnectionContext, FRAME_HEADER_BYTES, FrameDecoder, HistoryEpoch, Limits, NodeId,
};
use raftkv_server::testing::Access;
use raftkv_store::StoreNumber;
use raftkv_store::snapshot::{BackupFile, Receiver};
use tokio_util::codec::Decoder;

pub(crate) struct Target {
    /// Returns whether the input was accepted. Panics if a property does not hold.
    pub(crate) check: fn(&[u8]) -> bool,
    pub(crate) seeds: Vec<Vec<u8>>,
}

const TXN: &[u8] = br#"{"compare":[{"key":"aw==","target":"MOD","modRevision":1.5e3}],"success":[
{"request_put":{"key":"aw","value":"-_8=","lease":"7","new":[{}]}},{"request_txn":{"failure":[
{"request_range":{"key":"aw==","limit":-1,"keys_only":true}},{"request_delete_range":{"key":null}}]}}]}"#;
const WATCH: &[u8] = br#"{"create_request":{"key":"aw==","filters":["NOPUT",1]}} {"progress_request":{}}"#;
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\
\0\0\x08\x01\x04\0\0\0\x01\x83\x86\x45\x01/\x41\x01#\0\0\x06\x01\x04\0\0\0\x03\x83\x87\xff\x01\x41\0";
const ACCESS: &[u8] =
    b"# comment\nalice read,write app/ a%20b\nops admin\n* read public/\nbob read *\nalice token \
sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08 expires=2030-01-31T12:00:00Z\n";

pub(crate) fn named(name: &str) -> Target {
    let (check, seeds): (fn(&[u8]) -> bool, _) = match name {
        "native" => (native_frames, golden_messages()),
        "grpc" => (
            |input| grpc::<TxnRequest>(input) | grpc::<WatchRequest>(input),
            vec![grpc_seed::<TxnRequest>(TXN), grpc_seed::<WatchRequest>(WATCH)],
        ),
        "gateway" => (
            |input| gateway::<TxnRequest>(input) | gateway::<WatchRequest>(input),
            vec![TXN.into(), WATCH.into()],
        ),
        "authority" => (authority_filter, vec![HTTP2.into()]),
        "access" => (access_file, vec![ACCESS.into()]),
        "backup" => (backup, vec![include_bytes!("../seeds/backup").into()]),
        "etcd-database" => (etcd_database, vec![include_bytes!("../seeds/etcd.db").into()]),
        "etcd-log" => (etcd_log, vec![include_bytes!("../seeds/etcd.wal").into()]),
        _ => panic!("no target is named {name}"),
    };
    Target { check, seeds }
}

/// Runs a parser with reads of several sizes, which must not change its result.
fn in_any_pieces<T: PartialEq + std::fmt::Debug>(
    input: &[u8],
    parse: impl Fn(std::slice::Chunks<'_, u8>) -> T,
) -> T {
    let whole = parse(input.chunks(usize::MAX));
    assert_eq!(parse(input.chunks(1 + input.len() % 13)), whole);
    whole
}

fn golden_messages() -> Vec<Vec<u8>> {
    let lines = include_str!("../../../protocol/tests/wire/golden_v1.txt").lines();
    let bytes = |line: &str| {
        let hex = line.split_once(' ')?.1;
        (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok())
            .collect()
    };
    lines.filter_map(bytes).collect()
}

fn native_frames(input: &[u8]) -> bool {
    for decoder in [FrameDecoder::new, FrameDecoder::awaiting_handshake] {
        in_any_pieces(input, |pieces| {
            let (mut decoder, mut buffer, mut frames) = (decoder(1 << 20), BytesMut::new(), Vec::new());
            for piece in pieces {
                buffer.extend_from_slice(piece);
                frames.extend(std::iter::from_fn(|| decoder.decode(&mut buffer).ok()?));
            }
            frames
        });
    }
    // No mutation has the right checksum, so the body is decoded without it.
    let body = Bytes::copy_from_slice(input.get(FRAME_HEADER_BYTES..).unwrap_or_default());
    let (limits, context) = (
        Limits::default(),
        ConnectionContext {
            cluster: None,
            node: NodeId(1),
            epoch: HistoryEpoch(1),
        },
    );
    let request = |body| native::decode_request(body, &limits).ok()?.request.ok();
    let decoded = request(body.clone());
    if let Some(decoded) = &decoded {
        let mut frame = BytesMut::new();
        native::encode_request(&mut frame, native::RequestId(1), 0, decoded);
        assert_eq!(
            request(frame.freeze().slice(FRAME_HEADER_BYTES..)).as_ref(),
            Some(decoded)
        );
    }
    decoded.is_some()
        | native::CheckedCommand::from_client(Bytes::copy_from_slice(input), &limits).is_ok()
        | native::decode_hello(&body).is_ok()
        | native::decode_handshake_reply(&body).is_ok()
        | native::decode_peer(body.clone()).is_ok()
        | native::decode_response(body, &context).is_ok()
}

fn grpc_seed<M: Message>(json: &[u8]) -> Vec<u8> {
    let mut frame = BytesMut::new();
    raftkv_etcd::write_frame(
        &mut frame,
        &Decoded::<M>::from_json(json).expect("a valid seed").message,
    );
    frame.repeat(2)
}

fn round_trip<M: Message + PartialEq>(message: &M) {
    let mut json = String::new();
    M::write(message, &mut json);
    for again in [
        Decoded::<M>::from_json(json.as_bytes()),
        Decoded::from_protobuf(message.encode_to_vec().into()),
    ] {
        assert!(again.expect(&json).message == *message, "{json}");
    }
}

fn grpc<M: Message + PartialEq>(input: &[u8]) -> bool {
    let messages = in_any_pieces(input, |pieces| {
        let (mut frames, mut messages) = (Frames::new(1 << 20), Vec::new());
        for piece in pieces {
            frames.push(piece);
            messages.extend(std::iter::from_fn(|| Some(frames.pop_payload().ok()??.bytes)));
        }
        messages
    });
    let decoded = messages.into_iter().flat_map(Decoded::<M>::from_protobuf);
    decoded.inspect(|decoded| round_trip(&decoded.message)).count() > 0
}

fn gateway<M: Message + PartialEq>(mut input: &[u8]) -> bool {
    let objects = in_any_pieces(input, |pieces| {
        let (mut documents, mut objects) = (Documents::new(input.len() + 1), Vec::new());
        for piece in pieces {
            documents.push(piece);
            objects.extend(std::iter::from_fn(|| documents.pop().ok()?));
        }
        objects
    });
    let mut objects = objects.iter();
    while let Ok(decoded) = Decoded::<M>::from_json(input) {
        let parsed = input[..decoded.encoded_bytes].trim_ascii_start();
        assert_eq!(objects.next().map(|object| &object[..]), Some(parsed));
        round_trip(&decoded.message);
        assert_eq!(input[decoded.encoded_bytes - 1], b'}');
        input = &input[decoded.encoded_bytes..];
    }
    input.is_empty()
}

fn authority_filter(input: &[u8]) -> bool {
    let filtered = |pieces: std::slice::Chunks<'_, u8>| {
        let (mut filter, mut output) = (authority::AuthorityFilter::default(), Vec::new());
        for piece in pieces {
            output.extend(&piece[..filter.pass(piece)]);
            output.extend(filter.take(usize::MAX));
        }
        (output, filter.is_http2())
    };
    let (output, is_http2) = in_any_pieces(input, filtered);
    assert_eq!(is_http2, input.starts_with(&HTTP2[..24]));
    assert!(output.len() <= input.len() && (is_http2 || output == input));
    assert!(other_frames(input).starts_with(&other_frames(&output)));
    !input.starts_with(&output)
}

/// The bytes of the frames of a connection that are no part of a header block.
fn other_frames(connection: &[u8]) -> Vec<u8> {
    let (mut others, mut rest) = (Vec::new(), connection.get(24..).unwrap_or_default());
    while let [high, middle, low, kind, ..] = *rest {
        let length = 9 + u32::from_be_bytes([0, high, middle, low]) as usize;
        let (frame, after) = rest.split_at(length.min(rest.len()));
        if ![1, 9].contains(&kind) {
            others.extend(frame);
        }
        rest = after;
    }
    others
}

fn access_file(input: &[u8]) -> bool {
    let parsed = Access::parse(input);
    match &parsed {
        Ok(access) => {
            assert!(!access.of(None).is_administrator() && access.of(None).write_prefixes().is_empty())
        }
        Err((line, _)) => assert!(*line <= input.split(|byte| *byte == b'\n').count()),
    }
    parsed.is_ok()
}

fn etcd_database(input: &[u8]) -> bool {
    let read = || {
        let mut database = Database::open(std::io::Cursor::new(input))?;
        database.check()?;
        let mut changes = database.changes()?;
        while let Some(batch) = changes.next_batch()? {
            native::CheckedCommand::new(&native::Command::Replay(batch.replay()), &Limits::default())
                .expect("a checked database has only valid changes");
        }
        database.leases()?;
        database.users()?;
        database.members()?;
        database.enabled_auth()
    };
    read().is_ok()
}

fn etcd_log(input: &[u8]) -> bool {
    let log = Log::read_files(vec![input], 1);
    log.inspect(|log| {
        assert!(
            log.unapplied
                .iter()
                .flatten()
                .is_sorted_by(|one, next| one.index < next.index)
        )
    })
    .is_ok()
}

fn backup(input: &[u8]) -> bool {
    // Correct checksums let mutations reach the decoders of rows and history.
    let mut file = input.to_vec();
    let mut parts = file.get_mut(36..).unwrap_or_default();
    while let Some((length, rest)) = parts.split_first_chunk_mut()
        && let Some((part, rest)) = rest.split_at_mut_checked(u32::from_le_bytes(*length) as usize)
        && let Some((checksum, content)) = part.split_first_chunk_mut()
    {
        *checksum = crc32c::crc32c(content).to_le_bytes();
        parts = rest;
    }
    let mut is_restored = false;
    if let Ok(backup) = BackupFile::open(&file[..]) {
        super::with_store(|base, disk| {
            let receiver = Receiver::begin(base, disk, StoreNumber::FIRST, backup.last());
            is_restored = backup.read_into(receiver.expect("an empty store")).is_ok();
        });
    }
    is_restored
}

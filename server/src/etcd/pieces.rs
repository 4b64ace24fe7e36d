//! Encodes a large response piece by piece, so that other calls are served in between and the response is never in
//! memory twice. The pieces add up to the usual protobuf or JSON.

use std::any::Any;
use std::collections::VecDeque;
use std::mem::take;
use std::vec::IntoIter;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{BufMut, Bytes};
use prost::Message as _;
use raftkv_etcd::Message;
use raftkv_etcd::messages::{
    DeleteRangeResponse, KeyValue, PutResponse, RangeResponse, ResponseOp, TxnResponse,
};

use super::reply::Encoding;

/// Size at which a piece ends. It is a multiple of 3, so that the pieces of a value join in base64.
const PIECE_BYTES: usize = 63 << 10;

/// Protobuf's wire type of messages and bytes.
const LENGTH_DELIMITED: u8 = 2;

/// The rest of a response.
#[derive(Clone)]
pub(super) struct Pieces {
    encoding: Encoding,
    steps: VecDeque<Step>,
    /// The last byte of the previous piece.
    last: Option<u8>,
}

#[derive(Clone)]
enum Step {
    /// The beginning of a field or list element. JSON needs a comma before it, unless it is the first one.
    Begin(Vec<u8>),
    /// Text of JSON that closes a value.
    End(&'static str),
    /// A large value. gRPC sends it without a copy.
    Value(Bytes),
    /// The elements of a list, with the tag of its field.
    Records(u8, IntoIter<KeyValue>),
    Results(u8, IntoIter<ResponseOp>),
}

impl Pieces {
    /// Takes the content of a response of `length` bytes in protobuf; `None`: it is of a kind without records.
    pub(super) fn of(response: &mut dyn Any, length: u32, encoding: Encoding) -> Option<Pieces> {
        let mut plan = Plan::new(encoding);
        plan.begin([&[0][..], &length.to_be_bytes()].concat(), || "{".into());
        if let Some(range) = response.downcast_mut() {
            plan.range(take(range));
        } else if let Some(txn) = response.downcast_mut() {
            plan.txn(take(txn));
        } else if let Some(put) = response.downcast_mut() {
            plan.put(take(put));
        } else {
            plan.delete(take(response.downcast_mut()?));
        }
        plan.end("}");
        Some(Pieces {
            encoding,
            steps: plan.steps.into(),
            last: None,
        })
    }

    fn begin(&self, out: &mut Vec<u8>, bytes: &[u8]) {
        let last = out.last().copied().or(self.last);
        if self.encoding == Encoding::Json && !matches!(last, None | Some(b'{' | b'[')) {
            out.push(b',');
        }
        out.put_slice(bytes);
    }

    fn write_record(&self, out: &mut Vec<u8>, tag: u8, record: &KeyValue) {
        match self.encoding {
            Encoding::Grpc => {
                out.push(key(tag));
                record.encode_length_delimited(out).expect("the buffer grows");
            }
            Encoding::Json => self.begin(out, json(record).as_bytes()),
        }
    }

    /// Inserts the steps for one element before the rest of its list.
    fn expand(&mut self, rest: Step, element: impl FnOnce(&mut Plan)) {
        let mut plan = Plan::new(self.encoding);
        element(&mut plan);
        for step in plan.steps.into_iter().chain([rest]).rev() {
            self.steps.push_front(step);
        }
    }

    /// Does some of the work of a step. Returns a piece that needs no buffer.
    fn run(&mut self, step: Step, out: &mut Vec<u8>) -> Option<Bytes> {
        match step {
            Step::Begin(bytes) => self.begin(out, &bytes),
            Step::End(text) => out.put_slice(text.as_bytes()),
            Step::Value(mut value) => {
                let piece = value.split_to(value.len().min(PIECE_BYTES));
                if !value.is_empty() {
                    self.steps.push_front(Step::Value(value));
                }
                match self.encoding {
                    Encoding::Grpc => return Some(piece),
                    Encoding::Json => out.put_slice(STANDARD.encode(piece).as_bytes()),
                }
            }
            Step::Records(tag, mut records) => {
                let record = records.next()?;
                if is_large(&record) {
                    self.expand(Step::Records(tag, records), |plan| {
                        plan.message(tag, None, record, Plan::record);
                    });
                } else {
                    self.write_record(out, tag, &record);
                    self.steps.push_front(Step::Records(tag, records));
                }
            }
            Step::Results(tag, mut results) => {
                let result = results.next()?;
                self.expand(Step::Results(tag, results), |plan| {
                    plan.message(tag, None, result, Plan::result);
                });
            }
        }
        None
    }
}

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut out = Vec::new();
        while out.len() < PIECE_BYTES {
            let is_value = |step: &mut Step| matches!(step, Step::Value(_));
            let Some(step) = self.steps.pop_front_if(|step| out.is_empty() || !is_value(step)) else {
                break;
            };
            if matches!(step, Step::Records(..)) && out.capacity() < PIECE_BYTES {
                // Room for the record that crosses the limit.
                out.reserve(PIECE_BYTES * 5 / 4);
            }
            if let Some(shared) = self.run(step, &mut out) {
                return Some(shared);
            }
        }
        self.last = Some(*out.last()?);
        Some(out.into())
    }
}

fn is_large(record: &KeyValue) -> bool {
    record.value.len() >= PIECE_BYTES
}

/// The first byte of a field with a tag below 16.
fn key(tag: u8) -> u8 {
    tag << 3 | LENGTH_DELIMITED
}

fn field_start(tag: u8, length: usize) -> Vec<u8> {
    let mut start = vec![key(tag)];
    prost::encode_length_delimiter(length, &mut start).expect("the buffer grows");
    start
}

fn json<M: Message>(message: &M) -> String {
    let mut text = String::new();
    M::write(message, &mut text);
    text
}

/// Divides messages into steps. The fields before and after a large one are encoded as messages of their own.
struct Plan {
    encoding: Encoding,
    steps: Vec<Step>,
}

impl Plan {
    fn new(encoding: Encoding) -> Plan {
        Plan {
            encoding,
            steps: Vec::new(),
        }
    }

    fn begin(&mut self, protobuf: Vec<u8>, json: impl FnOnce() -> String) {
        self.steps.push(Step::Begin(match self.encoding {
            Encoding::Grpc => protobuf,
            Encoding::Json => json().into(),
        }));
    }

    fn end(&mut self, json: &'static str) {
        if self.encoding == Encoding::Json {
            self.steps.push(Step::End(json));
        }
    }

    fn fields(&mut self, message: &impl Message) {
        if message.encoded_len() > 0 {
            self.begin(message.encode_to_vec(), || {
                let object = json(message);
                object[1..object.len() - 1].into()
            });
        }
    }

    /// Adds a message as a field, or without a name as the element of a list.
    fn message<M: Message>(&mut self, tag: u8, name: Option<&str>, message: M, content: fn(&mut Plan, M)) {
        self.begin(field_start(tag, message.encoded_len()), || {
            name.map_or_else(|| "{".into(), |name| format!("\"{name}\":{{"))
        });
        content(self, message);
        self.end("}");
    }

    fn optional<M: Message>(&mut self, tag: u8, name: &str, message: Option<M>, content: fn(&mut Plan, M)) {
        if let Some(message) = message {
            self.message(tag, Some(name), message, content);
        }
    }

    fn list<M>(&mut self, tag: u8, name: &str, elements: Vec<M>, step: fn(u8, IntoIter<M>) -> Step) {
        if !elements.is_empty() {
            self.begin(Vec::new(), || format!("\"{name}\":["));
            self.steps.push(step(tag, elements.into_iter()));
            self.end("]");
        }
    }

    fn record(&mut self, mut record: KeyValue) {
        if !is_large(&record) {
            return self.fields(&record);
        }
        let (value, lease) = (take(&mut record.value), take(&mut record.lease));
        self.fields(&record);
        self.begin(field_start(5, value.len()), || "\"value\":\"".into());
        self.steps.push(Step::Value(value));
        self.end("\"");
        self.fields(&KeyValue {
            lease,
            ..KeyValue::default()
        });
    }

    fn range(&mut self, mut range: RangeResponse) {
        self.fields(&RangeResponse {
            header: range.header.take(),
            ..RangeResponse::default()
        });
        self.list(2, "kvs", take(&mut range.kvs), Step::Records);
        self.fields(&range);
    }

    fn put(&mut self, mut put: PutResponse) {
        let previous = put.prev_kv.take();
        self.fields(&put);
        self.optional(2, "prev_kv", previous, Plan::record);
    }

    fn delete(&mut self, mut delete: DeleteRangeResponse) {
        let previous = take(&mut delete.prev_kvs);
        self.fields(&delete);
        self.list(3, "prev_kvs", previous, Step::Records);
    }

    fn txn(&mut self, mut txn: TxnResponse) {
        let results = take(&mut txn.responses);
        self.fields(&txn);
        self.list(3, "responses", results, Step::Results);
    }

    fn result(&mut self, result: ResponseOp) {
        let ResponseOp {
            response_range,
            response_put,
            response_delete_range,
            response_txn,
        } = result;
        self.optional(1, "response_range", response_range, Plan::range);
        self.optional(2, "response_put", response_put, Plan::put);
        self.optional(3, "response_delete_range", response_delete_range, Plan::delete);
        self.optional(4, "response_txn", response_txn, Plan::txn);
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use fastrand::Rng;
    use raftkv_etcd::messages::{Done, ResponseHeader};
    use raftkv_etcd::write_frame;

    use super::*;

    fn header(rng: &mut Rng) -> Option<ResponseHeader> {
        rng.bool().then(|| ResponseHeader {
            revision: rng.i64(0..2),
            ..ResponseHeader::default()
        })
    }

    fn record(rng: &mut Rng) -> KeyValue {
        let sizes = [
            0,
            1,
            4000,
            20_000,
            PIECE_BYTES - 1,
            PIECE_BYTES,
            2 * PIECE_BYTES + 1,
        ];
        KeyValue {
            key: vec![b'k'; rng.usize(0..2)].into(),
            version: rng.i64(0..2),
            value: vec![rng.u8(..); sizes[rng.usize(..sizes.len())]].into(),
            lease: rng.i64(0..2),
            ..KeyValue::default()
        }
    }

    fn records(rng: &mut Rng) -> Vec<KeyValue> {
        (0..rng.usize(0..4)).map(|_| record(rng)).collect()
    }

    fn result(rng: &mut Rng) -> ResponseOp {
        let (mut result, header) = (ResponseOp::default(), header(rng));
        match rng.u8(0..4) {
            0 => {
                result.response_range = Some(RangeResponse {
                    header,
                    kvs: records(rng),
                    more: rng.bool(),
                    count: rng.i64(0..2),
                });
            }
            1 => {
                let prev_kv = rng.bool().then(|| record(rng));
                result.response_put = Some(PutResponse { header, prev_kv });
            }
            2 => {
                result.response_delete_range = Some(DeleteRangeResponse {
                    header,
                    deleted: rng.i64(0..2),
                    prev_kvs: records(rng),
                });
            }
            _ => {
                result.response_txn = Some(TxnResponse {
                    header,
                    succeeded: rng.bool(),
                    responses: (0..rng.usize(0..5)).map(|_| self::result(rng)).collect(),
                });
            }
        }
        result
    }

    fn pieces(mut response: impl Message, encoding: Encoding) -> Option<Vec<Bytes>> {
        let length = response.encoded_len() as u32;
        Pieces::of(&mut response, length, encoding).map(Vec::from_iter)
    }

    fn check(response: Option<impl Message + Clone>) {
        let Some(response) = response else { return };
        let mut frame = BytesMut::new();
        write_frame(&mut frame, &response);
        for (encoding, whole) in [
            (Encoding::Grpc, frame.to_vec()),
            (Encoding::Json, json(&response).into()),
        ] {
            let pieces = pieces(response.clone(), encoding).expect("it has records");
            assert!(pieces.concat() == whole, "{encoding:?}");
            assert!(
                pieces
                    .iter()
                    .all(|piece| (1..3 * PIECE_BYTES).contains(&piece.len()))
            );
        }
    }

    #[test]
    fn pieces_are_small_and_add_up_to_the_whole_response() {
        for seed in 0..200 {
            let result = result(&mut Rng::with_seed(seed));
            check(result.response_range);
            check(result.response_put);
            check(result.response_delete_range);
            check(result.response_txn);
        }
        assert_eq!(pieces(Done::default(), Encoding::Grpc), None);
    }

    #[test]
    fn a_large_value_is_not_copied() {
        let value = Bytes::from(vec![1; 1 << 20]);
        let put = PutResponse {
            header: None,
            prev_kv: Some(KeyValue {
                value: value.clone(),
                ..KeyValue::default()
            }),
        };
        let pieces = pieces(put, Encoding::Grpc).expect("it has a record");
        let shared = pieces
            .iter()
            .filter(|piece| value.as_ptr_range().contains(&piece.as_ptr()));
        assert_eq!(shared.map(Bytes::len).sum::<usize>(), value.len());
    }
}

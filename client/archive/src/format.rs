//! Names and contents of the files of an archive. A released format never changes.
//!
//! ```text
//! archive.json     the format, the cluster and its history epoch
//! keys-ID.txt      the public keys of a seal, one in each line; only messages need it
//! changes/NUMBER   a segment: "raftkvAC", version u8, block of the Header, block of the compressed Body
//! full/NUMBER      a full backup: "raftkvAF", version u8, blocks of compressed records, block of the Trailer
//! clock/NUMBER     the setbacks of the clock in that segment, if any: "raftkvAT", version u8, block of the list
//! block            length u32, CRC-32C u32, data
//! ```
//! Numbers in files are little-endian, structures are in postcard, and the compression is LZ4. The records of a full
//! backup are in no particular order, and do not depend on the formats of the server's files.
//!
//! Encrypted files have version 2. Their headers and trailers stay clear, and have a [`Seal`]; each other block is
//! encrypted after its compression (`sealing.rs`). Two more blocks precede the trailer: an empty encrypted one, and
//! the seal.
//!
//! Segments are numbered from 1 and never replaced. The name depends only on the number, so of two archivers only
//! one can create the next segment. A full backup has the number of the segment that was written right before it
//! began. That segment has all leases and users, and the later ones have all changes after the backup.

use std::fmt;

use bytes::{Buf, BufMut, Bytes};
use raftkv_protocol::archive::{ArchivedChange, ChangeCursor, Moment, Source, StateRecord};
use raftkv_protocol::block::{self, BlockError, BlockFormat};
use raftkv_protocol::{ClusterId, ClusterVersion, HistoryEpoch, LeaseId, Owner, Revision};
use raftkv_tls::encryption::{PublicKeys, SecretKeys};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::clock::Setback;
use super::sealing::{Place, Refusal, Seal};

const VERSION: u8 = 1;
const ENCRYPTED_VERSION: u8 = 2;
const SEGMENT_MAGIC: &[u8; 8] = b"raftkvAC";
const BACKUP_MAGIC: &[u8; 8] = b"raftkvAF";
const SETBACKS_MAGIC: &[u8; 8] = b"raftkvAT";

/// Size of the magic and the version, in bytes.
pub(crate) const START_BYTES: usize = 9;
/// Size of a block without its data, in bytes.
pub(crate) const BLOCK_BYTES: usize = block::HEADER_BYTES;
/// Upper bound of the end of a segment's header, in bytes.
pub(crate) const HEADER_BYTES: u64 = 256;
/// Size of the last block of a full backup, in bytes.
pub(crate) const TRAILER_BYTES: u64 = BLOCK_BYTES as u64 + 7 * 8;
/// Size of the block before the trailer of an encrypted backup, in bytes.
pub(crate) const SEAL_BYTES: u64 = BLOCK_BYTES as u64 + 3 * 8;
/// Bit of the stored span that marks the trailer of an encrypted backup.
const HAS_SEAL: u64 = 1 << 63;
/// Upper bound of the data of a block, in bytes. A sample can replace all 4 million leases of a cluster.
const LONGEST_BLOCK_BYTES: u32 = 192 << 20;
const BLOCKS: BlockFormat = BlockFormat::counting_data(LONGEST_BLOCK_BYTES);

pub(crate) const TRUNCATED: &str = "it is truncated";
const DAMAGED: &str = "its checksum is wrong";
const INVALID: &str = "its content is invalid";

/// A folder with numbered files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Folder {
    Changes,
    Full,
    Clock,
}

impl Folder {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Folder::Changes => "changes",
            Folder::Full => "full",
            Folder::Clock => "clock",
        }
    }

    pub(crate) fn file(self, number: u64) -> Name {
        Name::Numbered(self, number)
    }
}

/// Name of a file within an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    Identity,
    /// The public keys with this id.
    Keys(u64),
    Numbered(Folder, u64),
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Identity => f.write_str("archive.json"),
            Name::Keys(id) => write!(f, "keys-{id:016x}.txt"),
            Name::Numbered(folder, number) => write!(f, "{}/{number:012}", folder.name()),
        }
    }
}

/// The number in the last part of a name; `None`: the file is no part of the archive.
pub(crate) fn number_in(name: &str) -> Option<u64> {
    let is_number = name.len() == 12 && name.bytes().all(|byte| byte.is_ascii_digit());
    name.parse().ok().filter(|_| is_number)
}

/// Content of `archive.json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Identity {
    Of(Claim),
    Newer,
}

/// The history of an archive, and whether its new files must be encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) source: Source,
    pub(crate) is_encrypted: bool,
}

fn version(is_encrypted: bool) -> u8 {
    if is_encrypted { ENCRYPTED_VERSION } else { VERSION }
}

impl Identity {
    pub(crate) fn encode(Claim { source, is_encrypted }: Claim) -> Bytes {
        let (cluster, epoch) = (source.cluster.to_string(), source.epoch.0);
        let document = json!({ "format": version(is_encrypted), "cluster": cluster, "epoch": epoch });
        format!("{document}\n").into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Identity> {
        let document: Value = serde_json::from_slice(bytes).ok()?;
        let format = document["format"].as_u64()?;
        if format > ENCRYPTED_VERSION.into() {
            return Some(Identity::Newer);
        }
        let source = Source {
            cluster: ClusterId(u64::from_str_radix(document["cluster"].as_str()?, 16).ok()?),
            epoch: HistoryEpoch(document["epoch"].as_u64()?),
        };
        let is_encrypted = format == u64::from(ENCRYPTED_VERSION);
        Some(Identity::Of(Claim { source, is_encrypted }))
    }
}

/// Description of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) source: Source,
    /// Random number of the archiver, by which it recognises its own file after a lost answer.
    pub(crate) writer: u64,
    pub(crate) number: u64,
    /// Number of the first segment after the last gap.
    pub(crate) span: u64,
    /// Places before and after the changes.
    pub(crate) after: ChangeCursor,
    pub(crate) through: ChangeCursor,
    /// Time up to which all changes are in the archive, in microseconds since 1970. A whole millisecond.
    pub(crate) time_us: u64,
    /// Present if the body is encrypted. It follows the other fields then.
    #[serde(skip)]
    pub(crate) seal: Option<Seal>,
}

impl Header {
    fn encode(&self) -> Vec<u8> {
        self.seal
            .map_or_else(|| encode(self), |seal| encode(&(self, seal)))
    }

    /// Decodes the start of a segment.
    pub(crate) fn decode(bytes: &mut Bytes, number: u64) -> Result<Header, &'static str> {
        let is_encrypted = take_start(bytes, SEGMENT_MAGIC)?;
        let block = take_block(bytes)?;
        let (mut header, rest): (Header, _) = postcard::take_from_bytes(&block).map_err(|_| INVALID)?;
        header.seal = match (is_encrypted, rest) {
            (true, seal) => Some(decode(seal)?),
            (false, []) => None,
            (false, _) => return Err(INVALID),
        };
        match header.number == number {
            true => Ok(header),
            false => Err("it was written under another name"),
        }
    }

    /// Checks that this segment can follow the one with the number before.
    pub(crate) fn check_after(&self, before: &Header) -> Result<(), &'static str> {
        let continues = self.span == before.span && self.after == before.through;
        let is_sealed_alike = match self.seal {
            None => before.seal.is_none(),
            Some(seal) => {
                let before = before.seal.filter(|_| continues);
                seal == Seal::after(before, seal.keys, (self.number, seal.series))
            }
        };
        match self.source == before.source && is_sealed_alike && (continues || self.span == self.number) {
            true => Ok(()),
            false => Err("it does not continue the file before it"),
        }
    }
}

/// Content of a segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Body {
    pub(crate) changes: Vec<ArchivedChange>,
    /// The tables after the changes; `None`: the cluster was further already.
    pub(crate) sample: Option<Sample>,
}

/// The leases and users at one moment, as differences from the sample before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) moment: Moment,
    pub(crate) cluster_version: ClusterVersion,
    pub(crate) last_id: u64,
    /// True if the sample does not depend on earlier ones.
    pub(crate) is_complete: bool,
    /// New leases, with their times to live in milliseconds.
    pub(crate) granted: Vec<(LeaseId, u64)>,
    /// Their callers. The list follows the body, where release 0.5 and older neither write nor read it.
    #[serde(skip)]
    pub(crate) callers: Vec<Option<Owner>>,
    pub(crate) ended: Vec<LeaseId>,
    /// All rows of users, roles and tokens; `None`: they have not changed.
    pub(crate) users: Option<Vec<(Bytes, Bytes)>>,
}

/// A file with consecutive changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) header: Header,
    pub(crate) body: Body,
}

impl Segment {
    /// `keys` are those of the seal.
    pub(crate) fn encode(&self, keys: Option<&PublicKeys>) -> Bytes {
        let mut file = [&SEGMENT_MAGIC[..], &[version(keys.is_some())]].concat();
        let header = self.header.encode();
        put_block(&mut file, &header);
        let mut body = encode(&self.body);
        if let Some(sample) = self
            .body
            .sample
            .as_ref()
            .filter(|sample| !sample.callers.is_empty())
        {
            body.extend(encode(&sample.callers));
        }
        put_compressed(&mut file, &body, (Place::Body(&header), keys));
        file.into()
    }

    /// Decodes the bytes that follow the header.
    pub(crate) fn decode(header: Header, mut bytes: Bytes, keys: &SecretKeys) -> Result<Segment, Refusal> {
        let block = take_block(&mut bytes)?;
        if !bytes.is_empty() {
            return Err("extra data follows its end".into());
        }
        let keys = header.seal.map(|_| keys);
        let data = decompress(block, (Place::Body(&header.encode()), keys))?;
        let (mut body, callers): (Body, _) = postcard::take_from_bytes(&data).map_err(|_| INVALID)?;
        if let Some(sample) = body.sample.as_mut().filter(|_| !callers.is_empty()) {
            sample.callers = decode(callers)?;
        }
        Ok(Segment { header, body })
    }
}

/// Description of a full backup. It is at the end of the file, because the revision is known last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Trailer {
    pub(crate) source: Source,
    pub(crate) number: u64,
    /// See [`Header::span`].
    pub(crate) span: u64,
    pub(crate) revision: Revision,
    /// A time at which the revision existed, in microseconds since 1970.
    pub(crate) time_us: u64,
    /// Size of the file before the trailer.
    pub(crate) size_bytes: u64,
    /// That of the segment with the same number.
    pub(crate) seal: Option<Seal>,
}

impl Trailer {
    /// Appends the end of the file to its last bytes, which end at `size_bytes`. `keys` are those of the seal.
    pub(crate) fn put(&mut self, file: &mut Vec<u8>, keys: Option<&PublicKeys>) {
        let (mut cluster, mut span, before) = (self.source.cluster.0, self.span, file.len());
        if let Some((seal, keys)) = self.seal.zip(keys) {
            put_block(file, &Place::end(self, self.size_bytes).seal(&[], keys));
            put_block(
                file,
                [seal.series, seal.keys, seal.since]
                    .map(u64::to_le_bytes)
                    .as_flattened(),
            );
            // Version 0.3 sees another cluster, so it writes no clear files, even if `archive.json` is lost.
            (cluster, span) = (!cluster, span | HAS_SEAL);
        }
        self.size_bytes += (file.len() - before) as u64;
        let numbers = [
            cluster,
            self.source.epoch.0,
            self.number,
            span,
            self.revision.0,
            self.time_us,
            self.size_bytes,
        ];
        put_block(file, numbers.map(u64::to_le_bytes).as_flattened());
    }

    /// The offset at which the blocks of records and the encrypted last block end.
    pub(crate) fn end_of_blocks(&self) -> u64 {
        self.size_bytes - self.seal.map_or(0, |_| SEAL_BYTES)
    }

    /// Decodes the end of the file with this number and size. It has room for a seal, unless the file is shorter.
    pub(crate) fn decode(mut end: Bytes, (number, size_bytes): (u64, u64)) -> Result<Trailer, &'static str> {
        const BROKEN: &str = "its end is damaged or missing";
        let mut before = end.split_to(end.len().saturating_sub(TRAILER_BYTES as usize));
        let mut block = take_block(&mut end).map_err(|_| BROKEN)?;
        let mut next = || block.try_get_u64_le().map_err(|_| INVALID);
        let mut trailer = Trailer {
            source: Source {
                cluster: ClusterId(next()?),
                epoch: HistoryEpoch(next()?),
            },
            number: next()?,
            span: next()?,
            revision: Revision(next()?),
            time_us: next()?,
            size_bytes: next()?,
            seal: None,
        };
        if trailer.span & HAS_SEAL != 0 {
            let mut block = take_block(&mut before).map_err(|_| BROKEN)?;
            let mut next = || block.try_get_u64_le().map_err(|_| INVALID);
            let (series, keys, since) = (next()?, next()?, next()?);
            trailer.seal = Some(Seal { series, keys, since });
            (trailer.source.cluster.0, trailer.span) = (!trailer.source.cluster.0, trailer.span ^ HAS_SEAL);
        }
        match trailer.number == number && size_bytes.checked_sub(TRAILER_BYTES) == Some(trailer.size_bytes) {
            true => Ok(trailer),
            false => Err("it was written with another name or size"),
        }
    }
}

/// The file with the setbacks of a segment. It has only times and revisions, so it is never encrypted.
pub(crate) fn encode_setbacks(setbacks: &[Setback]) -> Bytes {
    let mut file = [&SETBACKS_MAGIC[..], &[VERSION]].concat();
    put_block(&mut file, &encode(&setbacks));
    file.into()
}

pub(crate) fn decode_setbacks(mut file: Bytes) -> Result<Vec<Setback>, &'static str> {
    take_start(&mut file, SETBACKS_MAGIC)?;
    decode(&take_block(&mut file)?)
}

/// The first bytes of a full backup.
pub(crate) fn backup_start(is_encrypted: bool) -> Vec<u8> {
    [&BACKUP_MAGIC[..], &[version(is_encrypted)]].concat()
}

pub(crate) fn take_backup_start(bytes: &mut Bytes, backup: &Trailer) -> Result<(), &'static str> {
    match take_start(bytes, BACKUP_MAGIC)? == backup.seal.is_some() {
        true => Ok(()),
        false => Err(INVALID),
    }
}

/// Returns whether the file is encrypted.
fn take_start(bytes: &mut Bytes, magic: &[u8; 8]) -> Result<bool, &'static str> {
    match bytes.split_to(START_BYTES.min(bytes.len())).strip_prefix(magic) {
        Some([VERSION]) => Ok(false),
        Some([ENCRYPTED_VERSION]) => Ok(true),
        Some([_]) => Err("a newer version of raftkv wrote it, or it is damaged"),
        _ => Err("its first bytes are wrong"),
    }
}

pub(crate) fn put_block(file: &mut Vec<u8>, data: &[u8]) {
    file.put_slice(&BLOCKS.header(data).expect("a block is far below 4 GiB"));
    file.put_slice(data);
}

/// Size of the block that begins with these bytes.
pub(crate) fn block_size(start: &[u8]) -> Result<usize, &'static str> {
    BLOCKS.size(start).map_err(reason)
}

pub(crate) fn take_block(bytes: &mut Bytes) -> Result<Bytes, &'static str> {
    BLOCKS.take(bytes).map_err(reason)
}

fn reason(error: BlockError) -> &'static str {
    match error {
        BlockError::Truncated => TRUNCATED,
        BlockError::TooLong => INVALID,
        BlockError::Damaged => DAMAGED,
    }
}

/// The place of a block, and the keys if it is encrypted.
type Sealed<'a, K> = (Place<'a>, Option<&'a K>);

/// Appends a block of a full backup.
pub(crate) fn put_records(file: &mut Vec<u8>, records: &[StateRecord], sealed: Sealed<'_, PublicKeys>) {
    put_compressed(file, &encode(&records), sealed);
}

/// Decodes the data of a block of a full backup.
pub(crate) fn records_in(block: Bytes, sealed: Sealed<'_, SecretKeys>) -> Result<Vec<StateRecord>, Refusal> {
    Ok(decode(&decompress(block, sealed)?)?)
}

fn put_compressed(file: &mut Vec<u8>, data: &[u8], (place, keys): Sealed<'_, PublicKeys>) {
    let data = lz4_flex::block::compress_prepend_size(data);
    match keys {
        Some(keys) => put_block(file, &place.seal(&data, keys)),
        None => put_block(file, &data),
    }
}

fn decompress(block: Bytes, (place, keys): Sealed<'_, SecretKeys>) -> Result<Bytes, Refusal> {
    let block = match keys {
        Some(keys) => place.open(&block, keys)?,
        None => block,
    };
    // The size of the data precedes it in the same form as that of a block.
    block_size(&block)?;
    let data = lz4_flex::block::decompress_size_prepended(&block);
    data.map(Bytes::from).map_err(|_| INVALID.into())
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).expect("plain data always encodes")
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, &'static str> {
    postcard::from_bytes(bytes).map_err(|_| INVALID)
}

//! Reads etcd's database: the file `member/snap/db`, or a snapshot, which is that file with its SHA-256.

use std::io::{self, Read, Seek, SeekFrom};

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use bytes::Bytes;
use prost::Message;
use raftkv_protocol::{AuthImport, LeaseId, Revision};
use serde::Deserialize;

use crate::bolt::{Reader, Rows};
use crate::damaged;
use crate::schema::{self, AlarmRow, CheckpointRow, LeaseRow, RoleRow, UserRow};

/// A database consists of whole sectors of this size, so a remainder is the checksum of a snapshot.
const SECTOR_BYTES: u64 = 512;

/// An open database. It is only read.
#[derive(Debug)]
pub struct Database<R> {
    reader: Reader<R>,
}

/// A member of an etcd cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its name; empty if etcd has not recorded it.
    #[serde(default)]
    pub name: String,
    /// The addresses for other members.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// True if it has no vote.
    #[serde(default, rename = "isLearner")]
    pub is_learner: bool,
    /// The addresses for clients. A member publishes them when it has started.
    #[serde(default, rename = "clientURLs")]
    pub client_urls: Vec<String>,
}

/// An alarm, with the id of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Alarm {
    /// Its database has reached the quota. All members refuse new keys and leases.
    NoSpace(u64),
    /// Its data differs from that of the others; 0: etcd cannot tell whose. All members refuse every write.
    Corrupt(u64),
}

impl Alarm {
    pub(crate) fn of(member: u64, kind: i32) -> Option<Alarm> {
        match kind {
            1 => Some(Alarm::NoSpace(member)),
            2 => Some(Alarm::Corrupt(member)),
            _ => None,
        }
    }
}

impl<R: Read + Seek> Database<R> {
    /// Opens a database or a snapshot, and verifies the checksum of a snapshot.
    ///
    /// # Errors
    /// If the file cannot be read, is damaged, or is not of etcd.
    pub fn open(mut file: R) -> io::Result<Database<R>> {
        let length = file.seek(SeekFrom::End(0))?;
        match length % SECTOR_BYTES {
            0 => {}
            rest if rest == SHA256_OUTPUT_LEN as u64 => verify(&mut file, length - rest)?,
            _ => return Err(damaged(format!("it ends within a page, after {length} bytes"))),
        }
        let mut reader = Reader::open(file)?;
        if reader.bucket(schema::KEYS)?.is_none() {
            return Err(damaged("it is a file of bbolt, but has no keys of etcd"));
        }
        Ok(Database { reader })
    }

    pub(crate) fn key_rows(&mut self) -> io::Result<Rows<'_, R>> {
        self.reader.rows(schema::KEYS)
    }

    /// Index of the last log entry that the database contains.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn applied_index(&mut self) -> io::Result<u64> {
        self.number(schema::META, schema::APPLIED_INDEX)
    }

    /// Term of that entry; 0 in a database of etcd 3.4.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn applied_term(&mut self) -> io::Result<u64> {
        self.number(schema::META, schema::APPLIED_TERM)
    }

    /// The revision of the last compaction; 0 if there was none.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn compacted(&mut self) -> io::Result<Revision> {
        let [finished, begun] = schema::COMPACTIONS.map(|name| self.number(schema::META, name));
        Ok(Revision(finished?.max(begun?)))
    }

    /// All leases, with their times to live in milliseconds.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn leases(&mut self) -> io::Result<Vec<(LeaseId, u64)>> {
        self.decoded(schema::LEASES, |value| {
            let row = LeaseRow::decode(value).ok().filter(|row| row.id != 0)?;
            Some((
                LeaseId(row.id.cast_unsigned()),
                schema::milliseconds(row.ttl_seconds.max(1)),
            ))
        })
    }

    /// The leases that have a checkpoint, with their remaining times in milliseconds.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn lease_checkpoints(&mut self) -> io::Result<Vec<(LeaseId, u64)>> {
        let rows = self.decoded(schema::LEASES, |value| CheckpointRow::decode(value).ok())?;
        let rows = rows.into_iter().filter(|row| row.remaining_seconds > 0);
        Ok(rows
            .map(|row| {
                (
                    LeaseId(row.id.cast_unsigned()),
                    schema::milliseconds(row.remaining_seconds),
                )
            })
            .collect())
    }

    /// All users and roles.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn users(&mut self) -> io::Result<AuthImport> {
        let mut import = AuthImport::default();
        import.roles = self.decoded(schema::ROLES, |value| {
            Some(RoleRow::decode(value).ok()?.into_role())
        })?;
        import.users = self.decoded(schema::USERS, |value| {
            Some(UserRow::decode(value).ok()?.into_user())
        })?;
        Ok(import)
    }

    /// The auth revision, if authentication is enabled.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn enabled_auth(&mut self) -> io::Result<Option<u64>> {
        match self.value(schema::AUTH, schema::AUTH_ENABLED)?.as_deref() {
            None | Some([0]) => Ok(None),
            Some([1]) => self.auth_revision().map(Some),
            Some(_) => Err(damaged("the switch for authentication is neither on nor off")),
        }
    }

    /// The auth revision.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn auth_revision(&mut self) -> io::Result<u64> {
        self.number(schema::AUTH, schema::AUTH_REVISION)
    }

    /// The members that the database lists. The list can be outdated; [`Cluster`](crate::Cluster) has the one
    /// that etcd uses.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn members(&mut self) -> io::Result<Vec<Member>> {
        self.decoded(schema::MEMBERS, |value| serde_json::from_slice(&value).ok())
    }

    /// The alarms that are raised.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn alarms(&mut self) -> io::Result<Vec<Alarm>> {
        let rows = self.decoded_rows(schema::ALARMS, |key, _| AlarmRow::decode(key).ok())?;
        Ok(rows
            .into_iter()
            .filter_map(|row| Alarm::of(row.member, row.kind))
            .collect())
    }

    pub(crate) fn removed_members(&mut self) -> io::Result<Vec<u64>> {
        self.decoded_rows(schema::REMOVED_MEMBERS, |key, _| {
            u64::from_str_radix(str::from_utf8(key).ok()?, 16).ok()
        })
    }

    pub(crate) fn value(&mut self, bucket: &str, name: &str) -> io::Result<Option<Bytes>> {
        self.reader.rows(bucket)?.find(name.as_bytes())
    }

    /// The number at the start of a value; 0 if the row is missing.
    fn number(&mut self, bucket: &str, name: &str) -> io::Result<u64> {
        let Some(value) = self.value(bucket, name)? else {
            return Ok(0);
        };
        let number = value.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
        number.ok_or_else(|| damaged(format!("{name} is not a number")))
    }

    fn decoded<T>(&mut self, bucket: &str, decode: impl Fn(Bytes) -> Option<T>) -> io::Result<Vec<T>> {
        self.decoded_rows(bucket, |_, value| decode(value))
    }

    fn decoded_rows<T>(
        &mut self,
        bucket: &str,
        decode: impl Fn(&[u8], Bytes) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let mut rows = self.reader.rows(bucket)?;
        let mut all = Vec::new();
        while let Some((key, value)) = rows.next()? {
            // A copy, so that the result does not keep the page in memory.
            let row = decode(&key, Bytes::copy_from_slice(&value));
            all.push(row.ok_or_else(|| damaged(format!("a row of the bucket {bucket} is invalid")))?);
        }
        Ok(all)
    }
}

/// Compares the first `length` bytes with the checksum that follows them.
fn verify(file: &mut (impl Read + Seek), length: u64) -> io::Result<()> {
    file.rewind()?;
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; length.min(1 << 20) as usize];
    let mut left = length;
    while left > 0 {
        let chunk = &mut buffer[..left.min(1 << 20) as usize];
        file.read_exact(chunk)?;
        hash.update(chunk);
        left -= chunk.len() as u64;
    }
    let mut stored = [0; SHA256_OUTPUT_LEN];
    file.read_exact(&mut stored)?;
    match hash.finish().as_ref() == stored {
        true => Ok(()),
        false => Err(damaged("its SHA-256 does not match its content")),
    }
}

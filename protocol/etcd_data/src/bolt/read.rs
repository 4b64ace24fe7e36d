//! Reads buckets in key order. Memory holds one page for each level of a tree.

use std::io::{self, Read, Seek, SeekFrom};

use bytes::{Buf, Bytes};

use super::{BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, LEAF, Meta};
use crate::damaged;

/// Maximum size of the pages on a path from the root to a leaf. A leaf holds a few values of any size.
const MAX_PATH_BYTES: u64 = 256 << 20;

/// Maximum number of levels of a tree.
const MAX_DEPTH: usize = 32;

/// An open file.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    file: R,
    meta: Meta,
}

impl<R: Read + Seek> Reader<R> {
    /// Selects the newer valid meta page, as bbolt does.
    pub(crate) fn open(mut file: R) -> io::Result<Reader<R>> {
        let length = file.seek(SeekFrom::End(0))?;
        let first = meta_at(&mut file, 0)?;
        let mut second = None;
        for offset in (9..=24).map(|shift| 1 << shift) {
            if second.is_none() && first.is_none_or(|first| first.page_bytes == offset) {
                second = meta_at(&mut file, offset.into())?.filter(|meta| meta.page_bytes == offset);
            }
        }
        let newest = first
            .into_iter()
            .chain(second)
            .max_by_key(|meta| meta.transaction);
        let meta = newest.ok_or_else(|| damaged("it has no valid meta page"))?;
        let needed = meta.pages.saturating_mul(meta.page_bytes.into());
        if length < needed {
            return Err(damaged(format!("it ends after {length} of {needed} bytes")));
        }
        Ok(Reader { file, meta })
    }

    /// The entry of a bucket in the list of buckets.
    pub(crate) fn bucket(&mut self, name: &str) -> io::Result<Option<Bytes>> {
        let root = self.page(self.meta.root, MAX_PATH_BYTES)?;
        Rows::below(self, Some(root)).find(name.as_bytes())
    }

    /// The rows of a bucket. A missing bucket has none.
    pub(crate) fn rows(&mut self, bucket: &str) -> io::Result<Rows<'_, R>> {
        let Some(value) = self.bucket(bucket)? else {
            return Ok(Rows::below(self, None));
        };
        if value.len() < BUCKET_BYTES {
            return Err(damaged(format!("the bucket {bucket} has no root")));
        }
        let root = match (&value[..]).get_u64_le() {
            0 => Page::decode(value.slice(BUCKET_BYTES..))?,
            id => self.page(id, MAX_PATH_BYTES)?,
        };
        Ok(Rows::below(self, Some(root)))
    }

    fn page(&mut self, id: u64, most_bytes: u64) -> io::Result<Page> {
        if !(2..self.meta.pages).contains(&id) {
            return Err(damaged(format!(
                "a tree refers to page {id}, which does not exist"
            )));
        }
        let page_bytes = u64::from(self.meta.page_bytes);
        let mut bytes = vec![0; HEADER_BYTES];
        self.file.seek(SeekFrom::Start(id * page_bytes))?;
        self.file.read_exact(&mut bytes)?;
        let count = u64::from((&bytes[12..]).get_u32_le()) + 1;
        if (&bytes[..]).get_u64_le() != id || count > self.meta.pages - id || count * page_bytes > most_bytes
        {
            return Err(damaged(format!("the header of page {id} is invalid")));
        }
        bytes.resize((count * page_bytes) as usize, 0);
        self.file.read_exact(&mut bytes[HEADER_BYTES..])?;
        Page::decode(bytes.into())
    }
}

fn meta_at(file: &mut (impl Read + Seek), offset: u64) -> io::Result<Option<Meta>> {
    let mut bytes = [0; Meta::BYTES];
    file.seek(SeekFrom::Start(offset + HEADER_BYTES as u64))?;
    match file.read_exact(&mut bytes) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(|()| Meta::decode(&bytes)),
    }
}

/// A branch or a leaf, with the position of a reader in it.
#[derive(Debug)]
struct Page {
    bytes: Bytes,
    is_leaf: bool,
    /// Elements that were not read yet.
    left: std::ops::Range<usize>,
}

enum Element {
    Row(Bytes, Bytes),
    Child(u64),
}

impl Page {
    fn decode(bytes: Bytes) -> io::Result<Page> {
        let mut header = bytes
            .get(8..HEADER_BYTES)
            .ok_or_else(|| damaged("a page has no header"))?;
        let (kind, count) = (header.get_u16_le(), usize::from(header.get_u16_le()));
        if ![BRANCH, LEAF].contains(&kind) || HEADER_BYTES + count * ELEMENT_BYTES > bytes.len() {
            return Err(damaged("a page of a tree is neither a branch nor a leaf"));
        }
        Ok(Page {
            bytes,
            is_leaf: kind == LEAF,
            left: 0..count,
        })
    }

    fn next(&mut self) -> io::Result<Option<Element>> {
        let Some(at) = self
            .left
            .next()
            .map(|number| HEADER_BYTES + number * ELEMENT_BYTES)
        else {
            return Ok(None);
        };
        let mut element = &self.bytes[at..];
        if !self.is_leaf {
            element.advance(8);
            return Ok(Some(Element::Child(element.get_u64_le())));
        }
        let [_flags, offset, key_bytes, value_bytes] = [(); 4].map(|()| u64::from(element.get_u32_le()));
        let key = at as u64 + offset;
        let (value, end) = (key + key_bytes, key + key_bytes + value_bytes);
        if end > self.bytes.len() as u64 {
            return Err(damaged("a row ends outside of its page"));
        }
        let part = |from: u64, to: u64| self.bytes.slice(from as usize..to as usize);
        Ok(Some(Element::Row(part(key, value), part(value, end))))
    }
}

/// The rows of a tree.
#[derive(Debug)]
pub(crate) struct Rows<'a, R> {
    reader: &'a mut Reader<R>,
    path: Vec<Page>,
    last_key: Option<Vec<u8>>,
    read_bytes: u64,
}

impl<'a, R: Read + Seek> Rows<'a, R> {
    fn below(reader: &'a mut Reader<R>, root: Option<Page>) -> Rows<'a, R> {
        Rows {
            reader,
            path: root.into_iter().collect(),
            last_key: None,
            read_bytes: 0,
        }
    }

    /// Size of the pages below the root that were read.
    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// The value of the row with this key.
    pub(crate) fn find(mut self, wanted: &[u8]) -> io::Result<Option<Bytes>> {
        while let Some((key, value)) = self.next()? {
            if key == wanted {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// The next key and value. Both keep their page in memory.
    pub(crate) fn next(&mut self) -> io::Result<Option<(Bytes, Bytes)>> {
        while let Some(page) = self.path.last_mut() {
            match page.next()? {
                None => drop(self.path.pop()),
                Some(Element::Child(id)) => self.descend(id)?,
                Some(Element::Row(key, value)) => {
                    if self.last_key.as_ref().is_some_and(|last| key <= last) {
                        return Err(damaged("the keys of a bucket are not in order"));
                    }
                    key[..].clone_into(self.last_key.get_or_insert_default());
                    return Ok(Some((key, value)));
                }
            }
        }
        Ok(None)
    }

    fn descend(&mut self, id: u64) -> io::Result<()> {
        let held: u64 = self.path.iter().map(|page| page.bytes.len() as u64).sum();
        let page = self.reader.page(id, MAX_PATH_BYTES.saturating_sub(held))?;
        self.read_bytes += page.bytes.len() as u64;
        let meta = self.reader.meta;
        if self.path.len() == MAX_DEPTH || self.read_bytes > meta.pages * u64::from(meta.page_bytes) {
            return Err(damaged("a tree refers to a page more than once"));
        }
        self.path.push(page);
        Ok(())
    }
}

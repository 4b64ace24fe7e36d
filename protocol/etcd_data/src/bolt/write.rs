//! Writes a new file in one sequence, without a free list.
//!
//! The meta pages come first, but name the last page. A first run over rows of the same sizes therefore finds
//! the [`Layout`], and a second one writes the file.

use std::io::{self, Write};

use bytes::BufMut;

use super::{BRANCH, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, META, Meta};

const PAGE_BYTES: usize = 4096;

/// Children of a branch: as many keys of revisions as fit into a page, with one to spare.
const CHILDREN: usize = 118;

/// A key and its value.
type Row = (Vec<u8>, Vec<u8>);

/// First key and id of a page.
type Child = (Vec<u8>, u64);

/// Size and root of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    root: u64,
    pages: u64,
}

impl Layout {
    pub(crate) fn file_bytes(self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }
}

/// A file that is being written.
#[derive(Debug)]
pub(crate) struct Writer<W> {
    out: W,
    pages: u64,
    buckets: Vec<Row>,
}

impl<W: Write> Writer<W> {
    /// Writes the meta pages.
    pub(crate) fn begin(out: W, layout: Layout) -> io::Result<Writer<W>> {
        let mut writer = Writer {
            out,
            pages: 0,
            buckets: Vec::new(),
        };
        for transaction in 0..2 {
            let meta = Meta {
                page_bytes: PAGE_BYTES as u32,
                root: layout.root,
                pages: layout.pages,
                transaction,
            };
            writer.page(META, 0, &meta.encode())?;
        }
        Ok(writer)
    }

    /// Writes a bucket. The keys must ascend.
    pub(crate) fn bucket(
        &mut self,
        name: &str,
        rows: impl IntoIterator<Item = io::Result<Row>>,
    ) -> io::Result<()> {
        let root = self.tree(0, rows)?;
        let value = [root, 0].map(u64::to_le_bytes).concat();
        self.buckets.push((name.into(), value));
        Ok(())
    }

    /// Writes the list of buckets.
    pub(crate) fn finish(mut self) -> io::Result<Layout> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort();
        Ok(Layout {
            root: self.tree(IS_BUCKET, buckets.into_iter().map(Ok))?,
            pages: self.pages,
        })
    }

    /// Writes the leaves and branches of a tree, and returns its root.
    fn tree(&mut self, flags: u32, rows: impl IntoIterator<Item = io::Result<Row>>) -> io::Result<u64> {
        let mut level = Vec::new();
        let (mut leaf, mut leaf_bytes) = (Vec::new(), HEADER_BYTES);
        for row in rows {
            let row = row?;
            let row_bytes = ELEMENT_BYTES + row.0.len() + row.1.len();
            if leaf.len() >= 2 && leaf_bytes + row_bytes > PAGE_BYTES {
                level.push(self.leaf(flags, &leaf)?);
                (leaf, leaf_bytes) = (Vec::new(), HEADER_BYTES);
            }
            leaf.push(row);
            leaf_bytes += row_bytes;
        }
        level.push(self.leaf(flags, &leaf)?);
        while level.len() > 1 {
            let mut above = Vec::new();
            let mut rest = &level[..];
            while !rest.is_empty() {
                // bbolt panics when it deletes below a branch with a single child.
                let count = if rest.len() <= CHILDREN + 1 {
                    rest.len()
                } else {
                    CHILDREN
                };
                let (children, later) = rest.split_at(count);
                above.push(self.branch(children)?);
                rest = later;
            }
            level = above;
        }
        Ok(level[0].1)
    }

    fn leaf(&mut self, flags: u32, rows: &[Row]) -> io::Result<Child> {
        let mut body = Vec::new();
        let mut data = rows.len() * ELEMENT_BYTES;
        for (key, value) in rows {
            let offset = data - body.len();
            for field in [flags, short(offset), short(key.len()), short(value.len())] {
                body.put_u32_le(field);
            }
            data += key.len() + value.len();
        }
        for (key, value) in rows {
            body.put_slice(key);
            body.put_slice(value);
        }
        let first = rows.first().map(|(key, _)| key.clone());
        Ok((first.unwrap_or_default(), self.page(LEAF, rows.len(), &body)?))
    }

    fn branch(&mut self, children: &[Child]) -> io::Result<Child> {
        let mut body = Vec::new();
        let mut data = children.len() * ELEMENT_BYTES;
        for (key, page) in children {
            body.put_u32_le(short(data - body.len()));
            body.put_u32_le(short(key.len()));
            body.put_u64_le(*page);
            data += key.len();
        }
        for (key, _) in children {
            body.put_slice(key);
        }
        Ok((children[0].0.clone(), self.page(BRANCH, children.len(), &body)?))
    }

    /// Writes a page, which can take the space of several, and returns its id.
    fn page(&mut self, kind: u16, elements: usize, body: &[u8]) -> io::Result<u64> {
        let (id, count) = (self.pages, (HEADER_BYTES + body.len()).div_ceil(PAGE_BYTES));
        let mut header = Vec::with_capacity(HEADER_BYTES);
        header.put_u64_le(id);
        header.put_u16_le(kind);
        header.put_u16_le(u16::try_from(elements).expect("a page has a few hundred elements"));
        header.put_u32_le(short(count - 1));
        let padding = count * PAGE_BYTES - HEADER_BYTES - body.len();
        for part in [&header, body, &[0; PAGE_BYTES][..padding]] {
            self.out.write_all(part)?;
        }
        self.pages += count as u64;
        Ok(id)
    }
}

fn short(size: usize) -> u32 {
    u32::try_from(size).expect("a page is far below 4 GiB")
}

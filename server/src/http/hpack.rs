//! Removes each invalid `:authority` from the header blocks of a connection (HPACK, RFC 7541).
//!
//! A client can enter the field into the dynamic table, and later send only its index. A removed field does not reach
//! the table of `h2`, so the indices of all older entries are lowered. An index counts from the newest entry, and the
//! table of `h2` has more room than that of the client. So it has every other entry that the client can name, and
//! neither sizes nor evictions need to be followed.

use axum::http::uri::Authority;

const AUTHORITY_INDEX: usize = 1;
const FIRST_DYNAMIC_INDEX: usize = 62;
const AUTHORITY: Literal<'static> = Literal::Plain(b":authority");
const HUFFMAN_AUTHORITY: Literal<'static> = Literal::Huffman(b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f");

/// The symbols of the Huffman code by the length of their code, from 1 bit on. The code is canonical, so this defines
/// it. Symbols with longer codes do not occur in a host or a port.
const SYMBOLS: [&[u8]; 13] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
];

/// What is known about the dynamic table of a client. Bit 0 stands for the newest entry. The table has 4,096 bytes,
/// and an entry takes at least 32.
#[derive(Debug, Default)]
pub(super) struct Fields {
    /// The entries with the name `:authority`.
    authorities: u128,
    /// Those of them that were removed.
    removed: u128,
}

/// The change of one field.
enum Edit {
    Keep,
    Remove,
    /// The field gets this index.
    Renumber(usize),
}

impl Fields {
    /// Processes the next header block, and returns its replacement. `None`: it needs none, or is malformed.
    pub(super) fn edit(&mut self, block: &[u8]) -> Option<Vec<u8>> {
        let (mut edited, mut copied, mut rest) = (Vec::new(), 0, block);
        while let Some(&first) = rest.first() {
            let start = block.len() - rest.len();
            let kind = Kind::of(first);
            let index = integer(&mut rest, kind.index_mask())?;
            let after_index = block.len() - rest.len();
            let edit = self.field(kind, index, &mut rest)?;
            if !matches!(edit, Edit::Keep) {
                edited.extend(&block[copied..start]);
                copied = block.len() - rest.len();
            }
            if let Edit::Renumber(index) = edit {
                put_integer(&mut edited, first, kind.index_mask(), index);
                copied = after_index;
            }
        }
        (copied > 0).then(|| [&edited, &block[copied..]].concat())
    }

    /// Reads what follows the index of a field.
    fn field(&mut self, kind: Kind, index: usize, rest: &mut &[u8]) -> Option<Edit> {
        if kind == Kind::TableSize {
            return Some(Edit::Keep);
        }
        let entry = match index.checked_sub(FIRST_DYNAMIC_INDEX) {
            Some(age) => 1u128.checked_shl(u32::try_from(age).ok()?)?,
            None => 0,
        };
        let names_removed = self.removed & entry != 0;
        let renumbered = match names_removed {
            true => AUTHORITY_INDEX,
            false => index - (self.removed & entry.saturating_sub(1)).count_ones() as usize,
        };
        // The static table has `:authority` with an empty value.
        let mut is_removed = names_removed || index == AUTHORITY_INDEX;
        if kind != Kind::Indexed {
            let is_authority = match index {
                0 => [AUTHORITY, HUFFMAN_AUTHORITY].contains(&Literal::read(rest)?),
                _ => index == AUTHORITY_INDEX || self.authorities & entry != 0,
            };
            let value = Literal::read(rest)?;
            is_removed = is_authority && !value.is_valid_authority();
            if kind == Kind::NewEntry {
                self.authorities = self.authorities << 1 | u128::from(is_authority);
                self.removed = self.removed << 1 | u128::from(is_removed);
            }
        }
        Some(match is_removed {
            true => Edit::Remove,
            false if renumbered == index => Edit::Keep,
            false => Edit::Renumber(renumbered),
        })
    }
}

/// The representation of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The index stands for name and value.
    Indexed,
    /// The index stands for the name, or is 0 and the name follows. Then comes the value.
    Literal,
    /// A literal field that enters the table.
    NewEntry,
    /// No field: the number is the new size of the table.
    TableSize,
}

impl Kind {
    fn of(first: u8) -> Kind {
        match first {
            0x80.. => Kind::Indexed,
            0x40.. => Kind::NewEntry,
            0x20.. => Kind::TableSize,
            _ => Kind::Literal,
        }
    }

    /// The bits of the first byte that belong to the index.
    fn index_mask(self) -> u8 {
        match self {
            Kind::Indexed => 0x7f,
            Kind::NewEntry => 0x3f,
            Kind::TableSize => 0x1f,
            Kind::Literal => 0x0f,
        }
    }
}

/// Reads an integer that begins in the bits of `mask`. Like `h2`, it accepts four further bytes.
fn integer(rest: &mut &[u8], mask: u8) -> Option<usize> {
    let mut value = usize::from(rest.split_off_first()? & mask);
    if value < usize::from(mask) {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *rest.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Writes an integer that begins in the bits of `mask`. The other bits are those of `first`.
fn put_integer(to: &mut Vec<u8>, first: u8, mask: u8, value: usize) {
    let Some(mut more) = value.checked_sub(usize::from(mask)) else {
        return to.push(first & !mask | value as u8);
    };
    to.push(first | mask);
    while more >= 0x80 {
        to.push(more as u8 | 0x80);
        more >>= 7;
    }
    to.push(more as u8);
}

/// An encoded name or value. Each text has only one Huffman encoding.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Literal<'a> {
    Plain(&'a [u8]),
    Huffman(&'a [u8]),
}

impl<'a> Literal<'a> {
    fn read(rest: &mut &'a [u8]) -> Option<Literal<'a>> {
        let is_huffman = *rest.first()? >= 0x80;
        let length = integer(rest, 0x7f)?;
        let bytes = rest.split_off(..length)?;
        Some(match is_huffman {
            true => Literal::Huffman(bytes),
            false => Literal::Plain(bytes),
        })
    }

    /// Applies the check of `h2`.
    fn is_valid_authority(self) -> bool {
        match self {
            Literal::Plain(text) => Authority::try_from(text).is_ok(),
            Literal::Huffman(code) => decode(code).is_some_and(|text| Authority::try_from(text).is_ok()),
        }
    }
}

/// Decodes a text. `None`: it has a symbol that [`SYMBOLS`] lacks. `h2` checks the padding.
fn decode(code: &[u8]) -> Option<Vec<u8>> {
    // The number of bits of the next symbol that were read, and their rank among the codes of at least this length.
    let (mut text, mut length, mut rank) = (Vec::new(), 0, 0);
    for byte in code {
        for shift in (0..8).rev() {
            let symbols = SYMBOLS.get(length)?;
            rank = rank << 1 | usize::from(byte >> shift & 1);
            (length, rank) = match symbols.get(rank) {
                Some(symbol) => {
                    text.push(*symbol);
                    (0, 0)
                }
                None => (length + 1, rank - symbols.len()),
            };
        }
    }
    (length < 8).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From RFC 7541, C.4.1.
    const HUFFMAN_HOST: &[u8] = b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";

    #[test]
    fn huffman_codes_of_each_length_are_decoded() {
        assert_eq!(decode(HUFFMAN_HOST).unwrap(), b"www.example.com");
        let Literal::Huffman(name) = HUFFMAN_AUTHORITY else {
            unreachable!()
        };
        assert_eq!(decode(name).unwrap(), b":authority");
        assert_eq!(
            decode(b"\x4d\xbe\xff\x7f\xcf\xf9\xff\x7f\xfd").unwrap(),
            b"tuzZ?|>~"
        );
        // A brace has 15 bits.
        assert_eq!(decode(b"\xff\xfd"), None);
    }

    #[test]
    fn only_an_invalid_authority_is_removed_in_each_representation() {
        let host = [b"\x8c", HUFFMAN_HOST].concat();
        let values: [(&[u8], bool); 8] = [
            (b"\x03h:1", true),
            (b"\x07[::1]:1", true),
            (&host, true),
            (b"\x00", false),
            (b"\x07a:1,b:2", false),
            (b"\x01\xff", false),
            // A slash, and a brace.
            (b"\x81\x63", false),
            (b"\x82\xff\xfd", false),
        ];
        let names: [(u8, &[u8]); 3] = [
            (1, b""),
            (0, b"\x0a:authority"),
            (0, b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"),
        ];
        for (value, is_valid) in values {
            for (index, name) in names {
                for kind in [0x00, 0x10, 0x40] {
                    // A size of the table and the method precede it, and the path follows.
                    let block = [b"\x21\x83", &[kind | index][..], name, value, b"\x84"].concat();
                    let expected = (!is_valid).then(|| b"\x21\x83\x84".to_vec());
                    assert_eq!(
                        Fields::default().edit(&block),
                        expected,
                        "{}",
                        block.escape_ascii()
                    );
                }
            }
            assert_eq!(Fields::default().edit(&[b"\x44", value].concat()), None, "a path");
        }
        assert_eq!(Fields::default().edit(b"\x83\x81").unwrap(), b"\x83");
    }

    #[test]
    fn indices_skip_the_removed_entries() {
        let mut fields = Fields::default();
        // The client's table becomes: 62 `:path: /b`, 63 `:authority: #`, 64 `:path: /a`.
        let edited = fields.edit(b"\x44\x02/a\x41\x01#\xbf\x44\x02/b");
        assert_eq!(edited.unwrap(), b"\x44\x02/a\xbe\x44\x02/b");
        assert_eq!(fields.edit(b"\xbe"), None);
        assert_eq!(fields.edit(b"\xbe\xbf\xc0").unwrap(), b"\xbe\xbf");
        // Entries 64 and 63 as names.
        assert_eq!(fields.edit(b"\x1f\x31\x02/c").unwrap(), b"\x1f\x30\x02/c");
        assert_eq!(fields.edit(b"\x0f\x30\x01#").unwrap(), b"");
        assert_eq!(fields.edit(b"\x7f\x00\x01h").unwrap(), b"\x41\x01h");
        // Entry 62 is now a valid authority.
        assert_eq!(fields.edit(b"\xbe"), None);
        assert_eq!(fields.edit(b"\x0f\x2f\x01#").unwrap(), b"");
        // After 124 more entries, the removed one is the last but one that a table can have.
        assert_eq!(fields.edit(&b"\x44\x00".repeat(124)), None);
        let edited = fields.edit(b"\xff\x3c\xff\x3d\xff\x3e\x0f\xae\x01\x00");
        assert_eq!(edited.unwrap(), b"\xff\x3c\xff\x3d\x0f\xad\x01\x00");
    }

    #[test]
    fn a_malformed_block_is_left_to_the_decoder() {
        for end in [
            &b"\x44\x02/"[..],
            b"\xff",
            b"\xff\x3f",
            b"\x3f\x80\x80\x80\x80\x00",
        ] {
            assert_eq!(Fields::default().edit(&[b"\x81", end].concat()), None);
        }
    }
}

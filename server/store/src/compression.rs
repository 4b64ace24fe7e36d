//! Compression of large values with LZ4.

use bytes::Bytes;
use lz4_flex::block;

/// A compressed value is used only if it saves this fraction of the size.
const MIN_SAVED: usize = 8;

/// Maximum number of values that are not tried after one that did not shrink.
const MAX_SKIPPED: u32 = 15;

/// LZ4 shrinks no data by more than this factor.
const MAX_RATIO: usize = 255;

const INVALID: &str = "a compressed value is invalid";

/// Compresses a series of values. It tries fewer of them while they do not shrink, so encrypted or compressed
/// data costs almost no time.
#[derive(Debug, Default)]
pub(super) struct Compressor {
    buffer: Vec<u8>,
    /// Number of values that were to be skipped after the last attempt, and the rest of them.
    pause: u32,
    left: u32,
}

impl Compressor {
    /// The compressed form of `value`, which is shorter; `None`: the value should be stored as it is.
    pub(super) fn compress(&mut self, value: &[u8]) -> Option<&[u8]> {
        if self.left > 0 {
            self.left -= 1;
            return None;
        }
        #[cfg(test)]
        COMPRESSIONS.set(COMPRESSIONS.get() + 1);
        let max = block::get_maximum_output_size(value.len());
        if self.buffer.len() < max {
            self.buffer.resize(max, 0);
        }
        let length = block::compress_into(value, &mut self.buffer).expect("the buffer has the maximum size");
        if length < value.len() - value.len() / MIN_SAVED {
            self.pause = 0;
            return Some(&self.buffer[..length]);
        }
        self.left = self.pause;
        self.pause = (2 * self.pause + 1).min(MAX_SKIPPED);
        None
    }
}

/// The compressed form of `prefix` followed by a value, made from that of the value alone.
///
/// A block begins with literals, and its matches count backwards from their own position. So the prefix only
/// lengthens the first literals.
pub(super) fn with_prefix(prefix: &[u8], compressed: &[u8]) -> Vec<u8> {
    // The high half of a token is the number of literals. From 15 on it continues in bytes, up to one below 255.
    let (token, mut rest) = compressed.split_first().expect("a block is not empty");
    let mut literals = usize::from(token >> 4);
    if literals == 15 {
        let full = rest.iter().take_while(|byte| **byte == 255).count();
        literals += full * 255 + usize::from(rest[full]);
        rest = &rest[full + 1..];
    }
    literals += prefix.len();
    let mut block = Vec::with_capacity(2 + literals / 255 + prefix.len() + rest.len());
    block.push((literals.min(15) as u8) << 4 | token & 15);
    if let Some(more) = literals.checked_sub(15) {
        block.resize(1 + more / 255, 255);
        block.push((more % 255) as u8);
    }
    block.extend_from_slice(prefix);
    block.extend_from_slice(rest);
    block
}

#[cfg(test)]
thread_local! {
    /// Number of values that this thread has passed to LZ4.
    pub(super) static COMPRESSIONS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Restores a value of `length` bytes.
///
/// # Errors
/// A description of the problem, if the data is invalid.
pub(super) fn decompress(compressed: &[u8], length: usize) -> Result<Bytes, &'static str> {
    if length / MAX_RATIO > compressed.len() {
        return Err(INVALID);
    }
    let mut value = vec![0; length];
    match block::decompress_into(compressed, &mut value) {
        Ok(found) if found == length => Ok(value.into()),
        Ok(_) | Err(_) => Err(INVALID),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_shrinks_and_comes_back() {
        let text = "name: value\n".repeat(100);
        let mut compressor = Compressor::default();
        let compressed = compressor.compress(text.as_bytes()).unwrap();
        assert!(compressed.len() < 100);
        assert_eq!(decompress(compressed, text.len()).unwrap(), text);
        assert!(decompress(compressed, text.len() - 1).is_err());
        assert!(decompress(compressed, text.len() + 1).is_err());
        assert!(decompress(compressed, usize::MAX).is_err());
        assert_eq!(compressor.compress(b""), None);
    }

    #[test]
    fn a_prefix_of_any_length_joins_any_number_of_literals() {
        let mut random = vec![0; 600];
        fastrand::Rng::with_seed(1).fill(&mut random);
        for literals in (0..20).chain(265..275).chain(520..530) {
            let value = [&random[..literals], &[7; 1000]].concat();
            let compressed = Compressor::default().compress(&value).unwrap().to_vec();
            for prefix in (0..20).chain(245..275).map(|length| &random[600 - length..]) {
                let joined = with_prefix(prefix, &compressed);
                let found = decompress(&joined, prefix.len() + value.len()).unwrap();
                assert_eq!(found, [prefix, &value].concat());
            }
        }
    }

    #[test]
    fn few_random_values_are_tried_and_text_after_them_shrinks_again() {
        let mut random = vec![0; 1000];
        fastrand::Rng::with_seed(1).fill(&mut random);
        let mut compressor = Compressor::default();
        let mut tried = 0;
        for _ in 0..1600 {
            tried += u32::from(compressor.left == 0);
            assert_eq!(compressor.compress(&random), None);
        }
        assert!(tried < 110, "{tried}");
        let shrunk = (0..100).filter(|_| compressor.compress(&[0; 1000]).is_some());
        assert!(shrunk.count() >= 100 - MAX_SKIPPED as usize);
    }
}

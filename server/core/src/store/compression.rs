//! Compression of large values with LZ4.

use bytes::Bytes;
use lz4_flex::block;

/// A compressed value is used only if it saves this fraction of the size.
const LEAST_SAVED: usize = 8;

/// Maximum number of values that are not tried after one that did not shrink.
const MOST_SKIPPED: u32 = 15;

/// LZ4 shrinks no data by more than this factor.
const MOST_RATIO: usize = 255;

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
        let most = block::get_maximum_output_size(value.len());
        if self.buffer.len() < most {
            self.buffer.resize(most, 0);
        }
        let length = block::compress_into(value, &mut self.buffer).expect("the buffer has the maximum size");
        if length < value.len() - value.len() / LEAST_SAVED {
            self.pause = 0;
            return Some(&self.buffer[..length]);
        }
        self.left = self.pause;
        self.pause = (2 * self.pause + 1).min(MOST_SKIPPED);
        None
    }
}

/// Restores a value of `length` bytes.
///
/// # Errors
/// A description of the problem, if the data is invalid.
pub(super) fn decompress(compressed: &[u8], length: usize) -> Result<Bytes, &'static str> {
    if length / MOST_RATIO > compressed.len() {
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
        assert!(shrunk.count() >= 100 - MOST_SKIPPED as usize);
    }
}

//! Text input as editors and shells save it.

/// Byte-order mark that Notepad and PowerShell put before UTF-8 text.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Returns the text without its byte-order mark.
///
/// # Errors
/// A message for the user if `bytes` are the beginning of UTF-16 text.
#[cfg_attr(not(feature = "cli"), allow(unreachable_pub))]
pub fn without_mark(bytes: &[u8]) -> Result<&[u8], &'static str> {
    let is_utf_16 = match bytes {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => true,
        // Without a mark. A file of `kvctl backup` begins with a space and three zero bytes.
        [0, one, 0, two, ..] | [one, 0, two, 0, ..] => *one != 0 && *two != 0,
        _ => false,
    };
    match is_utf_16 {
        true => Err("it is UTF-16 text, which PowerShell writes with `>`: save it as UTF-8"),
        false => Ok(bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_skipped_and_utf_16_is_named() {
        for (bytes, text) in [
            (&b"put a 1"[..], &b"put a 1"[..]),
            (b"\xef\xbb\xbf{}", b"{}"),
            (b"\xef\xbb\xbf", b""),
            (b"x", b"x"),
            // A file of `kvctl backup`.
            (b" \0\0\0raftkv", b" \0\0\0raftkv"),
            (b"", b""),
        ] {
            assert_eq!(without_mark(bytes), Ok(text));
        }
        for bytes in [&b"\xff\xfe{\0"[..], b"\xfe\xff\0{", b"{\0}\0", b"\0{\0}"] {
            let refusal = without_mark(bytes).expect_err("it is UTF-16");
            assert!(refusal.contains("UTF-16"), "{refusal}");
        }
    }
}

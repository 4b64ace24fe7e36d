//! Tokens: random secrets that identify clients. Servers store only their hashes.
//!
//! A token has 256 random bits, so a fast hash without a salt is sufficient: nobody can find the token by
//! trying, and the duration of a comparison of hashes reveals nothing about it.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::SystemTime;

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use thiserror::Error;
use x509_cert::der::DateTime;

/// Beginning of every generated token, by which people and secret scanners recognise it.
pub const TOKEN_PREFIX: &str = "rkv_";

/// Maximum length of a token, in bytes.
pub const MAX_TOKEN_BYTES: usize = 256;

const RANDOM_BYTES: usize = 32;
const HASH_PREFIX: &str = "sha256:";

/// Errors of tokens and their attributes. No message repeats the input, which may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The text is not a token.
    #[error(
        "a token is one word of 1 to {MAX_TOKEN_BYTES} ASCII characters: give only the {TOKEN_PREFIX}... that \
         `kvctl token issue` printed, without a comment or a second line"
    )]
    Token,
    /// The text is not the hash of a token.
    #[error(
        "expected the hash of a token, {HASH_PREFIX} and 64 hexadecimal digits: use the line that `kvctl token \
         for-access-file` printed"
    )]
    Hash,
    /// The text is not a time.
    #[error("expected a time in UTC between the years 1970 and 9999, such as 2030-01-31T12:00:00Z")]
    Expiry,
    /// The random number generator of the system failed.
    #[error("the system provides no random numbers")]
    Random,
}

/// Secret of a client. `Debug` does not show it.
#[derive(Clone)]
pub struct Token(String);

impl Token {
    /// Creates a random token.
    ///
    /// # Errors
    /// If the system provides no random numbers.
    pub fn generate() -> Result<Token, TokenError> {
        let mut random = [0; RANDOM_BYTES];
        SystemRandom::new()
            .fill(&mut random)
            .map_err(|_| TokenError::Random)?;
        Ok(Token(format!("{TOKEN_PREFIX}{}", Hexadecimal(&random))))
    }

    /// Returns the secret text.
    #[must_use]
    pub fn secret(&self) -> &str {
        &self.0
    }
}

impl FromStr for Token {
    type Err = TokenError;

    /// Parses a token. White space around it, such as the newline of a file, is ignored.
    fn from_str(text: &str) -> Result<Token, TokenError> {
        let text = text.trim();
        let is_word = text.bytes().all(|byte| byte.is_ascii_graphic());
        match is_word && (1..=MAX_TOKEN_BYTES).contains(&text.len()) {
            true => Ok(Token(text.to_owned())),
            false => Err(TokenError::Token),
        }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// SHA-256 of the text of a token, written as `sha256:` and hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenHash([u8; SHA256_OUTPUT_LEN]);

impl TokenHash {
    /// Computes the hash of a token.
    #[must_use]
    pub fn of(token: &[u8]) -> TokenHash {
        let mut hash = [0; SHA256_OUTPUT_LEN];
        hash.copy_from_slice(digest(&SHA256, token).as_ref());
        TokenHash(hash)
    }

    /// Returns the bytes of the hash.
    #[must_use]
    pub fn to_bytes(self) -> [u8; SHA256_OUTPUT_LEN] {
        self.0
    }
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{HASH_PREFIX}{}", Hexadecimal(&self.0))
    }
}

impl FromStr for TokenHash {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<TokenHash, TokenError> {
        let digits = text.strip_prefix(HASH_PREFIX).ok_or(TokenError::Hash)?;
        let digit = |byte: &u8| char::from(*byte).to_digit(16);
        let byte = |pair: &[u8]| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok();
        let bytes: Option<Vec<u8>> = digits.as_bytes().chunks(2).map(byte).collect();
        let hash = bytes.and_then(|bytes| bytes.try_into().ok());
        hash.map(TokenHash).ok_or(TokenError::Hash)
    }
}

/// Time from which a token is invalid, in whole seconds, written as `2030-01-31T12:00:00Z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry(DateTime);

impl Expiry {
    /// Converts a time, and drops its fraction of a second.
    ///
    /// # Errors
    /// If the time is outside of the years 1970 to 9999.
    pub fn at(time: SystemTime) -> Result<Expiry, TokenError> {
        let since = time.duration_since(SystemTime::UNIX_EPOCH).ok();
        let time = since.and_then(|since| DateTime::from_unix_duration(since).ok());
        time.map(Expiry).ok_or(TokenError::Expiry)
    }

    /// Returns the time.
    #[must_use]
    pub fn time(self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.0.unix_duration()
    }
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Expiry {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Expiry, TokenError> {
        text.parse().map(Expiry).map_err(|_| TokenError::Expiry)
    }
}

/// Returns whether a connection with this address stays within the machine, so that it can carry a token
/// without TLS.
#[must_use]
pub fn is_loopback(address: IpAddr) -> bool {
    // A socket for both IP versions reports 127.0.0.1 as ::ffff:127.0.0.1.
    address.to_canonical().is_loopback()
}

struct Hexadecimal<'a>(&'a [u8]);

impl fmt::Display for Hexadecimal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn generated_tokens_differ_and_are_not_shown() {
        let [one, other] = [(); 2].map(|()| Token::generate().expect("random"));
        assert_ne!(one.secret(), other.secret());
        assert_eq!(one.secret().len(), 68);
        assert_eq!(format!("{one:?}"), "Token(..)");
    }

    #[test]
    fn a_token_is_one_word_of_limited_length() {
        let longest = "x".repeat(MAX_TOKEN_BYTES);
        assert_eq!(
            format!(" {longest}\r\n")
                .parse::<Token>()
                .expect("valid")
                .secret(),
            longest
        );
        for invalid in ["", "\n", "a b", "ä", &format!("{longest}x")] {
            assert!(invalid.parse::<Token>().is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn the_hash_is_that_of_sha256sum() {
        let text = "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(TokenHash::of(b"abc").to_string(), text);
        assert_eq!(text.parse(), Ok(TokenHash::of(b"abc")));
        for invalid in [&text[7..], &text[..70], &text[..69], &text.replace("ba", "+a")] {
            assert_eq!(invalid.parse::<TokenHash>(), Err(TokenError::Hash), "{invalid}");
        }
    }

    #[test]
    fn an_expiry_is_a_time_in_utc() {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
        assert_eq!(
            Expiry::at(time).expect("valid").to_string(),
            "2001-09-09T01:46:40Z"
        );
        assert_eq!("2001-09-09T01:46:40Z".parse().map(Expiry::time), Ok(time));
        for invalid in ["2001-09-09", "2001-02-30T00:00:00Z", "2001-09-09T01:46:40+01:00"] {
            assert_eq!(invalid.parse::<Expiry>(), Err(TokenError::Expiry));
        }
    }

    #[test]
    fn loopback_addresses_of_both_versions_are_recognised() {
        let is = |text: &str| is_loopback(text.parse().expect("an address"));
        assert!(is("127.0.0.2") && is("::1") && is("::ffff:127.0.0.1"));
        assert!(!is("192.0.2.1") && !is("::ffff:192.0.2.1") && !is("0.0.0.0"));
    }
}

//! Syntax of the file of `--access`, which servers enforce and `kvctl` imports.
//!
//! ```text
//! # name          permissions    key prefixes
//! alice           read,write     app/ shared/
//! dashboard       read           *
//! ops             admin
//! *               read           public/
//! alice           token          sha256:9f86d0...  expires=2030-01-31T12:00:00Z
//! ```
//! `*` as a name stands for every client, with or without a certificate; it can grant `read` only. `*` as a
//! prefix stands for all keys. Names and prefixes are percent-encoded if they contain spaces, `%` or `*`, or
//! begin with `#`. Lines with the same name add up. A name is the common name of a certificate, or has any
//! number of `token` lines, or both.

use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::percent_decode_str;

use crate::text::decode;
use crate::token::{Expiry, TOKEN_PREFIX, TokenError, TokenHash};

/// Content of an access file. The empty prefix stands for all keys.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct AccessList {
    /// The names that have permissions.
    pub clients: BTreeMap<String, Rights>,
    /// Prefixes that all clients may read.
    pub everybody: Vec<Vec<u8>>,
    /// The tokens. Their names need not have permissions.
    pub tokens: BTreeMap<TokenHash, TokenHolder>,
    /// Number of lines in the file.
    pub lines: usize,
}

/// Permissions of a name, in the order of the file.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Rights {
    /// True if the client may do everything.
    pub is_administrator: bool,
    /// Prefixes that the client may read.
    pub reads: Vec<Vec<u8>>,
    /// Prefixes that the client may write.
    pub writes: Vec<Vec<u8>>,
}

/// The client that a token identifies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenHolder {
    /// Name of the client.
    pub name: String,
    /// End of the token's validity.
    pub expires: Option<Expiry>,
}

impl AccessList {
    /// Parses the content of an access file.
    ///
    /// # Errors
    /// The number of the first invalid line, and the reason.
    pub fn parse(bytes: &[u8]) -> Result<AccessList, (usize, String)> {
        parse(&decode(bytes).map_err(|error| (error.line(), error.to_string()))?)
    }
}

/// Returns the lines of a valid file that probably do not have the intended meaning: their numbers, and
/// descriptions without content of the file.
#[must_use]
pub fn doubtful_lines(text: &str) -> Vec<(usize, &'static str)> {
    let lines = text.lines();
    let with_permissions = lines.clone().filter(|line| words(line).nth(1) != Some("token"));
    let names = with_permissions.filter_map(|line| words(line).next()).collect();
    (1..)
        .zip(lines)
        .filter_map(|(number, line)| Some((number, doubt(line, &names)?)))
        .collect()
}

/// Returns the lines of `old` that `new` has too, apart from spacing and comments.
#[must_use]
pub fn common_lines(old: &str, new: &str) -> String {
    let [old, new] = [old, new].map(str::lines);
    let present: BTreeSet<Vec<&str>> = new.map(|line| words(line).collect()).collect();
    old.filter(|line| present.contains(&words(line).collect::<Vec<_>>()))
        .flat_map(|line| [line, "\n"])
        .collect()
}

/// Words of a line without its comment.
fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split_whitespace().take_while(|word| !word.starts_with('#'))
}

fn parse(text: &str) -> Result<AccessList, (usize, String)> {
    let mut list = AccessList {
        lines: text.lines().count(),
        ..AccessList::default()
    };
    for (number, line) in (1..).zip(text.lines()) {
        let wrong = |what: String| (number, what);
        let mut words = words(line);
        let Some(name) = words.next() else { continue };
        let rights = words.next();
        // The messages below would copy the secret into the log.
        if rights.unwrap_or(name).starts_with(TOKEN_PREFIX) {
            return Err(wrong(TokenError::Hash.to_string()));
        }
        let rights = rights.ok_or_else(|| wrong(format!("missing permissions for {name}: {RIGHTS}")))?;
        if rights == "token" {
            let (hash, holder) = token(name, words).map_err(wrong)?;
            if list.tokens.insert(hash, holder).is_some() {
                return Err(wrong(
                    "an earlier line has the same token: remove one of them".to_owned(),
                ));
            }
            continue;
        }
        let prefixes = words.map(prefix).collect::<Result<Vec<_>, _>>().map_err(wrong)?;
        if name == "*" {
            if rights != "read" || prefixes.is_empty() {
                return Err(wrong(
                    "all clients (*) can only be granted read, for some keys: clients that write need a name"
                        .to_owned(),
                ));
            }
            list.everybody.extend(prefixes);
            continue;
        }
        let client = list.clients.entry(text_of(name).map_err(wrong)?).or_default();
        add(client, rights, &prefixes).map_err(wrong)?;
    }
    if list.clients.is_empty() && list.everybody.is_empty() {
        let what =
            "the file grants nothing, so no client could do anything: add at least a line `NAME admin`";
        return Err((list.lines, what.to_owned()));
    }
    Ok(list)
}

/// Parses the words after `NAME token`.
fn token<'a>(
    name: &str,
    mut words: impl Iterator<Item = &'a str>,
) -> Result<(TokenHash, TokenHolder), String> {
    if name == "*" {
        return Err("a token identifies one client: write its name instead of *".to_owned());
    }
    let described = |error: TokenError| error.to_string();
    let hash = words.next().unwrap_or_default().parse().map_err(described)?;
    if hash == TokenHash::of(b"") {
        return Err(
            "this is the hash of an empty token: create one with `kvctl token for-access-file`".to_owned(),
        );
    }
    let expires = match words.next().map(|word| word.strip_prefix("expires=")) {
        None => None,
        Some(Some(time)) if words.next().is_none() => Some(time.parse().map_err(described)?),
        Some(_) => {
            return Err("only expires=TIME can follow the hash: permissions have their own line".to_owned());
        }
    };
    let name = text_of(name)?;
    Ok((hash, TokenHolder { name, expires }))
}

const RIGHTS: &str = "expected read, write, read,write or admin";

fn add(client: &mut Rights, rights: &str, prefixes: &[Vec<u8>]) -> Result<(), String> {
    if rights == "admin" {
        client.is_administrator = true;
        return match prefixes {
            [] => Ok(()),
            _ => Err("an administrator may do everything: omit the keys".to_owned()),
        };
    }
    if prefixes.is_empty() {
        return Err("missing keys: write their prefixes, or * for all keys".to_owned());
    }
    for right in rights.split(',') {
        match right {
            "read" => client.reads.extend_from_slice(prefixes),
            "write" => client.writes.extend_from_slice(prefixes),
            _ => return Err(format!("unknown permission {right:?}: {RIGHTS}")),
        }
    }
    Ok(())
}

fn prefix(word: &str) -> Result<Vec<u8>, String> {
    if word == "*" {
        return Ok(Vec::new());
    }
    if word.contains('*') {
        return Err(format!(
            "{word:?}: write the prefix of the keys without *; a * in a key is written %2A"
        ));
    }
    Ok(percent_decode_str(word).collect())
}

fn text_of(word: &str) -> Result<String, String> {
    let decoded = percent_decode_str(word).decode_utf8();
    decoded
        .map(String::from)
        .map_err(|_| format!("{word:?} is not valid UTF-8"))
}

/// Describes the probable mistake in a line. `names` are those that have permissions.
fn doubt(line: &str, names: &BTreeSet<&str>) -> Option<&'static str> {
    if line.trim().contains('\r') {
        return Some("contains a CR, which does not end a line: save the file with LF or CRLF");
    }
    let mut words = words(line);
    let (name, rights) = (words.next()?, words.next()?);
    if rights == "token" {
        let is_useless = !names.contains(name) && !names.contains("*");
        return is_useless
            .then_some("has a token for a name without permissions: add them, or delete the line");
    }
    if name != "*" && name.contains('*') {
        return Some("has a * in a name, which is no pattern: write a line for each name, or %2A for a *");
    }
    punctuation(name).or_else(|| words.find_map(|prefix| permission(prefix).or_else(|| punctuation(prefix))))
}

fn permission(prefix: &str) -> Option<&'static str> {
    matches!(
        prefix.trim_matches(','),
        "read" | "write" | "read,write" | "admin"
    )
    .then_some(
        "has a permission in the place of a prefix: write read,write without a space, or percent-encode a \
         letter of the prefix",
    )
}

fn punctuation(word: &str) -> Option<&'static str> {
    const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];
    if word.starts_with(QUOTES) || word.ends_with(QUOTES) {
        Some("has quotes that count as a part of a name or prefix: remove them, or percent-encode them")
    } else if word.contains(',') {
        Some(
            "has a comma that counts as a part of a name or prefix: write one name per line and spaces between \
             prefixes, or %2C for a comma",
        )
    } else {
        None
    }
}

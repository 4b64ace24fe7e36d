//! The file of `--access`: the permissions that it grants, and its reloading.
//!
//! [`raftkv_tls::access_file`] describes its syntax.

mod revocations;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use raftkv_node::rights::Rights;
use raftkv_protocol::{KeySpan, Owner};
use raftkv_tls::FileStamp;
use raftkv_tls::access_file::AccessList;
use thiserror::Error;
use tokio::sync::watch;

use self::revocations::Revocations;
use super::{Access, Grants, Problems, SharedLeases};

/// A file whose last line has no newline may be in the middle of being written, and a truncated line could grant
/// more than the whole one. Such a file is used if it is the same after this pause.
const WRITING_PAUSE: Duration = Duration::from_secs(1);

/// Errors of the file.
#[derive(Debug, Error)]
pub(crate) enum AccessError {
    /// The file can not be read.
    #[error("{}: {source}", path.display())]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// Error of the system.
        source: io::Error,
    },
    /// A line is invalid.
    #[error("{} line {line}: {what}", path.display())]
    Line {
        /// Path of the file.
        path: PathBuf,
        /// Number of the line, from 1.
        line: usize,
        /// Description of the error, with the correct form.
        what: String,
    },
}

/// The file and the permissions that are in force.
#[derive(Debug)]
pub(crate) struct AccessFile {
    path: PathBuf,
    /// Current permissions. Locked for moments only, never while the file is read.
    access: watch::Sender<Arc<Access>>,
    /// Locked while the file is read.
    seen: Mutex<Seen>,
    /// Never locked while the file is read.
    problems: Mutex<Problems>,
    leases: SharedLeases,
    /// Checksum of the lines that are in force.
    checksum: AtomicU32,
}

/// The file at the last check.
#[derive(Debug)]
struct Seen {
    /// Its metadata; `None`: it was missing.
    stamp: Option<FileStamp>,
    revocations: Revocations,
}

impl AccessFile {
    /// Reads the file.
    ///
    /// # Errors
    /// When it can not be read, or is invalid.
    pub(crate) fn open(path: &Path) -> Result<AccessFile, AccessError> {
        // Taken before the file is read: a change during the read is found by the next check.
        let stamp = FileStamp::of(path);
        let content = read(path)?;
        let (mut access, problems) = load(path, &content)?;
        let revocations = Revocations::after(&content);
        let leases = SharedLeases::default();
        access.share(&leases);
        Ok(AccessFile {
            path: path.to_owned(),
            access: watch::Sender::new(Arc::new(access)),
            problems: Mutex::new(problems),
            seen: Mutex::new(Seen { stamp, revocations }),
            leases,
            checksum: checksum(&content).into(),
        })
    }

    /// A number by which the members compare their files.
    pub(crate) fn checksum(&self) -> u32 {
        self.checksum.load(Ordering::Relaxed)
    }

    /// Permissions as of the last check. Never waits for the file.
    #[must_use]
    pub(crate) fn access(&self) -> Arc<Access> {
        Arc::clone(&self.access.borrow())
    }

    /// Returns whether the file names only `root`. Such a file just keeps clients out while authentication is disabled.
    pub(crate) fn names_only_root(&self) -> bool {
        let access = self.access();
        access.by_name.keys().eq([raftkv_protocol::ROOT])
            && access.everybody.is_empty()
            && access.tokens.is_empty()
    }

    /// Describes a failed reload and the first ten doubtful lines, without content of the file. Never waits for
    /// the file.
    #[must_use]
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.problems().warnings()
    }

    pub(crate) fn problems(&self) -> Problems {
        self.problems
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Access>> {
        self.access.subscribe()
    }

    /// Reads the file again if it has changed, and returns whether the permissions differ. An invalid file grants
    /// nothing new, and after five seconds the lines that it no longer has stop applying.
    ///
    /// # Errors
    /// As for [`AccessFile::open`]; each change is reported once.
    pub(crate) fn look(&self) -> Result<bool, AccessError> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let stamp = FileStamp::of(&self.path);
        let reloaded = match std::mem::replace(&mut seen.stamp, stamp) == seen.stamp {
            true => Ok(false),
            false => self.reload(&mut seen.revocations),
        };
        let due = seen.revocations.take_due(Instant::now());
        let has_revoked = due.is_some_and(|(lines, access)| self.enforce(access, lines.as_bytes()));
        reloaded.map(|is_news| is_news || has_revoked)
    }

    fn reload(&self, revocations: &mut Revocations) -> Result<bool, AccessError> {
        let (content, loaded) = match read(&self.path) {
            Ok(content) => {
                let loaded = load(&self.path, &content);
                (content, loaded)
            }
            Err(error) => (Vec::new(), Err(error)),
        };
        let mut problems = self.problems.lock().unwrap_or_else(PoisonError::into_inner);
        let (access, found) = loaded.inspect_err(|error| {
            problems.note_failure(error);
            revocations.note_invalid(&content, Instant::now());
        })?;
        (*problems, *revocations) = (found, Revocations::after(&content));
        Ok(self.enforce(access, &content))
    }

    /// Puts the permissions of these lines in force, and returns whether they differ from the present ones.
    fn enforce(&self, mut access: Access, lines: &[u8]) -> bool {
        self.checksum.store(checksum(lines), Ordering::Relaxed);
        access.share(&self.leases);
        let is_news = access != *self.access();
        if is_news {
            self.access.send_replace(Arc::new(access));
        }
        is_news
    }

    /// Like [`AccessFile::look`], and logs the result. Only for threads that may wait for a disk.
    pub(crate) fn tend(&self) {
        match self.look() {
            Ok(false) => {}
            Ok(true) if self.problems().reload_failure.is_some() => tracing::warn!(
                "the file of --access is still invalid: of its previous lines, only those that it still has apply"
            ),
            Ok(true) => {
                tracing::info!("file of --access reloaded: streams that have lost a permission are closed")
            }
            Err(error) => {
                tracing::error!(%error, "failed to reload the file of --access: it grants nothing new")
            }
        }
    }
}

impl Access {
    /// Parses the content of an access file.
    ///
    /// # Errors
    /// The number of the first invalid line, and the reason.
    pub fn parse(bytes: &[u8]) -> Result<Access, (usize, String)> {
        AccessList::parse(bytes).and_then(compile)
    }
}

fn read(path: &Path) -> Result<Vec<u8>, AccessError> {
    let text = || Ok(raftkv_tls::text::follow_mark(&fs::read(path)?)?.into_owned());
    settled(text, || thread::sleep(WRITING_PAUSE)).map_err(|source| AccessError::Read {
        path: path.to_owned(),
        source,
    })
}

/// Parses the content of the file, and logs its doubtful lines.
fn load(path: &Path, bytes: &[u8]) -> Result<(Access, Problems), AccessError> {
    let access = Access::parse(bytes).map_err(|(line, what)| AccessError::Line {
        path: path.to_owned(),
        line,
        what: match bytes.contains(&b'\r') && !bytes.contains(&b'\n') {
            true => "the lines end in CR alone: save the file with LF or CRLF".to_owned(),
            false => what,
        },
    })?;
    let problems = Problems::of(&String::from_utf8_lossy(bytes));
    for warning in problems.warnings() {
        tracing::warn!(file = %path.display(), "{warning}");
    }
    Ok((access, problems))
}

/// A checksum that ignores empty lines, lines of comment, the order of the lines, and their endings.
fn checksum(file: &[u8]) -> u32 {
    let lines = file.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with(b"#"));
    lines.map(crc32c::crc32c).fold(0, u32::wrapping_add)
}

/// Reads a file that nobody is writing. `read` returns the whole content.
fn settled(read: impl Fn() -> io::Result<Vec<u8>>, pause: impl FnOnce()) -> io::Result<Vec<u8>> {
    let first = read()?;
    if first.is_empty() || first.ends_with(b"\n") {
        return Ok(first);
    }
    pause();
    let second = read()?;
    match second == first || second.ends_with(b"\n") {
        true => Ok(second),
        false => Err(io::Error::other(
            "the file is being written: replace it as a whole (mv)",
        )),
    }
}

/// Builds the permissions of the clients in a file.
fn compile(list: AccessList) -> Result<Access, (usize, String)> {
    let spans = |prefixes: &[Vec<u8>]| {
        prefixes
            .iter()
            .map(|prefix| KeySpan::prefix(prefix))
            .collect::<Vec<_>>()
    };
    let (everybody, last) = (spans(&list.everybody), list.lines);
    let mut named = BTreeMap::new();
    for (name, rights) in list.clients {
        let grants = Grants {
            name: name.clone(),
            rights: Rights::listed(
                rights.is_administrator,
                [spans(&rights.reads), everybody.clone()].concat(),
                spans(&rights.writes),
            ),
            owner: Some(Owner::of(&name)),
            ..Grants::nothing()
        };
        named.insert(name, grants);
    }
    let mut owners = BTreeMap::new();
    for (name, grants) in &named {
        if let Some(other) = grants.owner.and_then(|owner| owners.insert(owner, name)) {
            let what =
                format!("the ids of leases can not distinguish {other} and {name}: rename one of them");
            return Err((last, what));
        }
    }
    let shared = named.into_iter().map(|(name, grants)| (name, Arc::new(grants)));
    Ok(Access {
        by_name: shared.collect(),
        everybody: KeySpan::joined(everybody),
        tokens: list.tokens,
        formerly_limited: BTreeSet::new(),
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use raftkv_tls::token::TokenHash;

    use super::*;

    fn parse(text: &str) -> Result<Access, (usize, String)> {
        Access::parse(text.as_bytes())
    }

    fn refusal(text: &str) -> (usize, String) {
        parse(text).expect_err("it makes no sense")
    }

    #[test]
    fn lines_of_one_name_add_up_and_everybodys_are_for_all() {
        let text = "# who may what\n\nalice read,write app/ shared/ # twice\nalice read %2A%20\n* read public/\nops admin\n";
        let access = parse(text).expect("good");
        let prefix = |text: &str| KeySpan::prefix(text.as_bytes());
        let alice = access.of(Some("alice"));
        assert_eq!(
            alice.rights.reads,
            ["* ", "app/", "public/", "shared/"].map(prefix)
        );
        assert_eq!(alice.rights.writes, ["app/", "shared/"].map(prefix));
        assert!(access.of(Some("ops")).is_administrator());
        for nobody in [Some("mallory"), None] {
            let nobody = access.of(nobody);
            assert_eq!(
                (&nobody.rights.reads, &nobody.rights.writes),
                (&vec![prefix("public/")], &vec![])
            );
            assert_eq!((nobody.owner, nobody.is_administrator()), (None, false));
        }
        assert_eq!(
            parse("a read *\n").expect("good").of(Some("a")).rights.reads,
            [KeySpan::all()]
        );
    }

    #[test]
    fn spans_that_touch_are_one() {
        let access = parse("\u{feff}a read,write x/1 x/2 x/2/3 y\na write x/3#\n").expect("good");
        let grants = access.of(Some("a"));
        let span = |from: &'static str, to: &'static str| KeySpan {
            from: from.as_bytes().into(),
            to: Some(to.as_bytes().into()),
        };
        assert_eq!(grants.rights.reads, [span("x/1", "x/3"), span("y", "z")]);
        assert_eq!(grants.read_prefixes(), ["x/1", "x/2", "y"]);
        assert_eq!(
            grants.rights.writes,
            [span("x/1", "x/3"), span("x/3#", "x/3$"), span("y", "z")]
        );
        assert_eq!(
            KeySpan::joined(vec![span("b", "c"), KeySpan::all(), span("x", "y")]),
            [KeySpan::all()]
        );
    }

    #[test]
    fn a_last_line_without_an_end_counts_unless_the_file_is_being_written() {
        let whole = "ops admin\nalice write secret/\n";
        let (without_end, half) = (whole.trim_end(), "ops admin\nalice write s");
        for (first, second, expected) in [
            (whole, "it is not read again", Some(whole)),
            (without_end, without_end, Some(without_end)),
            (half, whole, Some(whole)),
            (half, without_end, None),
            (half, "", None),
        ] {
            let content = Cell::new(first);
            let read = || Ok(content.get().into());
            let settled = settled(read, || content.set(second)).ok();
            assert_eq!(
                settled.as_deref(),
                expected.map(str::as_bytes),
                "{first:?}, then {second:?}"
            );
        }
        assert_eq!(parse(without_end).expect("good"), parse(whole).expect("good"));
        assert!(refusal("# nobody yet\n").1.contains("grants nothing"));
    }

    #[test]
    fn text_in_another_coding_is_named_with_its_line() {
        for (bytes, line, coding) in [
            (&b"o\0p\0s\0"[..], 1, "UTF-16"),
            (b"ops admin\nm\xfcller read *\n", 2, "not UTF-8"),
        ] {
            let (at, said) = Access::parse(bytes).expect_err("another coding");
            assert_eq!(at, line);
            assert!(said.contains(coding), "{said}");
        }
    }

    #[test]
    fn invalid_input_is_reported_with_its_line() {
        for (text, line, what) in [
            ("alice\n", 1, "missing permissions"),
            ("a admin\nalice read\n", 2, "missing keys"),
            ("alice reed app/\n", 1, "unknown permission \"reed\""),
            ("alice admin app/\n", 1, "omit the keys"),
            ("alice read app/*\n", 1, "without *"),
            ("* write app/\n", 1, "clients that write need a name"),
            ("* read\n", 1, "for some keys"),
            ("%ff read app/\n", 1, "not valid UTF-8"),
        ] {
            let (at, said) = refusal(text);
            assert_eq!(at, line, "{text:?}");
            assert!(said.contains(what), "{text:?}: {said}");
        }
    }

    #[test]
    fn invalid_token_lines_are_refused_without_repeating_a_secret() {
        let hash = TokenHash::of(b"rkv_secret");
        for (line, what) in [
            ("a token".to_owned(), "expected the hash"),
            ("a token rkv_secret".to_owned(), "expected the hash"),
            ("a rkv_secret b".to_owned(), "expected the hash"),
            ("rkv_secret".to_owned(), "expected the hash"),
            (format!("a token {}", TokenHash::of(b"")), "empty token"),
            (format!("* token {hash}"), "one client"),
            (format!("a token {hash} app/"), "their own line"),
            (format!("a token {hash} expires=soon"), "a time in UTC"),
            (format!("a token {hash}\nb token {hash}"), "the same token"),
        ] {
            let (_, said) = refusal(&format!("a admin\n{line}\n"));
            assert!(said.contains(what) && !said.contains("secret"), "{line}: {said}");
        }
    }

    #[test]
    fn names_that_have_one_mark_are_refused() {
        let mut seen = BTreeMap::new();
        let pair = (0..).find_map(|number: u32| {
            let name = format!("n{number}");
            seen.insert(Owner::of(&name), name.clone())
                .map(|other| (other, name))
        });
        let (one, other) = pair.expect("there are only so many marks");
        let text = format!("{one} read a\n{other} read b\n");
        assert!(refusal(&text).1.contains("can not distinguish"));
    }

    #[test]
    fn a_file_is_read_again_when_it_changes_and_nonsense_changes_nothing_at_first() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access");
        assert!(matches!(AccessFile::open(&path), Err(AccessError::Read { .. })));
        fs::write(&path, "alice read a/\n").unwrap();
        let file = AccessFile::open(&path).unwrap();
        assert!(!file.look().unwrap());
        fs::write(&path, "alice admin\n# more\n").unwrap();
        assert!(file.look().unwrap());
        assert!(file.access().of(Some("alice")).is_administrator());
        fs::write(&path, "alice\n").unwrap();
        assert!(file.look().is_err());
        assert!(!file.look().unwrap(), "reported once");
        assert!(file.access().of(Some("alice")).is_administrator());
        // With the same length and modification time: only the time of the inode's change, which nobody can
        // set, differs.
        fs::write(&path, "alice read a/\n").unwrap();
        assert!(file.look().unwrap());
        let written = fs::metadata(&path).unwrap().modified().unwrap();
        fs::write(&path, "alicf read a/\n").unwrap();
        fs::File::options()
            .write(true)
            .open(&path)
            .unwrap()
            .set_modified(written)
            .unwrap();
        assert!(file.look().unwrap());
    }
}

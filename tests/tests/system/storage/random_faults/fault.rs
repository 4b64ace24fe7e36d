//! The faults of a data directory, and the way in which an operator undoes them.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use fastrand::Rng;

/// Modes of a file. `unreadable.c` fails the reads of a file with the sticky bit.
const USUAL: u32 = 0o600;
const UNREADABLE: u32 = 0o1600;
const DENIED: u32 = 0;

/// A kind of file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Identity,
    Log,
    LogMade,
    StoreCurrent,
    TableList,
    Table,
    Values,
    History,
    /// Any other file.
    Mark,
}

const KINDS: [Kind; 9] = {
    use Kind::{History, Identity, Log, LogMade, Mark, StoreCurrent, Table, TableList, Values};
    [
        Identity,
        LogMade,
        StoreCurrent,
        Log,
        TableList,
        Table,
        Values,
        History,
        Mark,
    ]
};

impl Kind {
    /// The kind of a file, by its path in the data directory; `None`: a node never reads it.
    fn of(path: &Path) -> Option<Kind> {
        Some(match path.to_str()? {
            "identity" => Kind::Identity,
            "log.made" => Kind::LogMade,
            "store.current" => Kind::StoreCurrent,
            name if name.starts_with("damaged.") => return None,
            name if name.ends_with(".raftlog") => Kind::Log,
            name if name.ends_with(".events") || name.ends_with(".images") => Kind::History,
            name if name.contains("/tables/") => Kind::Table,
            name if name.contains("/values/") => Kind::Values,
            name if name.starts_with("base-") => Kind::TableList,
            _ => Kind::Mark,
        })
    }
}

/// What happens to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Harm {
    Missing,
    Empty,
    Cut,
    /// It has earlier content, or that of an earlier file of its kind.
    Older,
    /// It has the content of another node's file.
    Foreign,
    Unreadable,
    Denied,
}

/// What happens to a whole directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Whole {
    Older,
    /// A second process runs on a copy.
    Copied,
    /// It is that of another node.
    Exchanged,
    Absent,
    /// It is absent, and appears under the running node.
    Late,
    /// Each node is wiped as soon as all are ready.
    WipedInTurn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    File(Kind, Harm),
    Directory(Whole),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::File(kind, harm) => write!(f, "{kind:?} {harm:?}"),
            Fault::Directory(whole) => write!(f, "Directory {whole:?}"),
        }
    }
}

impl Fault {
    /// Draws one of the faults that are allowed. A quarter of them concerns a whole directory.
    pub(super) fn draw(rng: &mut Rng, is_allowed: impl Fn(Fault) -> bool) -> Fault {
        use Harm::{Cut, Denied, Empty, Foreign, Missing, Older, Unreadable};
        use Whole::{Absent, Copied, Exchanged, Late, WipedInTurn};
        let harms = [Missing, Empty, Cut, Older, Foreign, Unreadable, Denied];
        let of_files = KINDS
            .into_iter()
            .flat_map(|kind| harms.map(|harm| Fault::File(kind, harm)));
        let wholes = [Whole::Older, Exchanged, Absent, Late].repeat(4);
        let wholes = wholes.into_iter().chain([Copied, WipedInTurn].repeat(2));
        let all = of_files.chain(wholes.map(Fault::Directory));
        let allowed: Vec<_> = all.filter(|fault| is_allowed(*fault)).collect();
        rng.choice(allowed).expect("a fault that fits FILE_FAULT")
    }

    /// Returns whether the node can be left with a valid log that lacks entries. A majority of such nodes loses writes.
    pub(super) fn rolls_back(self) -> bool {
        matches!(
            self,
            Fault::File(Kind::Log, Harm::Older | Harm::Foreign) | Fault::Directory(Whole::Older)
        )
    }

    /// Returns whether the fault ends under the running process.
    pub(super) fn passes(self) -> bool {
        matches!(
            self,
            Fault::File(_, Harm::Unreadable | Harm::Denied) | Fault::Directory(Whole::Late)
        )
    }

    /// Returns whether the whole directory is that of another node. A single foreign file is only damage.
    pub(super) fn is_of_another_node(self) -> bool {
        self == Fault::Directory(Whole::Exchanged)
    }
}

/// The files of a directory by their paths in it. A file that cannot be read has no bytes.
#[derive(Clone, Default)]
pub(super) struct Content(BTreeMap<PathBuf, Vec<u8>>);

impl Content {
    /// Reads a directory whose node is stopped or paused.
    pub(super) fn of(directory: &Path) -> Content {
        let (mut content, mut folders) = (Content::default(), vec![directory.to_owned()]);
        while let Some(folder) = folders.pop() {
            for path in fs::read_dir(folder)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
            {
                let name = path.strip_prefix(directory).expect("a path below").to_owned();
                match path.is_dir() {
                    true => folders.push(path),
                    false => drop(content.0.insert(name, fs::read(path).unwrap_or_default())),
                }
            }
        }
        // It holds only the id of the last process.
        content.0.remove(Path::new("LOCK"));
        content
    }

    /// Writes the files into a new directory.
    pub(super) fn write_to(&self, directory: &Path) {
        for (name, bytes) in &self.0 {
            let path = directory.join(name);
            fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
            fs::write(path, bytes).expect("a file");
        }
    }

    /// The files that only one of the two has, or that differ.
    pub(super) fn differences(&self, other: &Content) -> Vec<PathBuf> {
        let added = other.0.keys().filter(|name| !self.0.contains_key(*name));
        let changed = self
            .0
            .keys()
            .filter(|name| self.0.get(*name) != other.0.get(*name));
        changed.chain(added).cloned().collect()
    }

    fn of_kind(&self, kind: Kind) -> Vec<(&PathBuf, &Vec<u8>)> {
        self.0
            .iter()
            .filter(|(name, _)| Kind::of(name) == Some(kind))
            .collect()
    }

    /// Other content for a file: that of the same name, or else of the same kind.
    fn substitute(&self, name: &Path, bytes: &[u8], rng: &mut Rng) -> Option<Vec<u8>> {
        let mut others = self.of_kind(Kind::of(name)?);
        others.retain(|(other, content)| *content != bytes && other.extension() == name.extension());
        let same = others.iter().find(|(other, _)| *other == name).copied();
        same.or_else(|| rng.choice(others))
            .map(|(_, content)| content.clone())
    }
}

/// Sources of wrong content.
pub(super) struct Sources<'a> {
    pub(super) older: &'a Content,
    pub(super) foreign: &'a Content,
    /// Whether the fault may be one that [`Fault::rolls_back`].
    pub(super) may_roll_back: bool,
}

/// A fault that is in place.
pub(super) struct Applied {
    pub(super) fault: Fault,
    /// The file in the directory, if the fault concerns one.
    pub(super) file: Option<PathBuf>,
    directory: PathBuf,
    before: Content,
    pub(super) after: Content,
}

impl Applied {
    /// Applies a fault to the directory of a stopped or paused node. If no file fits, the next kind takes its place.
    pub(super) fn new(mut fault: Fault, directory: &Path, sources: &Sources<'_>, rng: &mut Rng) -> Applied {
        let (before, mut file) = (Content::of(directory), None);
        match fault {
            Fault::File(drawn, harm) => {
                let kinds = KINDS.into_iter().cycle().skip_while(|kind| *kind != drawn);
                let kinds = kinds.take(KINDS.len());
                let mut kinds =
                    kinds.filter(|kind| sources.may_roll_back || !Fault::File(*kind, harm).rolls_back());
                let harmed = kinds.find_map(|kind| {
                    let name = harm_file(directory, &before.of_kind(kind), harm, sources, rng)?;
                    Some((Fault::File(kind, harm), Some(name)))
                });
                (fault, file) = harmed.expect("a file to harm");
            }
            Fault::Directory(Whole::Older) => replace(directory, sources.older),
            Fault::Directory(Whole::Exchanged) => replace(directory, sources.foreign),
            Fault::Directory(Whole::Absent | Whole::Late | Whole::WipedInTurn) => {
                replace(directory, &Content::default());
            }
            Fault::Directory(Whole::Copied) => {}
        }
        Applied {
            fault,
            file,
            after: Content::of(directory),
            directory: directory.to_owned(),
            before,
        }
    }

    /// Returns whether the undo would be a fault of its own, because the node has continued without the lost files.
    pub(super) fn is_outdated(&self) -> bool {
        let now = Content::of(&self.directory);
        let changed = self.after.differences(&now);
        match self.fault {
            Fault::File(_, Harm::Unreadable | Harm::Denied) => false,
            Fault::File(Kind::Identity | Kind::Log | Kind::LogMade, _) | Fault::Directory(_) => {
                changed.iter().any(|name| Kind::of(name) == Some(Kind::Log))
            }
            Fault::File(..) => self.file.as_ref().is_some_and(|file| {
                changed.contains(file) || !self.directory.join(file).parent().is_some_and(Path::is_dir)
            }),
        }
    }

    /// Puts back what the fault has taken.
    pub(super) fn undo(&self) {
        match (self.fault, &self.file) {
            (Fault::File(_, Harm::Unreadable | Harm::Denied), Some(file)) => {
                // The node may have deleted the file.
                drop(fs::set_permissions(
                    self.directory.join(file),
                    Permissions::from_mode(USUAL),
                ));
            }
            (_, Some(file)) => fs::write(self.directory.join(file), &self.before.0[file]).expect("a file"),
            (_, None) => replace(&self.directory, &self.before),
        }
    }
}

/// Hides a directory, as a mount does, and puts one with this content at its path.
fn replace(directory: &Path, content: &Content) {
    let mut places = (0..).map(|number| directory.with_extension(format!("hidden{number}")));
    let hidden = places.find(|place| !place.exists()).expect("a free name");
    fs::rename(directory, hidden).expect("the directory exists");
    fs::create_dir(directory).expect("a directory");
    content.write_to(directory);
}

/// Harms one of these files, the last one in every second case. Returns its name; `None`: the harm changes nothing.
fn harm_file(
    directory: &Path,
    files: &[(&PathBuf, &Vec<u8>)],
    harm: Harm,
    sources: &Sources<'_>,
    rng: &mut Rng,
) -> Option<PathBuf> {
    let (name, bytes) = *if rng.bool() {
        files.last()
    } else {
        rng.choice(files)
    }?;
    let path = directory.join(name);
    // Most of a new log file is zero.
    let last_written = || bytes.iter().rposition(|byte| *byte != 0);
    let done = match harm {
        Harm::Missing => fs::remove_file(path),
        Harm::Empty if bytes.is_empty() => return None,
        Harm::Empty => fs::write(path, ""),
        Harm::Cut => fs::write(path, &bytes[..rng.usize(..=last_written()?)]),
        Harm::Older => fs::write(path, sources.older.substitute(name, bytes, rng)?),
        Harm::Foreign => fs::write(path, sources.foreign.substitute(name, bytes, rng)?),
        Harm::Unreadable => fs::set_permissions(path, Permissions::from_mode(UNREADABLE)),
        Harm::Denied => fs::set_permissions(path, Permissions::from_mode(DENIED)),
    };
    done.expect("the file exists");
    Some(name.clone())
}

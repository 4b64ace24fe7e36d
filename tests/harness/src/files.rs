//! Files in a node's data directory, from which tests derive the work of its storage.

use std::fs;
use std::path::Path;

/// Names and numbers of files, as far as tests use them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataFiles {
    /// Numbers of the stores with an LSM store, ascending. Several exist after or during the installation of
    /// a snapshot.
    pub stores: Vec<u64>,
    /// Memtables with history files: number of the store and of the memtable, ascending.
    pub memtables: Vec<(u64, u64)>,
    /// Segments of the log, ascending.
    pub segments: Vec<u64>,
    /// Tables of the newest LSM store: their count and the highest number.
    pub tables: (usize, u64),
    /// Total size of all files, in bytes.
    pub bytes: u64,
}

impl DataFiles {
    /// Reads the directory. Files may appear and disappear during the call.
    #[must_use]
    pub fn of(directory: &Path) -> DataFiles {
        let mut files = DataFiles::default();
        for (name, bytes) in names(directory) {
            files.bytes += bytes;
            if let Some(number) = name.strip_prefix("base-").and_then(|number| number.parse().ok()) {
                files.stores.push(number);
            }
            if let Some(number) = name
                .strip_suffix(".raftlog")
                .and_then(|number| number.parse().ok())
            {
                files.segments.push(number);
            }
            let memtable = name.strip_suffix(".events").and_then(|name| name.split_once('-'));
            let numbers = memtable.map(|(store, number)| (store.parse(), number.parse()));
            if let Some((Ok(store), Ok(number))) = numbers {
                files.memtables.push((store, number));
            }
        }
        files.stores.sort_unstable();
        files.memtables.sort_unstable();
        files.segments.sort_unstable();
        for store in &files.stores {
            let base = directory.join(format!("base-{store:04}"));
            let (tables, values) = (names(&base.join("tables")), names(&base.join("values")));
            files.bytes += tables.iter().chain(&values).map(|(_, bytes)| bytes).sum::<u64>();
            let newest = tables.iter().filter_map(|(name, _)| name.parse().ok()).max();
            files.tables = (tables.len(), newest.unwrap_or(0));
        }
        files
    }
}

fn names(directory: &Path) -> Vec<(String, u64)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let named = |entry: fs::DirEntry| {
        let bytes = entry.metadata().map_or(0, |metadata| metadata.len());
        Some((entry.file_name().into_string().ok()?, bytes))
    };
    entries.filter_map(named).collect()
}

/// Text of this length that the server cannot compress, so that it takes as much disk space.
#[must_use]
pub fn incompressible(length: usize) -> String {
    let mut random = fastrand::Rng::with_seed(1);
    std::iter::repeat_with(|| random.alphanumeric())
        .take(length)
        .collect()
}

//! Keys as the names of files. The path of a key is what follows the prefix.

use crate::outcome::CommandError;

/// The longest name that common file systems accept, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// Maximum number of names in a path. The removal of a tree needs an open file for each level.
const MAX_DEPTH: usize = 100;

/// Fails unless the prefix names a folder. That also refuses the empty prefix of an unset variable.
pub(crate) fn require_folder(prefix: &[u8]) -> Result<(), CommandError> {
    match prefix.ends_with(b"/") {
        true => Ok(()),
        false => Err(CommandError::Usage(
            "the prefix of a directory must end in /, as in --prefix app/",
        )),
    }
}

/// Splits a path into the names of its folders and its file.
pub(crate) fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/')
}

/// Returns the reason why no file can have this path. Any other path stays below the directory to which it is joined.
pub(crate) fn obstacle(path: &[u8]) -> Option<&'static str> {
    names(path).enumerate().find_map(|(depth, name)| match name {
        b"" => Some("its path has an empty name"),
        b"." | b".." => Some("its path has the name . or .."),
        _ if name.contains(&0) => Some("its path has a zero byte"),
        _ if name.len() > MAX_NAME_BYTES => Some("its path has a name of more than 255 bytes"),
        _ if depth >= MAX_DEPTH => Some("its path has more than 100 names"),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_that_stay_below_the_directory_can_be_files() {
        let (long, deep) = ("n".repeat(MAX_NAME_BYTES), "d/".repeat(MAX_DEPTH - 1) + "f");
        for path in ["a", "a/b", ".env", "...", "a..b/-c", "a\\..\\b\n", &long, &deep] {
            assert_eq!(obstacle(path.as_bytes()), None, "{path}");
        }
        let (long, deep) = (long + "n", deep + "/f");
        for path in [
            "",
            "/a",
            "a/",
            "a//b",
            ".",
            "..",
            "../a",
            "a/../../b",
            "a\0",
            &long,
            &deep,
        ] {
            assert!(obstacle(path.as_bytes()).is_some(), "{path}");
        }
    }
}

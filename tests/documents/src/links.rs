//! Each page and anchor that a file of the repository names exists, and the index leads to each page of the manual.

use std::fs;
use std::path::{Path, PathBuf};

use super::{files, read, workspace};

/// Returns the lines of a page that are outside of its blocks of code.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_in_block = false;
    page.lines().filter(move |line| {
        is_in_block ^= line.trim_start().starts_with("```");
        !is_in_block
    })
}

/// Returns the anchors of the headings, as GitHub makes them.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    let headings = prose(page).filter_map(|line| line.strip_prefix('#')?.split_once(' '));
    headings.map(|(_, title)| {
        let title = title.to_lowercase().replace(' ', "-");
        title.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
    })
}

/// Returns the targets of the links of a page, except for those that leave the repository.
fn links(page: &str) -> impl Iterator<Item = &str> {
    let targets = prose(page).flat_map(|line| line.split("](").skip(1));
    let targets = targets.filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains("://"))
}

/// Returns the paths of pages in any text, with their anchors. A name without a folder can be that of any file.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-_$".contains(c));
    // A variable at the start stands for the workspace.
    let words = words.filter_map(|word| match word.strip_prefix('$') {
        Some(rest) => Some(rest.split_once('/')?.1),
        None => Some(word),
    });
    words.map(|word| word.trim_end_matches('.')).filter(|word| {
        let path = word.split_once('#').map_or(*word, |(path, _)| path);
        path.contains('/') && !path.starts_with('/') && is_page(Path::new(path))
    })
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// Returns whether the target exists, relative to `folder`. An anchor alone is one of `file`.
fn exists(file: &Path, folder: &Path, target: &str) -> bool {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = if path.is_empty() {
        file.to_owned()
    } else {
        folder.join(path)
    };
    path.exists() && (anchor.is_empty() || anchors(&read(&path)).any(|found| found == anchor))
}

#[test]
fn each_page_and_anchor_that_is_named_exists() {
    let (mut count, mut broken) = (0, Vec::new());
    for file in files(|_| true) {
        let Ok(text) = fs::read_to_string(&file) else {
            continue;
        };
        let folder = file.parent().expect("a folder");
        let linked = links(if is_page(&file) { &text } else { "" }).map(|target| (target, vec![folder]));
        let named = named_pages(&text).map(|target| (target, vec![folder, workspace()]));
        for (target, folders) in linked.chain(named) {
            count += 1;
            if !folders.iter().any(|folder| exists(&file, folder, target)) {
                broken.push(format!("{}: {target}", file.display()));
            }
        }
    }
    assert!(count > 200, "only {count} references were found");
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_index_leads_to_each_page() {
    let manual = workspace().join("docs");
    let index = manual.join("README.md");
    let linked: Vec<PathBuf> = links(&read(&index)).map(|target| manual.join(target)).collect();
    let pages = files(|path| is_page(path) && path.starts_with(&manual) && path != index);
    let missing: Vec<_> = pages.iter().filter(|page| !linked.contains(page)).collect();
    assert!(pages.len() > 10 && missing.is_empty(), "{missing:#?}");
}

//! Texts that fit on one line.

/// Maximum length of a line, in characters.
pub(super) const WIDTH: usize = 100;

/// Places at which a text can end, the best first.
const ENDS: [&[&str]; 4] = [&[". "], &["; "], &[": ", ", such as ", " ("], &[", "]];

/// A name, its text, and a note that follows if the line has room for it.
pub(super) type Row = (String, String, Option<String>);

/// Returns as many sentences as fit into `width`, or else as many clauses. A text without such an end stays whole.
pub(super) fn shortened(text: &str, width: usize) -> &str {
    let fits = |part: &&str| part.chars().count() <= width;
    let longest = |marks: &&[&str]| {
        let ends = marks.iter().flat_map(|mark| text.match_indices(*mark));
        let parts = ends.map(|(at, _)| &text[..at]).filter(fits);
        parts.max_by_key(|part| part.len())
    };
    let part = Some(text).filter(fits).or_else(|| ENDS.iter().find_map(longest));
    let part = part.unwrap_or(text);
    part.strip_suffix('.')
        .filter(|rest| !rest.ends_with('.'))
        .unwrap_or(part)
}

/// Formats a heading, and each row as a line. A table without rows is empty.
pub(super) fn table(heading: &str, rows: Vec<Row>) -> String {
    let Some(longest) = rows.iter().map(|(name, ..)| name.len()).max() else {
        return String::new();
    };
    let room = WIDTH.saturating_sub(longest + 4);
    let mut table = format!("{heading}:\n");
    for (name, text, note) in rows {
        let text = shortened(&text, room);
        let noted = note.map(|note| format!("{text} [{note}]"));
        let noted = noted.filter(|noted| noted.chars().count() <= room);
        table += &format!("  {name:longest$}  {}\n", noted.as_deref().unwrap_or(text));
    }
    table
}

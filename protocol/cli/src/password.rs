//! Detection of text that an editor, a shell or a comment has probably added to a password.

/// Characters without a shape that editors and web pages insert, the byte-order mark among them.
const INVISIBLE: [char; 5] = ['\u{feff}', '\u{200b}', '\u{200c}', '\u{200d}', '\u{2060}'];

/// Returns the probable mistake in a password, as a phrase that follows its name. No phrase repeats the password.
#[must_use]
pub fn password_doubt(password: &str) -> Option<&'static str> {
    let is_quoted = |quote| password.len() > 2 && password.starts_with(quote) && password.ends_with(quote);
    let has_comment = |mark| password.starts_with(mark) || password.contains(&format!(" {mark}"));
    let is_remark = password.starts_with('#') && password.trim_end().contains(' ');
    if password.contains(['\n', '\r']) {
        Some("contains a line break")
    } else if password.contains(INVISIBLE) {
        Some("contains a byte-order mark or another invisible character")
    } else if is_remark || password.contains(" #") || ["# ", "// ", "; "].into_iter().any(has_comment) {
        Some("seems to contain a comment")
    } else if password.trim() != password {
        Some("begins or ends with white space")
    } else if password.contains(char::is_control) {
        Some("contains a tab or another control character")
    } else if is_quoted('"') || is_quoted('\'') {
        Some("is enclosed in quotes")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn additions_are_named_and_usual_passwords_pass() {
        for (password, doubt) in [
            ("secret ", "white space"),
            ("\u{a0}secret", "white space"),
            ("secret\r", "line break"),
            ("# root\nsecret", "line break"),
            ("\u{feff}secret", "byte-order mark"),
            ("# password of root", "comment"),
            ("#password of root", "comment"),
            ("// root", "comment"),
            ("secret #root", "comment"),
            ("secret\t# root", "control character"),
            ("\"secret\"", "quotes"),
        ] {
            let found = password_doubt(password).expect(password);
            assert!(found.contains(doubt), "{password:?}: {found}");
        }
        for password in ["", "#k9#x", "correct horse", "a; b", "//x", "'", "it's", "пароль"] {
            assert_eq!(password_doubt(password), None, "{password:?}");
        }
    }
}

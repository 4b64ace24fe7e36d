//! The guard of permissions and limits whose keys probably do not have the intended meaning.

use raftkv_client::KeySpan;

use super::format;
use crate::input::confirm;
use crate::outcome::CommandError;

/// Guards a permission for keys that look like a pattern, a folder or a list.
pub(super) fn check(span: &KeySpan) -> Result<(), CommandError> {
    check_effect("permits", span)
}

/// Like [`check`] for a prefix, which may also lack its separator.
pub(super) fn check_prefix(prefix: &[u8]) -> Result<(), CommandError> {
    let span = KeySpan::prefix(prefix);
    match open_end(prefix) {
        Some(doubt) if self::doubt(&span).is_none() => {
            confirm::doubtful_change(&format!("this permits {doubt}"))
        }
        _ => check(&span),
    }
}

/// Describes a prefix that ends within a word: `pay` covers `payroll/` as well as `pay/`.
pub(super) fn open_end(prefix: &[u8]) -> Option<String> {
    let is_open = String::from_utf8_lossy(prefix).ends_with(char::is_alphanumeric);
    is_open.then(|| {
        format!(
            "the {}, which also covers all longer names, because it does not end in a separator such as /",
            format::keys(&KeySpan::prefix(prefix))
        )
    })
}

/// Like [`check`] for a change with another effect, which is a verb.
pub(crate) fn check_effect(effect: &str, span: &KeySpan) -> Result<(), CommandError> {
    let Some(doubt) = doubt(span) else {
        return Ok(());
    };
    confirm::doubtful_change(&format!("this {effect} only the {}: {doubt}", format::keys(span)))
}

fn doubt(span: &KeySpan) -> Option<&'static str> {
    let typed = &span.from[..];
    let is_key = *span == KeySpan::one(typed);
    if !is_key && *span != KeySpan::prefix(typed) {
        None
    } else if typed.contains(&b'*') {
        Some("* is no wildcard, and a prefix needs none")
    } else if typed.contains(&b',') {
        Some("a comma separates nothing, so name each key or prefix separately")
    } else if is_key && typed.ends_with(b"/") {
        Some("the keys below it need --prefix")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_that_ends_in_a_letter_or_digit_is_doubtful() {
        for prefix in ["pay", "team/1", "größ", "команда"] {
            assert!(open_end(prefix.as_bytes()).is_some(), "{prefix}");
        }
        for prefix in [&b""[..], b"pay/", b"pay:", b"pay-", b"pay.", b"pay_", b"pay\xff"] {
            assert_eq!(open_end(prefix), None);
        }
    }

    #[test]
    fn patterns_folders_and_lists_are_doubtful() {
        for (typed, as_key, as_prefix) in [
            ("app/*", true, true),
            ("*", true, true),
            ("app/,shared/", true, true),
            ("app/", true, false),
            ("app/colour", false, false),
        ] {
            let spans = [KeySpan::one(typed.as_bytes()), KeySpan::prefix(typed.as_bytes())];
            assert_eq!(
                spans.map(|span| doubt(&span).is_some()),
                [as_key, as_prefix],
                "{typed}"
            );
        }
        let range = KeySpan {
            from: "a,".into(),
            to: Some("b".into()),
        };
        assert_eq!((doubt(&range), doubt(&KeySpan::all())), (None, None));
    }
}

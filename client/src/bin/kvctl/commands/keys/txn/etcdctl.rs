//! Recognises a text that was written for `etcdctl txn`. Some such texts are valid here too, with another meaning.

use super::tokens::{Line, SyntaxError, Word};

/// Names with which the conditions of etcdctl begin, as in `value("key") = "1"`.
const CONDITIONS: [&str; 9] = [
    "value", "val", "version", "ver", "create", "c", "mod", "m", "lease",
];

/// Fails at the first line that shows the syntax of etcdctl. All other faults are left to the parser.
pub(super) fn refuse(text: &[u8]) -> Result<(), SyntaxError> {
    let lines = || (1..).zip(text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii));
    let of_line = lines().find_map(|(number, text)| Some((number, advice(number, text)?)));
    let found = of_line.or_else(|| {
        let advice = "etcdctl runs this line only if the conditions fail; to run all lines, begin with the header then";
        Some((failure_part(lines())?, advice.to_owned()))
    });
    found.map_or(Ok(()), |(line, advice)| {
        Err(SyntaxError {
            line,
            column: 1,
            message: format!("this looks like the syntax of etcdctl txn, and nothing was written: {advice}"),
        })
    })
}

/// Says how to correct a line that has a condition, an operation or a flag of etcdctl.
fn advice(number: usize, text: &[u8]) -> Option<String> {
    let name = text.split(|byte| *byte == b'(').next()?;
    if name.len() < text.len() && CONDITIONS.iter().any(|known| known.as_bytes() == name) {
        return Some("write conditions under the header if, as in value KEY = VALUE".to_owned());
    }
    let mut line = Line::read(number, text).ok()?;
    if line.take_keyword("del") {
        return Some("write delete instead of del".to_owned());
    }
    let mut words = std::iter::from_fn(|| line.take("a word").ok());
    words.find_map(|token| match token.word {
        Word::Bare(flag) if flag.strip_prefix("--")?.starts_with(char::is_alphabetic) => {
            Some(format!("if {flag} is a key or a value, put it in double quotes"))
        }
        Word::Bare(_) | Word::Quoted(_) => None,
    })
}

/// etcdctl ends its conditions, its success part and its failure part with an empty line each. Returns the first line
/// of the failure part in a text without conditions.
fn failure_part<'a>(lines: impl Iterator<Item = (usize, &'a [u8])>) -> Option<usize> {
    let mut empty_lines = 0;
    for (number, text) in lines {
        let mut line = Line::read(number, text).ok()?;
        if text.is_empty() {
            empty_lines += 1;
        } else if empty_lines == 0
            || ["if", "then", "else"]
                .iter()
                .any(|header| line.take_keyword(header))
        {
            return None;
        } else if empty_lines > 1 && !line.is_empty() {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_texts_of_etcdctl_are_refused() {
        for (text, line) in [
            ("value(\"a\") = \"1\"\n\nput a 2\n\n\n", Some(1)),
            ("\nput a 1\n\nput a 2\n\n", Some(4)),
            ("\r\n\r\nput a 2\r\n\r\n", Some(3)),
            ("\nput a --ignore-value\n\n\n", Some(2)),
            ("del a", Some(1)),
            ("put a 1\n\nput b 2\n\nput c 3", None),
            ("\nput a 1\nput b 2\n\n\n", None),
            ("\n\nthen\nput a 1\n\nput b 2", None),
            ("put a -1\nput b --\nput c \"--flag\"\nput d value(x)", None),
        ] {
            assert_eq!(
                refuse(text.as_bytes()).err().map(|error| error.line),
                line,
                "{text:?}"
            );
        }
    }
}

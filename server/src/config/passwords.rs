//! Keeps the passwords in URLs out of messages.

/// Replaces the password of each URL in a text: `http://user:secret@host` becomes `http://user:***@host`.
pub(crate) fn hide_passwords(text: &str) -> String {
    let mut parts = text.split("://");
    let mut hidden = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_end = |character: char| character.is_whitespace() || "/,\"".contains(character);
        let authority = part.split(is_end).next().unwrap_or_default();
        hidden.push_str("://");
        match (authority.find(':'), authority.rfind('@')) {
            (Some(colon), Some(at)) if colon < at => hidden.extend([&part[..=colon], "***", &part[at..]]),
            _ => hidden.push_str(part),
        }
    }
    hidden
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_passwords_are_hidden() {
        assert_eq!(
            hide_passwords(r#"a=http://u:p@a:1,b=https://u:p@:q@[::1]:2/x "s3://:p@c""#),
            r#"a=http://u:***@a:1,b=https://u:***@[::1]:2/x "s3://:***@c""#
        );
        let harmless = r#"http://u@a:1 http://a:1,n@x=http://b:2/@ {"url":"http://c:3","user":"u@x"} ://"#;
        assert_eq!(hide_passwords(harmless), harmless);
    }
}

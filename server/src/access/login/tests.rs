use std::fs;

use futures_util::FutureExt;
use raftkv_tls::token::TokenHash;
use tempfile::NamedTempFile;

use super::*;

/// The line of a token whose secret is its holder's name.
fn line(name: &str, rest: &str) -> String {
    format!("{name} token {} {rest}\n", TokenHash::of(name.as_bytes()))
}

/// A TLS connection with the certificate of `ops`, to a node with these rules.
fn connection(rules: &str) -> (Credentials, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, rules).unwrap();
    let credentials = Credentials {
        rules: Some(Arc::new(AccessFile::open(file.path()).unwrap())),
        certificate: Some(Certificate {
            name: Some("ops".into()),
            is_node: false,
        }),
    };
    (credentials, file)
}

fn caller(credentials: &Credentials) -> Caller {
    Caller {
        credentials: credentials.clone(),
        ..Caller::default()
    }
}

#[test]
fn a_token_replaces_the_certificate_even_if_it_is_invalid() {
    let old = line("old", "expires=2001-01-01T00:00:00Z");
    let (credentials, _file) = connection(&format!("ops admin\n{}{old}", line("alice", "")));
    for (token, name, is_administrator) in [(None, "ops", true), (Some(&b"alice"[..]), "alice", false)] {
        let login = caller(&credentials).log_in(token).unwrap();
        assert_eq!(login.name(), Some(name));
        assert_eq!(login.grants().unwrap().is_administrator(), is_administrator);
    }
    let refusal = |token: &str| caller(&credentials).log_in(Some(token.as_bytes())).unwrap_err();
    assert_eq!(refusal(""), LoginError::Unknown);
    assert_eq!(refusal(&TokenHash::of(b"alice").to_string()), LoginError::Unknown);
    assert!(matches!(refusal("old"), LoginError::Expired(_)));
}

#[tokio::test]
async fn a_login_ends_only_by_changes_that_concern_it() {
    let (token, limited) = (line("alice", ""), line("alice", "expires=9999-01-01T00:00:00Z"));
    for (changed, ends) in [
        (format!("alice read a\nbob admin\n{token}"), false),
        (format!("alice read a\n{limited}"), false),
        (format!("alice read,write a\nalice read c\n{token}"), false),
        (format!("alice read a/\n{token}"), true),
        ("alice read a\n".to_owned(), true),
    ] {
        let (credentials, file) = connection(&format!("alice read a\n{token}"));
        let login = caller(&credentials).log_in(Some(b"alice")).unwrap();
        let mut waiting = Box::pin(login.clone().ended());
        assert!(waiting.as_mut().now_or_never().is_none());
        fs::write(&file, &changed).unwrap();
        assert!(credentials.rules.unwrap().look().unwrap());
        assert_eq!(waiting.now_or_never().is_some(), ends, "{changed}");
        assert_eq!(
            login.ended().now_or_never().is_some(),
            ends,
            "a later wait: {changed}"
        );
    }
}

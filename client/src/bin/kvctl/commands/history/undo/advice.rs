//! Commands that an undo prints, in a form that a shell runs as it is.

use std::ffi::OsString;

use raftkv_protocol::internal::shell_word;

/// Flags that select the cluster and the client.
const CONNECTION_FLAGS: [&str; 6] = [
    "--endpoints",
    "--tls-ca",
    "--tls-cert",
    "--tls-key",
    "--token-file",
    "--token",
];

/// The start of a command that connects like the command line `line`. A token is not repeated.
pub(super) fn program(line: impl Iterator<Item = OsString>) -> String {
    let mut program = "kvctl".to_owned();
    let mut words = line.take_while(|word| word != "--");
    while let Some(word) = words.next() {
        let word = word.to_string_lossy();
        let (flag, joined) = match word.split_once('=') {
            Some((flag, value)) => (flag, Some(value.into())),
            None => (&*word, None),
        };
        if CONNECTION_FLAGS.contains(&flag) {
            let value = shell_word(joined.or_else(|| words.next()).unwrap_or_default());
            program += &format!(" {flag} {}", if flag == "--token" { "TOKEN" } else { &value });
        }
    }
    program
}

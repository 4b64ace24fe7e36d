//! Commands that kvctl suggests, in a form that a shell runs as it is.

use std::ffi::OsString;

use raftkv_client::Revisions;
use raftkv_protocol::shell_word;

/// Flags whose values select the cluster and the client.
const CONNECTION_FLAGS: [&str; 8] = [
    "--endpoints",
    "--tls-ca",
    "--tls-cert",
    "--tls-key",
    "--token-file",
    "--token",
    "--user",
    "--password-file",
];

/// Prints the command that takes back these revisions, if there are any. Each command that writes many keys ends with it.
pub(crate) fn way_back(written: &Revisions) {
    if !written.is_empty() {
        let program = program();
        eprintln!("kvctl: to take this back, use {program} undo --revision {written} --apply");
    }
}

/// The start of a command that connects like this process. Tokens and passwords are not repeated.
pub(crate) fn program() -> String {
    program_of(std::env::args_os())
}

fn program_of(line: impl Iterator<Item = OsString>) -> String {
    let mut program = "kvctl".to_owned();
    let mut words = line.take_while(|word| word != "--");
    while let Some(word) = words.next() {
        let word = word.to_string_lossy();
        let (flag, joined) = match word.split_once('=') {
            Some((flag, value)) => (flag, Some(value.into())),
            None => (&*word, None),
        };
        if flag == "--trusted-network" {
            program += " --trusted-network";
        } else if CONNECTION_FLAGS.contains(&flag) {
            let value = joined.or_else(|| words.next()).unwrap_or_default();
            let value = match (flag, value.to_string_lossy().split_once(':')) {
                ("--token", _) => "TOKEN".to_owned(),
                ("--user", Some((name, _))) => shell_word(name),
                _ => shell_word(&value),
            };
            program += &format!(" {flag} {value}");
        }
    }
    program
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggested_command_has_the_login_but_no_secret() {
        for (line, expected) in [
            ("delete -p a/ --token=secret", "kvctl --token TOKEN"),
            ("--user alice:secret import", "kvctl --user alice"),
            (
                "txn --user bob --password-file p",
                "kvctl --user bob --password-file p",
            ),
            (
                "del --trusted-network --endpoints a:1 -- --user x",
                "kvctl --trusted-network --endpoints a:1",
            ),
        ] {
            assert_eq!(program_of(line.split(' ').map(Into::into)), expected);
        }
    }
}

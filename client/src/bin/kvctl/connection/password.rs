//! The user and password of `kvctl` itself, and new passwords. No message repeats a password.

pub(crate) mod current;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::Args;
use console::Term;
use raftkv_cli::password_doubt;
use raftkv_client::{Client, ClientBuilder};
use raftkv_protocol::{MAX_PASSWORD_BYTES, Secret};
use raftkv_tls::text::{decode, follow_mark};

use crate::input::confirm;
use crate::outcome::CommandError;
use crate::output::escape::escaped;

const USER_VARIABLE: &str = "KVCTL_USER";
const PASSWORD_VARIABLE: &str = "KVCTL_PASSWORD";
const PASSWORD_FILE_VARIABLE: &str = "KVCTL_PASSWORD_FILE";
const TOKEN_VARIABLES: [&str; 2] = ["KVCTL_TOKEN", "KVCTL_TOKEN_FILE"];

/// Maximum number of bytes that are read for a password. A token, which can serve as one, fits too.
const LINE_BYTES: u64 = 1024;

/// Flags for a login by password.
#[derive(Args, Debug)]
#[command(next_help_heading = "Login by password")]
pub(crate) struct LoginOptions {
    /// User to log in as. The password comes from --password-file, $KVCTL_PASSWORD, $KVCTL_PASSWORD_FILE or the
    /// terminal. NAME:PASSWORD works too, but other users of this machine can see it. Default: $KVCTL_USER
    #[arg(long = "user", global = true, value_name = "NAME", conflicts_with_all = ["token", "token_file"])]
    login_user: Option<String>,
    /// File whose first line is the password of --user; - is standard input
    #[arg(long, global = true, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[arg(skip)]
    login: OnceLock<Login>,
}

#[derive(Debug)]
struct Login {
    user: String,
    password: Secret,
    /// The clones of one builder share a login, so the server checks the password once.
    builder: ClientBuilder,
}

/// Returns an environment variable. An empty one counts as unset.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    value.map(|value| value.to_string_lossy().into_owned())
}

impl LoginOptions {
    /// Obtains the password, if there is a user. A token takes precedence over the user of the environment.
    pub(crate) fn prepare(&self, has_token: bool) -> Result<(), CommandError> {
        let of_environment = || variable(USER_VARIABLE).filter(|_| !has_token);
        let Some(user) = self.login_user.clone().or_else(of_environment) else {
            return match self.password_file {
                Some(_) => Err(CommandError::Usage("--password-file needs --user NAME")),
                None => Ok(()),
            };
        };
        let (user, password) = self.with_password(user)?;
        if user.is_empty() {
            return Err(CommandError::Usage("the name of --user is empty"));
        }
        self.login.get_or_init(|| Login {
            builder: Client::builder().password(&user, &password),
            user,
            password: Secret(password),
        });
        Ok(())
    }

    /// A colon separates the password, unless a source of the same or a higher rank provides one.
    fn with_password(&self, user: String) -> Result<(String, String), CommandError> {
        let (stored, file) = (variable(PASSWORD_VARIABLE), variable(PASSWORD_FILE_VARIABLE));
        let can_split = self.login_user.is_some() || (stored.is_none() && file.is_none());
        let password = match (&self.password_file, user.split_once(':'), stored, file) {
            (Some(path), ..) => first_line(path)?,
            (None, Some((name, password)), ..) if can_split => {
                warn_about(password, "after the name of the user");
                return Ok((name.to_owned(), password.to_owned()));
            }
            (None, _, Some(password), _) => {
                warn_about(&password, &format!("in {PASSWORD_VARIABLE}"));
                password
            }
            (None, _, None, Some(path)) => first_line(Path::new(&path))?,
            (None, _, None, None) => ask(&format!("Password of {}", escaped(user.as_bytes())))?,
        };
        Ok((user, password))
    }

    /// Returns a builder that logs in; `None` without a user.
    pub(crate) fn builder(&self) -> Option<ClientBuilder> {
        self.login.get().map(|login| login.builder.clone())
    }

    /// Returns the login as environment variables, for a child process that connects to the same servers.
    pub(crate) fn environment(&self) -> Vec<(&'static str, OsString)> {
        let Some(Login { user, password, .. }) = self.login.get() else {
            return Vec::new();
        };
        let login = [
            (USER_VARIABLE, user.into()),
            (PASSWORD_VARIABLE, (&password.0).into()),
        ];
        let no_token = TOKEN_VARIABLES.map(|name| (name, OsString::new()));
        login.into_iter().chain(no_token).collect()
    }
}

/// Flags for the password that a user gets.
#[derive(Args, Debug)]
pub(crate) struct NewPassword {
    /// File whose first line is the new password. Default: the terminal, or else a line of standard input
    #[arg(long, value_name = "FILE", conflicts_with = "no_password")]
    new_password_file: Option<PathBuf>,
    /// The user has no password, and logs in by certificate or token
    #[arg(long)]
    no_password: bool,
    /// Confirm a password that seems to contain a comment, quotes or stray white space, or that is followed by more lines
    #[arg(long)]
    pub(crate) force: bool,
}

/// A new password that has not passed the guard yet.
pub(crate) struct Unconfirmed {
    pub(crate) password: String,
    /// The probable mistake, unless `--force` has confirmed it.
    pub(crate) doubt: Option<String>,
}

impl Unconfirmed {
    pub(crate) fn confirm(self) -> Result<String, CommandError> {
        if let Some(doubt) = &self.doubt {
            confirm::doubtful_argument(
                doubt,
                "give only the password, because it is used exactly as it is",
            )?;
        }
        Ok(self.password)
    }
}

impl NewPassword {
    /// Obtains the password; `None` with `--no-password`.
    pub(crate) fn read(&self, user: &str) -> Result<Option<String>, CommandError> {
        self.read_unconfirmed(user)?.map(Unconfirmed::confirm).transpose()
    }

    /// Like [`NewPassword::read`], for a password that the user may have already.
    pub(crate) fn read_unconfirmed(&self, user: &str) -> Result<Option<Unconfirmed>, CommandError> {
        let line = match &self.new_password_file {
            _ if self.no_password => return Ok(None),
            Some(path) => Line::read(path)?,
            None if io::stdin().is_terminal() => Line::ask_twice(user)?,
            None => Line::read(Path::new("-"))?,
        };
        match line.text.len() {
            0 => Err(CommandError::Usage(
                "the new password is empty: enter one, or use --no-password for a user without a password",
            )),
            1..=MAX_PASSWORD_BYTES => {
                let doubt =
                    password_doubt(&line.text).or(line.has_more.then_some("is the first of several lines"));
                let doubt = doubt.filter(|_| !self.force);
                Ok(Some(Unconfirmed {
                    doubt: doubt.map(|doubt| format!("the new password from {} {doubt}", line.source)),
                    password: line.text,
                }))
            }
            _ => Err(CommandError::Usage(
                "the new password is too long: the maximum is 72 bytes",
            )),
        }
    }
}

/// Asks on the terminal, without echo.
fn ask(question: &str) -> Result<String, CommandError> {
    let terminal = Term::stderr();
    if !terminal.is_term() {
        return Err(CommandError::Usage(
            "no terminal to ask for the password: use --password-file or KVCTL_PASSWORD to log in, and \
             --new-password-file to set one",
        ));
    }
    eprint!("{question}: ");
    terminal
        .read_secure_line()
        .map_err(|source| CommandError::ReadLines {
            path: "the terminal".into(),
            source,
        })
}

/// Warns about text that is probably not meant as a part of the password of a login. It stays a part, because existing
/// users can have such passwords.
pub(crate) fn warn_about(password: &str, place: &str) {
    if let Some(doubt) = password_doubt(password) {
        eprintln!("kvctl: warning: the password {place} {doubt}, and is used exactly as it is");
    }
}

/// Reads a password that exists already.
fn first_line(path: &Path) -> Result<String, CommandError> {
    let Line {
        text,
        has_more,
        source,
    } = Line::read(path)?;
    warn_about(&text, &format!("in {source}"));
    if text.is_empty() {
        eprintln!("kvctl: warning: the first line of {source} is empty, so the password is empty");
    }
    // After the password of a login, standard input can have the input of the command.
    let is_shared = path == Path::new("-") && !text.starts_with('#');
    if has_more && !is_shared {
        eprintln!(
            "kvctl: warning: {source} has several lines; the first one is the password, even if it is a comment"
        );
    }
    Ok(text)
}

/// A line with a password.
struct Line {
    text: String,
    has_more: bool,
    /// The name of its origin, for messages.
    source: String,
}

impl Line {
    /// Reads a line of a file, or of standard input for `-`. The rest of standard input stays available.
    fn read(path: &Path) -> Result<Line, CommandError> {
        let (name, line) = match path == Path::new("-") {
            true => (Path::new("standard input"), line_of(io::stdin().lock())),
            false => (path, File::open(path).map(BufReader::new).and_then(line_of)),
        };
        let (text, has_more) = line.map_err(|source| CommandError::ReadLines {
            path: name.to_owned(),
            source,
        })?;
        let source = escaped(name.as_os_str().as_encoded_bytes()).to_string();
        Ok(Line {
            text,
            has_more,
            source,
        })
    }

    fn ask_twice(user: &str) -> Result<Line, CommandError> {
        let text = ask(&format!("New password of {}", escaped(user.as_bytes())))?;
        if ask("The same again")? != text {
            return Err(CommandError::Usage(
                "the two passwords differ; nothing was changed",
            ));
        }
        Ok(Line {
            text,
            has_more: false,
            source: "the terminal".to_owned(),
        })
    }
}

/// Returns the next line, and whether more text has arrived with it. A wait for more could last for ever on a pipe.
fn line_of(mut reader: impl BufRead) -> io::Result<(String, bool)> {
    let (arrived, mut line) = (reader.fill_buf()?.to_vec(), Vec::new());
    Read::take(reader, LINE_BYTES).read_until(b'\n', &mut line)?;
    // In UTF-16, the end of a line has a second byte. So all that has arrived is decoded.
    let text = follow_mark(if arrived.len() > line.len() {
        &arrived
    } else {
        &line
    })?;
    let mut lines = text.split(|byte| *byte == b'\n');
    let first = decode(lines.next().unwrap_or_default())?;
    let has_more = lines.any(|line| !line.trim_ascii().is_empty());
    Ok((first.trim_end_matches('\r').to_owned(), has_more))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_one_line_and_keeps_its_spaces() {
        let mut input = "\u{feff} a b \r\nsecond".as_bytes();
        assert_eq!(line_of(&mut input).unwrap(), (" a b ".to_owned(), true));
        assert_eq!(line_of(&mut input).unwrap(), ("second".to_owned(), false));
        assert_eq!(line_of(&mut input).unwrap(), (String::new(), false));
        assert_eq!(
            line_of(&b"\xff\xfea\0\r\0\n\0"[..]).unwrap(),
            ("a".to_owned(), false)
        );
        assert!(line_of(&b"\xc3\n"[..]).is_err());
    }
}

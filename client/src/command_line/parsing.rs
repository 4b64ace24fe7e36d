//! Parsing of the command line.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Error, Parser};
use raftkv_cli::HelpLayout;
use raftkv_tls::token::TOKEN_PREFIX;

use super::double_dashes;

/// Parses the arguments of this process. An invalid command line ends the process
/// with a message and exit code 2.
#[must_use]
pub fn parse<P: Parser>(layout: &HelpLayout) -> P {
    let line = std::env::args_os;
    parse_line(line()).unwrap_or_else(|error| with_layout::<P>(error, line(), layout).exit())
}

/// Gives the help in an error of [`parse_line`] its layout.
#[must_use]
pub fn with_layout<P: Parser>(
    error: Error,
    line: impl IntoIterator<Item = OsString>,
    layout: &HelpLayout,
) -> Error {
    let program = P::command();
    layout.apply(error, &program, &double_dashes(program.clone(), line))
}

/// Parses a command line, which begins with the name of the program.
///
/// # Errors
/// When the line is invalid, or asks for the help or the version.
pub fn parse_line<P: Parser>(line: impl IntoIterator<Item = OsString>) -> Result<P, Error> {
    let mut program = P::command();
    let line = double_dashes(program.clone(), line);
    let matches = program.try_get_matches_from_mut(&line);
    let parsed = matches.and_then(|matches| P::from_arg_matches(&matches));
    parsed.map_err(|error| without_token(with_whole_argument(error.format(&mut program), &line)))
}

/// Hides an invalid or misplaced token, because error messages end up in logs.
fn without_token(mut error: Error) -> Error {
    let text = |error: &Error, kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let is_token_flag = text(&error, ContextKind::InvalidArg).starts_with("--token ");
    for kind in [
        ContextKind::InvalidValue,
        ContextKind::InvalidArg,
        ContextKind::InvalidSubcommand,
    ] {
        let typed = text(&error, kind);
        let is_token = is_token_flag && kind == ContextKind::InvalidValue && !typed.is_empty();
        if is_token || typed.contains(TOKEN_PREFIX) {
            error.insert(kind, ContextValue::String("(hidden token)".to_owned()));
            error.remove(ContextKind::Suggested);
        }
    }
    error
}

/// Puts the whole argument into the error: for an unknown `-param` clap names only `-p`, and suggests to pass
/// that as the value.
fn with_whole_argument(mut error: Error, line: &[OsString]) -> Error {
    let invalid = match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(invalid)) if error.kind() == ErrorKind::UnknownArgument => invalid,
        _ => return error,
    };
    let is_short = invalid.len() == 2 && invalid.starts_with('-');
    let whole = line.iter().filter_map(|argument| argument.to_str());
    let whole = whole.filter(|argument| is_short && argument.len() > 2);
    let Some(whole) = whole
        .into_iter()
        .find(|argument| argument.starts_with(invalid.as_str()))
    else {
        return error;
    };
    let whole = whole.to_owned();
    let tip = StyledStr::from(format!("to pass '{whole}' as a value, use '-- {whole}'"));
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    error.insert(ContextKind::InvalidArg, ContextValue::String(whole));
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Parser)]
    struct Program {
        key: String,
        value: Option<String>,
        #[arg(short, long)]
        flag: bool,
    }

    #[test]
    fn an_argument_that_looks_like_a_flag_is_named_whole() {
        let line = ["program", "k", "-param"].map(OsString::from);
        let message = parse_line::<Program>(line).expect_err("no such flag").to_string();
        assert!(message.contains("'-param' found"), "{message}");
        assert!(message.contains("'-- -param'"), "{message}");
        let line = ["program", "-flag", "k", "--", "-param"].map(OsString::from);
        let program = parse_line::<Program>(line).expect("as the message says");
        assert!(program.flag && program.key == "k");
        assert_eq!(program.value.as_deref(), Some("-param"));
    }
}

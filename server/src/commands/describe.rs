//! `server config`, `server completions` and `server man`.

use std::io::{self, Write};
use std::path::Path;

use clap_complete::Shell;

use super::ProgramError;
use crate::config::{Flags, Setting, Source, grammar};
use crate::error::ServerError;
use crate::startup::{ServerSettings, check_settings};

/// Only a start can find out whether the cluster has users.
const NEEDS_USERS: &str = "\
# This node starts only if its cluster has users (`kvctl auth status`). If not, it needs --access,
# --tls-client-certificates required, or --trusted-network.
";

/// Runs `server config`.
///
/// # Errors
/// When the `check` finds an error, or the output can not be written.
pub(super) fn print_settings(flags: &Flags, check: bool) -> Result<(), ProgramError> {
    let settings = ServerSettings::new(flags);
    let all = flags.sources.all.iter();
    let lines: String = all.map(|setting| line(setting, settings.as_ref().ok())).collect();
    print(lines.as_bytes())?;
    if check {
        if check_settings(&settings.map_err(ServerError::from)?)?.needs_users() {
            print(NEEDS_USERS.as_bytes())?;
        }
        print(b"# The settings are valid.\n")?;
    }
    Ok(())
}

pub(super) fn print_completions(program: &'static str, shell: Shell) -> Result<(), ProgramError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut grammar(program), program, &mut script);
    print(&script)
}

pub(super) fn write_manual_pages(program: &'static str, directory: &Path) -> Result<(), ProgramError> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(grammar(program), directory))
        .map_err(ProgramError::Output)
}

/// Formats a setting as a line of TOML with its source. Defaults are comments, so that a saved copy does not
/// fix them.
fn line(setting: &Setting, settings: Option<&ServerSettings>) -> String {
    let Setting { name, values, source } = setting;
    let text = (!values.is_empty()).then(|| setting.text());
    let Some(text) = text.or_else(|| derived_default(name, settings?)) else {
        return format!("# {name} is not set\n");
    };
    let is_integer = text.parse::<i64>().is_ok_and(|number| number.to_string() == text);
    // TOML accepts the escapes of JSON strings.
    let value = if is_integer {
        text
    } else {
        serde_json::Value::from(text).to_string()
    };
    let comment = if *source == Source::Default { "# " } else { "" };
    format!("{:<44} # {source}\n", format!("{comment}{name} = {value}"))
}

/// Default that depends on other settings.
fn derived_default(name: &str, settings: &ServerSettings) -> Option<String> {
    match name {
        "listen" => Some(settings.network.listen().to_string()),
        "data-dir" => Some(settings.storage.data_dir.display().to_string()),
        "tls-client-certificates" => {
            Some(format!("{:?}", settings.network.tls.as_ref()?.clients).to_lowercase())
        }
        _ => None,
    }
}

/// Writes to standard output. A closed pipe is no error: the reader has seen enough.
fn print(bytes: &[u8]) -> Result<(), ProgramError> {
    match io::stdout().write_all(bytes) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        outcome => outcome.map_err(ProgramError::Output),
    }
}

//! `server config`, `server completions` and `server man`.

use std::io::{self, Write};

use crate::config::{Config, Describe, Invocation, Setting, Source, grammar};
use crate::error::ServerError;
use crate::startup::{ServerSettings, check_settings};

/// Only a start can find out whether the cluster has users.
const NEEDS_USERS: &str = "\
# This node starts only if its cluster has users (`kvctl auth status`). If not, it needs --access,
# --tls-client-certificates required, or --trusted-network.
";

/// Failure of a subcommand that describes the program or its settings.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DescribeError {
    /// A node would not start with these settings.
    #[error(transparent)]
    Check(#[from] ServerError),
    /// The output is incomplete.
    #[error("failed to write the output: {0}")]
    Output(#[from] io::Error),
}

/// Runs `server config`, `server completions` or `server man`.
///
/// # Errors
/// When `--check` finds an error, or the output can not be written.
pub fn run_describe(describe: &Describe, invocation: &Invocation) -> Result<(), DescribeError> {
    let program = invocation.program;
    match describe {
        Describe::Config { check } => {
            let config = invocation.config();
            let settings = invocation.settings.all.iter();
            let lines: String = settings
                .map(|setting| line(setting, config.as_ref().ok()))
                .collect();
            print(lines.as_bytes())?;
            if *check {
                let settings = config.and_then(|config| ServerSettings::new(&config, Some(invocation)));
                if check_settings(&settings.map_err(ServerError::from)?)?.needs_users() {
                    print(NEEDS_USERS.as_bytes())?;
                }
                print(b"# The settings are valid.\n")?;
            }
        }
        Describe::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut grammar(program), program, &mut script);
            print(&script)?;
        }
        Describe::Man { directory } => {
            std::fs::create_dir_all(directory)?;
            clap_mangen::generate_to(grammar(program), directory)?;
        }
    }
    Ok(())
}

/// Formats a setting as a line of TOML with its source. Defaults are comments, so that a saved copy does not
/// fix them.
fn line(setting: &Setting, config: Option<&Config>) -> String {
    let Setting { name, values, source } = setting;
    let text = (!values.is_empty()).then(|| setting.text());
    let Some(text) = text.or_else(|| derived_default(name, config?)) else {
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
fn derived_default(name: &str, config: &Config) -> Option<String> {
    match name {
        "listen" => Some(config.listen.to_string()),
        "data-dir" => Some(config.data_dir.display().to_string()),
        "tls-client-certificates" => Some(format!("{:?}", config.tls.as_ref()?.clients).to_lowercase()),
        _ => None,
    }
}

/// Writes to standard output. A closed pipe is no error: the reader has seen enough.
fn print(bytes: &[u8]) -> io::Result<()> {
    match io::stdout().write_all(bytes) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        outcome => outcome,
    }
}

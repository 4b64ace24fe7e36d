//! `kvctl edit`

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::path::Path;

use bytes::Bytes;
use clap::Args;
use raftkv_client::Revision;
use tempfile::TempPath;
use tokio::process::Command;

use crate::connection::Options;
use crate::outcome::{CommandError, Outcome};
use crate::output::{self, Format};
use crate::running::signals;

/// Edit the value of a key in a text editor
///
/// The editor is $VISUAL, else $EDITOR, else vi. A missing key is created. The key keeps its time to live or
/// its lease. If the value did not end with a newline, the one that editors add is removed.
///
/// If another client changes the key meanwhile, nothing is written. After any failure to write, the edited
/// value stays in a file that the message names.
///
/// Example: kvctl edit config/app.json
#[derive(Args, Debug)]
pub(crate) struct Edit {
    /// Key to edit; put -- before a key that begins with a dash
    #[arg(allow_negative_numbers = true)]
    key: OsString,
}

impl Edit {
    pub(crate) async fn run(&self, options: &Options) -> Result<Outcome, CommandError> {
        let (editor, key) = (editor()?, output::argument_bytes(&self.key));
        let record = options.client()?.get(key.clone()).await?;
        let (before, read) = record.map_or((Bytes::new(), Revision(0)), |record| {
            (record.value, record.mod_revision)
        });
        let mut file = self
            .file_with(&before)
            .map_err(|source| CommandError::WriteFile {
                path: std::env::temp_dir(),
                source,
            })?;
        let ended = run_editor(editor, &file).await;
        let mut after = std::fs::read(&file).map_err(|source| CommandError::ReadFile {
            path: file.to_path_buf(),
            source,
        })?;
        remove_added_line_end(&before, &mut after);
        if after == before {
            ended?;
            match options.output {
                Format::Json => output::write(&output::written(options.output, &key, read))?,
                Format::Text | Format::Table => {
                    eprintln!("kvctl: the value is unchanged; nothing was written")
                }
            }
            return Ok(Outcome::Done);
        }
        let write = async {
            ended?;
            // The client is new, because the first connection may have broken while the editor ran.
            let client = options.client()?;
            Ok(client
                .set(key.clone(), after)
                .if_revision(read)
                .keep_lifetime()
                .await?)
        };
        let revision = write.await.map_err(|source: CommandError| {
            file.disable_cleanup(true);
            CommandError::NotSaved {
                path: file.to_path_buf(),
                source: Box::new(source),
            }
        })?;
        output::write_change(&output::written(options.output, &key, revision))?;
        Ok(Outcome::Done)
    }

    /// Creates a file that only this user can read. It has the extension of the key, by which editors select
    /// a syntax.
    fn file_with(&self, value: &[u8]) -> io::Result<TempPath> {
        let extension = Path::new(&self.key)
            .extension()
            .and_then(|extension| extension.to_str());
        let is_plain =
            |text: &&str| text.len() <= 16 && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let suffix = format!(".{}", extension.filter(is_plain).unwrap_or("txt"));
        let mut file = tempfile::Builder::new()
            .prefix("kvctl-")
            .suffix(&suffix)
            .tempfile()?;
        file.write_all(value)?;
        Ok(file.into_temp_path())
    }
}

/// Removes the LF or CRLF that an editor has added to a value without a final line end.
fn remove_added_line_end(before: &[u8], after: &mut Vec<u8>) {
    let final_crs = |text: &[u8]| text.iter().rev().take_while(|byte| **byte == b'\r').count();
    if after.ends_with(b"\n") && !before.ends_with(b"\n") {
        after.pop();
        if final_crs(after) > final_crs(before) {
            after.pop();
        }
    }
}

fn editor() -> Result<OsString, CommandError> {
    let mut named = ["VISUAL", "EDITOR"].into_iter().filter_map(std::env::var_os);
    match named.find(|editor| !editor.is_empty()) {
        Some(editor) => Ok(editor),
        None if io::stdin().is_terminal() => Ok("vi".into()),
        None => Err(CommandError::Usage(
            "no editor: standard input is not a terminal; set EDITOR, or use kvctl set",
        )),
    }
}

/// Runs the editor by a shell, because its name may be followed by arguments, as in `code --wait`.
async fn run_editor(editor: OsString, file: &Path) -> Result<(), CommandError> {
    let mut script = OsString::from("exec ");
    script.push(&editor);
    script.push(" \"$1\"");
    let running = Command::new("sh")
        .arg("-c")
        .arg(script)
        .arg("sh")
        .arg(file)
        .status();
    tokio::pin!(running);
    let ended = loop {
        tokio::select! {
            ended = &mut running => break ended,
            // The terminal sends Ctrl-C to the editor too, which decides whether it ends.
            Ok(()) = signals::interrupt() => {}
        }
    };
    match ended {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(CommandError::Editor { editor, status }),
        Err(source) => Err(CommandError::Command {
            command: editor,
            source,
        }),
    }
}

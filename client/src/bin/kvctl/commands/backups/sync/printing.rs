//! The output of `kvctl sync`. Only the text of a dry run has values.

use std::path::PathBuf;

use raftkv_client::Revision;
use raftkv_protocol::shell_word;
use serde_json::{Map, json};

use super::SyncArguments;
use super::plan::{Plan, Step};
use crate::outcome::{CommandError, counted};
use crate::output::escape::escaped;
use crate::output::report::Report;
use crate::output::{self, Format, advice, values};

impl SyncArguments {
    /// The command that writes what the dry run at this revision has shown.
    pub(super) fn command(&self, revision: Revision) -> String {
        let is_like_flag =
            self.source.as_os_str().as_encoded_bytes().starts_with(b"-") && self.source.as_os_str() != "-";
        let source = shell_word(PathBuf::from(if is_like_flag { "." } else { "" }).join(&self.source));
        let separator = if self.prefix.as_encoded_bytes().starts_with(b"-") {
            '='
        } else {
            ' '
        };
        let mut command = format!(
            "{} sync {source} --prefix{separator}{}",
            advice::program(),
            shell_word(&self.prefix)
        );
        for path in self.key_files.paths() {
            command += &format!(" --key-file={}", shell_word(path));
        }
        let flags = [
            (self.delete, " --delete"),
            (self.in_portions, " --in-portions"),
            (self.all, " --all"),
            (self.force, " --force"),
        ];
        command.extend(
            flags
                .into_iter()
                .filter_map(|(is_set, flag)| is_set.then_some(flag)),
        );
        format!("{command} --until {revision} --apply")
    }

    pub(super) fn print(&self, plan: &Plan, format: Format) -> Result<(), CommandError> {
        let has_written = self.apply && plan.has_writes();
        let [created, changed, deleted, kept] = plan.totals();
        let fields = json!({
            "applied": self.apply,
            "revision": plan.revision.0,
            "created": created,
            "changed": changed,
            "deleted": deleted,
        });
        let mut report = Report::new(format, "keys", &["KEY", "ACTION"]);
        for (key, step) in &plan.steps {
            let row = || vec![escaped(key).to_string(), step.name().to_owned()];
            report.add(|| self.lines(key, step), row, || step_json(key, step));
        }
        report.finish(&fields).map_err(|error| match error {
            CommandError::Write(error) if has_written => CommandError::WriteAfterChange(error),
            other => other,
        })?;
        let revision = plan.revision;
        if has_written {
            eprintln!("kvctl: {created} created, {changed} changed, {deleted} deleted, revision {revision}");
        } else if plan.has_writes() {
            eprintln!("kvctl: {created} to create, {changed} to change, {deleted} to delete");
        } else if plan.overridden == 0 {
            eprintln!("kvctl: nothing to change at revision {revision}");
        }
        if plan.overridden > 0 {
            eprintln!(
                "kvctl: the source has another value for {} with a lease or a time to live; delete such keys, and sync again",
                counted(plan.overridden, "key")
            );
        }
        if kept > 0 {
            eprintln!(
                "kvctl: the source lacks {}; --delete deletes such keys",
                counted(kept, "key")
            );
        }
        Ok(())
    }

    fn lines(&self, key: &[u8], step: &Step) -> String {
        let (name, key) = (step.name(), escaped(key));
        match (
            reason(step),
            step.values().filter(|_| !self.apply && !self.keys_only),
        ) {
            (Some(reason), _) => format!("{name} {key}: {reason}\n"),
            (None, None) => format!("{name} {key}\n"),
            (None, Some((old, new))) => {
                let [old, new] = [old, new].map(|value| value.map(|value| &value[..]));
                format!("{name} {key}\n{}", values::difference_of_bytes(old, new))
            }
        }
    }
}

/// The reason why a step writes nothing.
fn reason(step: &Step) -> Option<&'static str> {
    match step {
        Step::Keep => Some("the source lacks it"),
        Step::Skip(exemption) => Some(exemption.reason()),
        Step::Create { .. } | Step::Change { .. } | Step::Delete { .. } => None,
    }
}

fn step_json(key: &[u8], step: &Step) -> serde_json::Value {
    let mut fields = Map::from_iter([("action".to_owned(), json!(step.name()))]);
    fields.extend(reason(step).map(|reason| ("reason".to_owned(), json!(reason))));
    output::insert_bytes(&mut fields, "key", key);
    fields.into()
}

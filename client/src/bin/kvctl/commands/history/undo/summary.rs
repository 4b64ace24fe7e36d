//! The end of the output of an undo: its totals, what it has left out, and the next command.

use raftkv_client::{ErrorCode, KeySpan, Revision, Revisions};
use serde_json::{Value, json};

use super::{Changes, Run};
use crate::outcome::{CommandError, Outcome};
use crate::output::escape::in_quotes;
use crate::output::{self, Format, advice, spans};

impl Run<'_> {
    pub(super) async fn finish(mut self) -> Result<Outcome, CommandError> {
        let finished = self.report.finish(&self.fields());
        if self.format != Format::Json {
            self.report_omissions();
            self.report_effect();
        }
        self.report_way_back().await;
        match finished {
            Err(CommandError::Write(error)) if !self.totals.written.is_empty() => {
                Err(CommandError::WriteAfterChange(error))
            }
            Err(error) => Err(error),
            Ok(()) if self.totals.unrestored > 0 => Ok(Outcome::ConditionFailed),
            Ok(()) if self.revisions_without_changes().is_some() => Ok(Outcome::NotFound),
            Ok(()) => Ok(Outcome::Done),
        }
    }

    /// The listed revisions, if they have changed none of the covered keys. The user then meant something else.
    fn revisions_without_changes(&self) -> Option<&Revisions> {
        match &self.changes {
            Changes::Listed(revisions) if self.totals.keys == 0 => Some(revisions),
            Changes::Listed(_) | Changes::Between(..) => None,
        }
    }

    /// The changes of the undo, with the revisions that `--ago` and the latest state have stood for.
    pub(super) fn fixed_changes(&self) -> Changes {
        match &self.changes {
            Changes::Between(..) => {
                Changes::Between(Some(self.totals.interval.0), Some(self.totals.interval.1))
            }
            listed @ Changes::Listed(_) => listed.clone(),
        }
    }

    /// The fields of `POST /v1/undo`, and `take_back`.
    fn fields(&self) -> Value {
        let totals = &self.totals;
        let mut fields = json!({
            "applied": self.arguments.apply,
            "to_revision": totals.interval.0,
            "until_revision": totals.interval.1,
            "revision": totals.revision,
            "restored": totals.restored,
            "deleted": totals.deleted,
            "unrestored": totals.unrestored,
            "atomic": totals.is_atomic,
            "limited": totals.limited_to.is_some(),
        });
        if let Some(all) = totals.written.bounds() {
            fields["revisions_written"] = totals.written.to_string().into();
            fields["take_back"] = json!({ "to_revision": all.start().0 - 1, "until_revision": all.end().0 });
        }
        fields
    }

    fn report_omissions(&self) {
        let totals = &self.totals;
        if let Some(covered) = &totals.limited_to {
            spans::report_limit(covered, "read and write");
        }
        if totals.conflicts > 0 {
            let keys = output::number_of_keys(totals.conflicts);
            eprintln!("kvctl: skipped {keys} that changed again; --force overwrites such keys");
        }
        if totals.unrestored > totals.conflicts {
            let keys = output::number_of_keys(totals.unrestored - totals.conflicts);
            eprintln!("kvctl: cannot put back {keys}, because of a lease or a time to live that has passed");
        }
    }

    fn report_effect(&self) {
        let (arguments, totals) = (self.arguments, &self.totals);
        if let Some(revisions) = self.revisions_without_changes() {
            let keys = match (&arguments.compared.key, &arguments.compared.prefix) {
                (Some(key), _) => format!("the key {}", in_quotes(key.as_encoded_bytes())),
                (None, Some(prefix)) => {
                    format!("a key with the prefix {}", in_quotes(prefix.as_encoded_bytes()))
                }
                (None, None) => "a key that this undo covers".to_owned(),
            };
            eprintln!(
                "kvctl: nothing to undo: revision {revisions} did not change {keys}. A write of the same value is no change, \
                 and `kvctl history` shows the earlier ones"
            );
        } else if totals.first_written.is_none() {
            eprintln!("kvctl: nothing was changed");
        } else if arguments.apply {
            let effect = totals.effect("restored", "deleted");
            eprintln!("kvctl: {effect}, revision {}", totals.revision);
        } else {
            if !totals.is_atomic {
                eprintln!(
                    "kvctl: this undo does not fit into one transaction, so other clients can see it half done"
                );
            }
            let command = arguments.command(&self.fixed_changes(), arguments.writing_flags());
            eprintln!(
                "kvctl: dry run; to {}, use {command}",
                totals.effect("restore", "delete")
            );
        }
    }

    /// Says how the writes are taken back. A large undo can have pushed its own beginning out of history.
    async fn report_way_back(&self) {
        let Some((written, key)) = self
            .totals
            .written
            .bounds()
            .zip(self.totals.first_written.as_ref())
        else {
            return;
        };
        let before = Revision(written.start().0 - 1);
        let mut probe = self.client.diff(KeySpan::one(key), before).until(before);
        match probe.next_page().await {
            Err(error) if error.code() == Some(ErrorCode::Compacted) => {
                eprintln!("kvctl: this cannot be taken back: {error}");
            }
            Ok(_) | Err(_) => advice::way_back(&self.totals.written),
        }
    }
}

//! The documents of history, diff and undo.

use raftkv_protocol::{KeySpan, LeaseId, Limits, UndoAction};
use serde::ser::{Serialize, SerializeMap, Serializer};
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::Schema;

use super::super::json::{Node, Parse, Read};
use super::super::number::Seconds;
use super::kinds::{answer, documents, json_name, request};
use super::{Kind, Nullable, Octets, Record, Schemas, Text};

documents! {
    answer History<'a> {
        key: Option<Octets<'a>> = "The key, unless a range was requested.",
        changes: Vec<Change<'a>> = "The changes, newest first. Those of one revision are ordered by key.",
        oldest_revision: u64 = "The oldest readable revision.",
        cursor: Nullable<String> = "Cursor of the next page; null: this is the last page.",
        next_revision: Option<u64> = "With a cursor: the newest revision that the next page can contain.",
    }
    answer Change<'a> {
        key: Option<Octets<'a>> = "In the history of a range: the key.",
        revision: u64 = "The revision of the change.",
        time: Option<String> = "The time of the change (UTC), if history contains it.",
        author: Option<&'a str> = "The name of the client that made the change, if it was recorded.",
        deleted: bool = "Was the key deleted, or did it expire?",
        value: Option<Octets<'a>> = "The new value, unless only keys were requested.",
        create_revision: Option<u64> = "The revision that created the key.",
        version: Option<u64> = "Number of writes since the key was created.",
        lease: Option<Text<LeaseId>> = "The lease that the key was attached to.",
        remaining_seconds: Option<Seconds> = "Time until the value's time to live ends; 0 if it has passed.",
        before: Option<Record<'a>> =
            "In the history of a range: the record that was replaced or deleted, with its remaining time to live.",
    }
    answer Diff<'a> {
        from_revision: u64 = "The older revision.",
        to_revision: u64 = "The newer revision.",
        differences: Vec<Difference<'a>> = "The keys that differ, in order.",
        cursor: Nullable<String> = "Cursor of the next page; null: this is the last page.",
    }
    answer Difference<'a> {
        key: Octets<'a> = "The key.",
        before: Nullable<Record<'a>> = "The record at the older revision; null if there was none.",
        change: Change<'a> = "The last change up to the newer revision.",
    }
    request Undo<'n> {
        key: Option<Octets<'n>> = "The key.",
        prefix: Option<KeySpan> = "Instead of a key: all keys with this prefix.",
        revisions: Option<&'n str> = "The revisions to take back, such as 7,9-12. They need no key or prefix.",
        to_revision: Option<u64> = "Instead of revisions: the revision whose state is restored.",
        until_revision: Option<u64> = "With to_revision: the last revision to take back. Default: the latest.",
        apply: Option<bool> = "Write the keys. Default: a dry run.",
        force: Option<bool> = "Also overwrite keys that have changed again since.",
        all: Option<bool> = "Confirms an empty prefix, which is otherwise refused with to_revision and apply.",
        cursor: Option<&'n str> = "The cursor of the previous page. All other fields must be the same.",
    }
    answer Undone<'a> {
        applied: bool = "False: this was a dry run.",
        to_revision: u64 = "The revision before the first one that is taken back.",
        until_revision: u64 = "The last revision that is taken back.",
        revision: u64 = "The store's revision after this operation.",
        revisions_written: Option<String> = "The revisions that this call has written. Pass them as revisions to take it back.",
        restored: u64 = "Number of keys of this page with the action restore.",
        deleted: u64 = "Number of keys of this page with the action delete.",
        unrestored: u64 = "Number of keys of this page that a client has changed, and that are not put back.",
        atomic: bool = "True if the whole undo fits into one transaction, and so into this page.",
        limited: bool = "True if the undo covers only the ranges that the client may read and write.",
        keys: Vec<UndoneKey<'a>> = "The keys that the revisions have changed, in order.",
        cursor: Nullable<String> = "Cursor of the next page; null: this is the last page.",
    }
    answer UndoneKey<'a> {
        key: Octets<'a> = "The key.",
        action: Text<UndoAction> = "restore or delete; for a skipped key none, conflict, leased or expired.",
        forced: Option<bool> = "True if the action overwrites a later change.",
        unrestored: Option<bool> = "True if a client has changed the key, and it is not put back.",
    }
}

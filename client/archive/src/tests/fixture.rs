//! An archive of format 1, which every later version must read. `kvctl archive run` wrote it during these commands:
//! ```text
//! set a/old 1; set a/gone 2; set b/large (600 bytes); the full backup;
//! user add alice; lease grant 1h; set a/leased 3 --lease; set a/ttl 4 --ttl 1d; set a/old 5; delete a/gone
//! ```

use std::path::Path;

use super::*;
use crate::storage::Directory;

fn fixture() -> Directory {
    Directory::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/archive_format_1"))
}

#[tokio::test]
async fn an_archive_of_format_1_is_read() {
    let verified = verify(&fixture()).await.expect("an archive");
    assert_eq!(verified.problems, Problems::default());
    let short = |state: &State| {
        let records = state
            .keys
            .iter()
            .map(|(key, state)| (key.clone(), state.record.version));
        Vec::from_iter(records.map(|(key, version)| format!("{} {version}", String::from_utf8_lossy(&key))))
    };
    let old = extract(&fixture(), Target::Revision(Revision(4)))
        .await
        .expect("restorable");
    assert_eq!(short(&old), ["a/gone 1", "a/old 1", "b/large 1"]);
    let new = extract(&fixture(), Target::Newest).await.expect("restorable");
    assert_eq!(short(&new), ["a/leased 1", "a/old 2", "a/ttl 1", "b/large 1"]);
    assert_eq!(new.keys[&b"b/large"[..]].record.value, vec![b'x'; 600]);
    assert_eq!(Vec::from_iter(new.leases.into_values()), [3_600_000]);
    assert!(new.summary.users.iter().any(|(key, _)| key.ends_with(b"alice")));
}

#[tokio::test]
async fn an_export_has_the_remaining_times_and_the_keys_of_leases() {
    let mut keys = Vec::new();
    let take = |kv: raftkv_protocol::KeyValue, remaining: Option<Duration>| {
        let is_about_a_day = remaining.map(|time| (86_300..86_400).contains(&time.as_secs()));
        keys.push((kv.key, kv.record.value, kv.record.lease.is_some(), is_about_a_day));
        Ok(())
    };
    let export = |state: crate::State<'_>| {
        Ok((
            state.point().revision,
            state.into_keys().export::<ArchiveError>(take)?.keys,
        ))
    };
    let exported = with_state(&fixture(), Target::Newest, Some(b"a/"), export).await;
    assert_eq!(exported.expect("restorable"), (Revision(8), 3));
    let expected = [
        ("a/leased".into(), "3".into(), true, None),
        ("a/old".into(), "5".into(), false, None),
        ("a/ttl".into(), "4".into(), false, Some(true)),
    ];
    assert_eq!(keys, expected);
}

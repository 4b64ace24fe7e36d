//! An archive of format 1, which every later version must read. `kvctl archive run` wrote it during these commands:
//! ```text
//! set a/old 1; set a/gone 2; set b/large (600 bytes); the full backup;
//! user add alice; lease grant 1h; set a/leased 3 --lease; set a/ttl 4 --ttl 1d; set a/old 5; delete a/gone
//! ```

use std::path::Path;

use super::*;
use crate::commands::backups::archive::storage::Directory;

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
    let file = extract_file(&fixture(), Target::Newest, Some(b"a/"))
        .await
        .expect("restorable");
    let lines = serde_json::Deserializer::from_slice(&file).into_iter::<serde_json::Value>();
    let mut lines: Vec<_> = lines.map(|line| line.expect("JSON")).collect();
    let lease = lines[1]["lease"].take();
    assert_eq!(lease.as_str().map(str::len), Some(16), "{lease}");
    let ttl = lines[3]["ttl_seconds"].take().as_f64().expect("a number");
    assert!((86_300.0..86_400.0).contains(&ttl), "{ttl}");
    let expected = [
        serde_json::json!({ "start": { "prefix": "a/", "revision": 8 } }),
        serde_json::json!({ "key": "a/leased", "value": "3", "lease": null }),
        serde_json::json!({ "key": "a/old", "value": "5" }),
        serde_json::json!({ "key": "a/ttl", "value": "4", "ttl_seconds": null }),
        serde_json::json!({ "end": { "keys": 3, "revision": 8 } }),
    ];
    assert_eq!(lines, expected);
}

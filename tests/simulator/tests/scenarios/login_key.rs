//! The key of login tokens in backups, and its renewal.

use raftkv_protocol::{AdminCommand, Answer, BackupRequest, Request, SigningKey};
use raftkv_store::snapshot::Contents;

use super::steps::{Cluster, KEY, Moves, change_auth, code, enable_users, put};

fn with_users(seed: u64) -> Cluster {
    let mut cluster = Cluster::ready(seed);
    assert_eq!(code(&cluster.call(0, put("k", "v"))), None);
    enable_users(&mut cluster);
    cluster
}

#[test]
fn only_a_member_gets_the_key_in_a_backup() {
    let mut cluster = with_users(1);
    for (is_member, expected) in [(true, Some(&KEY)), (false, None)] {
        // The sender of each request counts, not the one that has begun the backup.
        let begun = cluster.ask_last_hop(0, Request::Backup(BackupRequest::Begin));
        let (mut response, mut contents) = (cluster.wait(begun), None::<Contents>);
        while let Ok(Answer::Backup(piece)) = response.outcome {
            match &mut contents {
                None => contents = Some(Contents::default()),
                Some(contents) if !contents.is_complete() => drop(contents.read(piece.bytes).unwrap()),
                Some(_) => {}
            }
            let Some(place) = piece.next else { break };
            let request = Request::Backup(BackupRequest::Continue(place));
            let token = match is_member {
                true => cluster.ask_last_hop(0, request),
                false => cluster.ask(0, request),
            };
            response = cluster.wait(token);
        }
        let (_, tables) = contents.unwrap().finish().unwrap();
        assert!(tables.auth().is_enabled());
        assert_eq!(tables.auth().signing_key(), expected);
    }
}

#[test]
fn a_renewal_neither_replaces_a_private_key_nor_enables_authentication() {
    let mut cluster = with_users(2);
    for expected in [Some(&KEY), None] {
        change_auth(&mut cluster, AdminCommand::RenewKey(SigningKey([8; 32])));
        cluster.run_for(std::time::Duration::from_secs(1));
        let users = cluster.node(0).store().unwrap().auth();
        assert_eq!((users.signing_key(), users.has_exposed_key()), (expected, false));
        change_auth(&mut cluster, AdminCommand::Disable);
    }
}

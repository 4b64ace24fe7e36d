//! Users, passwords and replicated tokens through the client library.

use raftkv_client::{
    AuthError, AuthFailure, Client, ClientBuilder, ErrorCode, KeySpan, LoginMethod, OpResult, Operation,
    PermissionKind, RuleSource, Transaction, WatchItem,
};
use raftkv_harness::{Cluster, Deadline, PATIENCE};
use tokio::time::timeout;

use crate::client::run;
use crate::start_nodes;

type Outcome = Result<(), Box<dyn std::error::Error>>;

fn builder(cluster: &Cluster) -> ClientBuilder {
    Client::builder().endpoints(cluster.endpoints()).timeout(PATIENCE)
}

/// Adds the users root and alice, whose passwords are their names, and enables authentication.
async fn add_users(client: &Client) -> Outcome {
    let auth = client.auth();
    auth.add_role("app").await?;
    auth.grant_permission("app", PermissionKind::ReadWrite, &KeySpan::prefix(b"app/"))
        .await?;
    for (user, role) in [("root", "root"), ("alice", "app")] {
        auth.add_user(user, Some(user)).await?;
        auth.grant_role(user, role).await?;
    }
    auth.enable().await?;
    Ok(())
}

async fn is_denied(client: &Client, key: &'static str) -> bool {
    let outcome = client.get(key).await;
    outcome.is_err_and(|error| error.code() == Some(ErrorCode::PermissionDenied))
}

#[test]
fn a_client_with_a_password_logs_in_whenever_the_cluster_asks_for_it() -> Outcome {
    let mut cluster = start_nodes(3);
    let [root, alice] = ["root", "alice"].map(|user| builder(&cluster).password(user, user));
    let (root, alice) = (root.build()?, alice.build()?);
    let wrong = builder(&cluster).password("alice", "wrong").build()?;
    run(async {
        // Both clients are connected before the users exist.
        alice.set("app/a", "1").await?;
        add_users(&root).await?;
        alice.set("app/a", "2").await?;
        assert!(is_denied(&alice, "secret").await);
        let refusal = wrong.get("app/a").await.expect_err("a wrong password");
        assert!(refusal.to_string().contains("password is wrong"), "{refusal}");

        // This ends the tokens of all logins.
        root.auth().disable().await?;
        root.auth().enable().await?;
        let leader = cluster.wait_for_leader(Deadline::after(PATIENCE));
        cluster.node_mut(leader).kill9();
        alice.set("app/a", "3").await?;
        assert_eq!(root.auth().status().await?.rules, RuleSource::Users);

        root.auth().set_password("alice", Some("new")).await?;
        assert!(is_denied(&alice, "app/a").await);
        let identity = builder(&cluster)
            .password("alice", "new")
            .build()?
            .auth()
            .whoami()
            .await?;
        assert_eq!(
            (identity.name.as_deref(), identity.method),
            (Some("alice"), LoginMethod::Password)
        );
        assert_eq!(identity.writes, [KeySpan::prefix(b"app/")]);
        Ok(())
    })
}

#[test]
fn a_revoked_token_loses_its_rights_and_its_watch() -> Outcome {
    let cluster = start_nodes(1);
    run(async {
        let root = builder(&cluster).password("root", "root").build()?;
        add_users(&root).await?;
        let token = root.auth().issue_token("laptop", "alice", None).await?;
        let alice = builder(&cluster).token(token.secret()).build()?;
        let mut watch = alice.watch_prefix("app/").from_snapshot().stream();
        while !matches!(
            watch.next().await.expect("a snapshot")?,
            WatchItem::SnapshotEnd(_)
        ) {}
        let tokens = root.auth().tokens().await?;
        assert_eq!(
            (tokens.len(), &*tokens[0].name, &*tokens[0].user),
            (1, "laptop", "alice")
        );

        root.auth().revoke_token("laptop").await?;
        assert!(is_denied(&alice, "app/a").await);
        let end = timeout(PATIENCE, watch.next()).await?.expect("an error");
        assert_eq!(
            end.expect_err("no rights").code(),
            Some(ErrorCode::PermissionDenied)
        );
        let again = root.auth().revoke_token("laptop").await;
        assert!(
            matches!(again, Err(AuthFailure::Refused(AuthError::TokenNotFound))),
            "{again:?}"
        );
        Ok(())
    })
}

#[test]
fn an_anonymous_client_reads_public_keys_in_a_nested_transaction() -> Outcome {
    let cluster = start_nodes(1);
    run(async {
        let root = builder(&cluster).password("root", "root").build()?;
        add_users(&root).await?;
        root.auth().set_public(&[KeySpan::prefix(b"app/")]).await?;
        root.set("app/a", "1").await?;

        let inner = Transaction::new().then([Operation::get("app/a")]);
        let outer = Transaction::new().then([Operation::nested(&inner)]);
        let done = builder(&cluster).build()?.transact(outer).await?;
        let [OpResult::Txn { results, .. }] = &done.results[..] else {
            panic!("{done:?}")
        };
        assert!(
            matches!(&results[..], [OpResult::Got { kvs, .. }] if kvs[0].record.value == "1"),
            "{results:?}"
        );
        Ok(())
    })
}

//! `kvctl` and `kvbench` without a server, and with answers that a real server does not give on request.
//! Tests with real servers are in `tests/tests`.
#![allow(
    clippy::unwrap_used,
    reason = "a test ends where something is not as expected"
)]

use std::process::{Output, Stdio};
use std::sync::OnceLock;

use crate::fake_server::{Act, FakeServer, member, put_at};
use raftkv_protocol::{
    Answer, ClusterVersion, Command, ErrorCode, Failure, Force, MemberCommand, NodeInfo, NodeName, Request,
    RoleName, decode_command,
};

async fn run(program: &str, endpoints: &str, line: &[&str]) -> Output {
    let mut command = tokio::process::Command::new(program);
    let command = command
        .env("KVCTL_ENDPOINTS", endpoints)
        .args(line)
        .stdin(Stdio::null());
    command.output().await.unwrap()
}

async fn kvctl(endpoints: &str, line: &[&str]) -> Output {
    run(env!("CARGO_BIN_EXE_kvctl"), endpoints, line).await
}

/// Returns a store that acknowledges writes without keeping them. It rejects writes to `full`, and answers
/// those to `lost` with an unknown outcome.
async fn store() -> FakeServer {
    let mut revision = 1;
    let server = FakeServer::start(move |request| {
        let outcome = match request.request.as_ref().unwrap() {
            Request::Get { .. } => Ok(Answer::NotFound),
            Request::Write(command) => match decode_command(command.encoded()).unwrap() {
                Command::Put { key: b"full", .. } => {
                    Err(Failure::new(ErrorCode::NoSpace, "the disk is full"))
                }
                Command::Put { key: b"lost", .. } => {
                    Err(Failure::new(ErrorCode::OutcomeUnknown, "the leader stepped down"))
                }
                Command::Put { .. } => {
                    revision += 1;
                    put_at(revision)
                }
                other => panic!("the programs do not send {other:?}"),
            },
            Request::Member(command) => change(command),
            _ => unreachable!("the fake server answers this itself, or it is not asked"),
        };
        vec![Act::Answer(request.id, outcome)]
    })
    .await;
    server.set_status(|status| status.members = vec![member("node1", server.address())]);
    server
}

/// Accepts all changes. The result of a transfer of leadership to node9 is unknown.
fn change(command: &MemberCommand) -> Result<Answer, Failure> {
    let node9 = NodeName::from("node9");
    match command {
        MemberCommand::TransferLeader { to: Some(name) } if *name == node9 => {
            Err(Failure::new(ErrorCode::OutcomeUnknown, "lost"))
        }
        _ => {
            let mut learner = member("node4", &"127.0.0.1:7004".into());
            learner.voter = matches!(
                command,
                MemberCommand::Promote {
                    force: Force::Yes,
                    ..
                }
            );
            Ok(Answer::Members(vec![learner]))
        }
    }
}

/// Only a ready node knows whether it has users, and so whether to warn of its open ports.
#[tokio::test]
async fn status_has_the_warnings_of_a_node_that_becomes_ready_between_two_answers() {
    static NODE: OnceLock<FakeServer> = OnceLock::new();
    let mut warnings = Vec::new();
    let node = FakeServer::start(move |request| {
        let outcome = match request.request.as_ref().unwrap() {
            Request::NodeInfo => {
                let mut info = NodeInfo::new(Some(ClusterVersion::V1), ClusterVersion::V1);
                info.warnings = std::mem::replace(&mut warnings, vec!["the ports are open".to_owned()]);
                NODE.get().unwrap().set_status(|status| status.ready = true);
                Ok(Answer::NodeInfo(info))
            }
            _ => Err(Failure::new(ErrorCode::PermissionDenied, "no rate limits")),
        };
        vec![Act::Answer(request.id, outcome)]
    })
    .await;
    let node = NODE.get_or_init(|| node);
    node.set_status(|status| {
        status.members = vec![member("fake", node.address())];
        (status.role, status.ready) = (RoleName::Leader, false);
    });
    let output = kvctl(&node.address().to_string(), &["status", "--wait", "20s"]).await;
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{said}");
    assert!(said.contains("warning: fake: the ports are open"), "{said}");
}

#[tokio::test]
async fn kvbench_reports_lost_writes_and_values_over_the_limit() {
    let store = store().await;
    store.set_status(|status| status.leader = Some(NodeName::from("node1")));
    for (line, code, expected) in [
        (
            "put --keys 100 --operations 400 --warmup 0s --verify",
            1,
            "acknowledged",
        ),
        (
            "put --value-bytes 9000000 --clients 1 --operations 1 --warmup 0s",
            2,
            "too_large",
        ),
    ] {
        let line = format!("{line} --endpoints {}", store.address());
        let line: Vec<&str> = line.split(' ').collect();
        let output = run(env!("CARGO_BIN_EXE_kvbench"), "", &line).await;
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test]
async fn changes_are_printed_and_failures_have_exit_codes() {
    let store = store().await;
    let learner = "node4  learner  127.0.0.1:7004  -\n";
    let voter = "node4  voter  127.0.0.1:7004  -\n";
    // The status of this store names no leader.
    let handed_over = "leadership was transferred; run kvctl status to see the new leader\n";
    let cases: [(&[&str], &str, i32, &str); 11] = [
        (&["set", "full", "v"], "", 3, "the disk is full"),
        (&["set", "lost", "v"], "", 5, "unknown"),
        (&["member", "add", "node4"], learner, 0, ""),
        (
            &[
                "member",
                "add",
                "node4",
                "--learner",
                "--address",
                "127.0.0.1:7004",
            ],
            learner,
            0,
            "",
        ),
        (&["member", "promote", "node4"], learner, 0, ""),
        (&["member", "promote", "node4", "--force"], voter, 0, ""),
        (&["member", "remove", "node3", "--force"], learner, 0, ""),
        (&["member", "replace", "node3"], learner, 0, ""),
        (&["member", "transfer-leader"], handed_over, 0, ""),
        (&["member", "transfer-leader", "node4"], handed_over, 0, ""),
        (&["member", "transfer-leader", "node9"], "", 5, "unknown"),
    ];
    for (line, stdout, code, stderr) in cases {
        let output = kvctl(&store.address().to_string(), line).await;
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(
            (&*String::from_utf8_lossy(&output.stdout), output.status.code()),
            (stdout, Some(code)),
            "{line:?}: {said}"
        );
        assert!(
            said.contains(stderr) && said.lines().count() <= 1,
            "{line:?}: {said}"
        );
    }
}

#[tokio::test]
async fn completions_are_printed_for_a_shell() {
    let output = kvctl("127.0.0.1:1", &["completions", "bash"]).await;
    assert_eq!(output.status.code(), Some(0));
    assert!(String::from_utf8(output.stdout).unwrap().contains("_kvctl"));
}

#[tokio::test]
async fn certificates_are_made_kept_and_renewed() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("certificates");
    let directory = directory.to_str().unwrap();
    let certificate = async |line: &[&str]| {
        let line = [&["certificate"], line, &["--directory", directory]].concat();
        let output = kvctl("127.0.0.1:1", &line).await;
        let said = String::from_utf8(output.stderr).unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stdout).unwrap(),
            said,
        )
    };
    let read = |name: &str| std::fs::read_to_string(format!("{directory}/{name}")).unwrap();
    let node = ["node", "node1", "--host", "127.0.0.1,node1.example"];
    let (code, flags, said) = certificate(&node).await;
    assert_eq!(code, Some(0), "{said}");
    let expected = format!(
        "--tls-ca {directory}/ca.pem --tls-cert {directory}/node1.pem --tls-key {directory}/node1.key\n"
    );
    assert_eq!(flags, expected);
    let (authority, first) = (read("ca.pem"), read("node1.pem"));
    #[cfg(unix)]
    for (name, mode) in [("ca.key", 0o600), ("node1.key", 0o600), ("node1.pem", 0o644)] {
        use std::os::unix::fs::PermissionsExt;
        let metadata = std::fs::metadata(format!("{directory}/{name}")).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o777, mode, "{name}");
    }

    let (code, _, said) = certificate(&node).await;
    assert_eq!(code, Some(2));
    assert!(said.contains("--renew"), "{said}");
    assert_eq!(read("node1.pem"), first);
    let (code, _, said) = certificate(&[&node[..], &["--renew"]].concat()).await;
    assert_eq!((code, said.as_str()), (Some(0), ""));
    assert_ne!(read("node1.pem"), first);
    assert_eq!(read("ca.pem"), authority);

    let none = read("ca.crl");
    assert_eq!(certificate(&["client", "carol"]).await.0, Some(0));
    let (code, flags, said) = certificate(&["revoke", "carol"]).await;
    assert_eq!(code, Some(0), "{said}");
    assert_eq!(flags, format!("--tls-crl {directory}/ca.crl\n"));
    assert_ne!(read("ca.crl"), none);
    for name in ["nobody", "../carol", "ca"] {
        let (code, _, said) = certificate(&["revoke", name]).await;
        assert_eq!(code, Some(2), "{name}: {said}");
        assert!(said.contains("neither a file"), "{name}: {said}");
    }

    for (line, expected) in [
        (&["client", "ca"][..], "can not be a file name"),
        (&["client", "../alice"], "can not be a file name"),
        (&["node", "node2"], "--host"),
        (&["node", "node2", "--host", "a b"], "not a valid host name"),
        (&["client", "alice", "--days", "0"], "0 is not in"),
    ] {
        let (code, _, said) = certificate(line).await;
        assert_eq!(code, Some(2), "{line:?}: {said}");
        assert!(said.contains(expected), "{line:?}: {said}");
    }
    let (foreign, _) = (tempfile::tempdir().unwrap(), ());
    let line = [
        "certificate",
        "client",
        "bob",
        "--directory",
        foreign.path().to_str().unwrap(),
    ];
    assert_eq!(kvctl("127.0.0.1:1", &line).await.status.code(), Some(0));
    std::fs::copy(foreign.path().join("ca.pem"), format!("{directory}/ca.pem")).unwrap();
    let (code, _, said) = certificate(&["client", "alice"]).await;
    assert_eq!(code, Some(2));
    assert!(said.contains("do not match"), "{said}");
    std::fs::remove_file(format!("{directory}/ca.key")).unwrap();
    let (code, _, said) = certificate(&["client", "alice"]).await;
    assert_eq!(code, Some(2));
    assert!(said.contains("ca.key is missing"), "{said}");
}

#[tokio::test]
async fn certificate_files_that_can_not_be_used_are_named_before_anything_is_sent() {
    for (line, code, expected) in [
        (
            &["get", "k", "--tls-ca", "/no/such/ca.pem"][..],
            2,
            "cannot read /no/such/ca.pem",
        ),
        (&["get", "k", "--tls-cert", "c.pem"], 2, "configure both files"),
        (
            &["get", "k", "--tls-ca", "ca.pem", "--tls-key", "k.key"],
            2,
            "configure both files",
        ),
    ] {
        let output = kvctl("127.0.0.1:1", line).await;
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line:?}: {said}");
        assert!(said.contains(expected), "{line:?}: {said}");
    }
}

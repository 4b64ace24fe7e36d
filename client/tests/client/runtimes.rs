//! One client in several runtimes, some of which are suspended or have ended.
#![allow(
    clippy::unwrap_used,
    reason = "a test ends where something is not as expected"
)]

use std::future::{Future, IntoFuture, poll_fn};
use std::sync::OnceLock;
use std::task::Poll;
use std::time::Duration;

use crate::fake_server::runtime::{RuntimeThread, runtime};
use crate::fake_server::{Act, FakeServer, PATIENCE, builder, change, client_of, put_at};
use raftkv_client::{Applied, Client, KeySpan, Revision, Watch, WatchItem, Writes};
use raftkv_protocol::{Answer, Command, Request, SessionId, WatchStart, decode_command};
use tokio::time::timeout;

/// Starts a server that answers every write, on its own thread.
fn server_of_writes() -> (RuntimeThread, FakeServer) {
    let thread = RuntimeThread::start();
    let server = thread.handle.block_on(FakeServer::start(|request| {
        vec![Act::Answer(request.id, put_at(7))]
    }));
    (thread, server)
}

/// Polls a future until its request was sent, but not until it completes.
async fn begin(future: &mut (impl Future + Unpin), has_begun: impl Fn() -> bool) {
    let begun = poll_fn(|context| {
        let outcome = std::pin::Pin::new(&mut *future).poll(context);
        assert!(outcome.is_pending(), "it is answered later");
        context.waker().wake_by_ref();
        match has_begun() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    });
    timeout(PATIENCE, begun).await.unwrap();
}

#[test]
fn a_runtime_that_stands_still_holds_up_no_other() {
    let (_thread, server) = server_of_writes();
    let client = client_of(&[&server]);
    let (first, second) = (runtime(), runtime());
    for runtime in [&first, &second, &first] {
        let set = async { timeout(PATIENCE, client.set("key", "value").into_future()).await };
        assert_eq!(runtime.block_on(set).unwrap().unwrap(), Revision(7));
    }
    assert_eq!(server.seen().connections, 2);
}

#[test]
fn a_static_client_works_in_one_runtime_after_the_other() {
    static CLIENT: OnceLock<Client> = OnceLock::new();
    let (_thread, server) = server_of_writes();
    for _ in 0..3 {
        let client = CLIENT.get_or_init(|| client_of(&[&server]));
        assert_eq!(
            runtime()
                .block_on(async { client.set("key", "value").await })
                .unwrap(),
            Revision(7)
        );
    }
}

#[test]
fn writes_that_stand_still_with_their_runtime_do_not_use_up_the_numbers_of_others() {
    let thread = RuntimeThread::start();
    let mut sessions = 0;
    let server = thread.handle.block_on(FakeServer::start(move |request| {
        let Ok(Request::Write(command)) = &request.request else {
            panic!("{request:?}")
        };
        let answer = match decode_command(command.encoded()).unwrap() {
            Command::OpenSession { .. } => {
                sessions += 1;
                Ok(Answer::SessionOpened {
                    session: SessionId(sessions),
                    ttl_ms: 60_000,
                })
            }
            _ if command.once().unwrap().session == SessionId(1) => return Vec::new(),
            _ => put_at(7),
        };
        vec![Act::Answer(request.id, answer)]
    }));
    let client = Client::builder()
        .endpoints([server.address().to_string()])
        .writes(Writes::ExactlyOnce)
        .build()
        .unwrap();
    let (first, second) = (runtime(), runtime());
    let mut unanswered = client.set("first", "value").into_future();
    // The two requests are the opening of the session and the write.
    first.block_on(begin(&mut unanswered, || server.seen().requests == 2));
    for _ in 0..=raftkv_protocol::SESSION_WINDOW {
        let written = second.block_on(async { client.set("second", "value").await });
        assert_eq!(written.unwrap(), Revision(7));
    }
}

#[test]
fn a_write_that_continues_in_another_runtime_keeps_its_time_out() {
    let thread = RuntimeThread::start();
    let server = thread.handle.block_on(FakeServer::start(|_| Vec::new()));
    let client = builder()
        .endpoints([server.address().to_string()])
        .timeout(Duration::from_millis(500))
        .build()
        .unwrap();
    let begun_in = runtime();
    let mut write = client.set("key", "value").into_future();
    begun_in.block_on(begin(&mut write, || server.seen().requests == 1));
    let outcome = runtime().block_on(async { timeout(PATIENCE, write).await });
    assert_eq!(outcome.unwrap().unwrap_err().applied(), Applied::Unknown);
}

#[test]
fn a_write_under_way_when_its_runtime_ends_is_unknown() {
    let thread = RuntimeThread::start();
    let server = thread.handle.block_on(FakeServer::start(|_| Vec::new()));
    let client = client_of(&[&server]);
    let begun_in = runtime();
    let mut write = client.set("key", "value").into_future();
    begun_in.block_on(begin(&mut write, || server.seen().requests == 1));
    drop(begun_in);
    let outcome = runtime().block_on(async { timeout(PATIENCE, write).await });
    assert_eq!(outcome.unwrap().unwrap_err().applied(), Applied::Unknown);
}

#[test]
fn a_watch_continues_in_whichever_runtime_reads_it() {
    let thread = RuntimeThread::start();
    let server = thread.handle.block_on(FakeServer::start(|request| {
        let next = match &request.request {
            Ok(Request::Watch(watch)) => match watch.start {
                WatchStart::Revision(next) => next.0,
                _ => 1,
            },
            _ => return Vec::new(),
        };
        vec![Act::Answer(request.id, change("key", next))]
    }));
    let client = client_of(&[&server]);
    let mut watch = client.watch(KeySpan::prefix(b"")).stream();
    let next = async |watch: &mut Watch| match timeout(PATIENCE, watch.next()).await.unwrap() {
        Some(Ok(WatchItem::Change(event))) => event.revision().0,
        other => panic!("expected a change, got {other:?}"),
    };
    let (first, second) = (runtime(), runtime());
    assert_eq!(first.block_on(next(&mut watch)), 1);
    assert_eq!(second.block_on(next(&mut watch)), 2);
    drop(second);
    assert_eq!(first.block_on(next(&mut watch)), 3);
    assert_eq!(runtime().block_on(next(&mut watch)), 4);
}

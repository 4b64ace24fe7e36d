//! `Compact` while watches run.

use raftkv_etcd::COMPACTED;
use raftkv_etcd::messages::*;
use raftkv_harness::block_on;

use super::{Etcd, message, next};
use crate::start_nodes;

#[test]
fn watches_that_keep_up_survive_a_compaction_at_the_current_revision() {
    const WATCHES: usize = 50;
    let cluster = start_nodes(1);
    block_on(async {
        let (etcd, watcher) = (Etcd::of(&cluster, 0).await, Etcd::of(&cluster, 0).await);
        let mut previous = etcd.put("a", vec![0; 100_000]).await;
        let create = message!(WatchCreateRequest {
            key: "a",
            prev_kv: true
        });
        let mut stream = watcher.watch(create.clone()).await;
        for _ in 1..WATCHES {
            stream
                .send(&message!(WatchRequest {
                    create_request: create.clone()
                }))
                .unwrap();
            assert!(next(&mut stream).await.created);
        }
        for round in 1..=2 {
            // The events exceed the window of the stream and the queue of the server.
            let put = etcd.put("a", vec![round; 100_000]).await;
            let revision = etcd.put("b", "").await;
            etcd.call::<Done>("KV/Compact", CompactionRequest { revision })
                .await
                .unwrap();
            // New requests get no grace.
            let read = etcd.call::<Done>(
                "KV/Range",
                message!(RangeRequest {
                    key: "a",
                    revision: put
                }),
            );
            assert_eq!(read.await.unwrap_err(), COMPACTED);
            let mut late = etcd
                .watch(WatchCreateRequest {
                    start_revision: put,
                    ..create.clone()
                })
                .await;
            assert_eq!(next(&mut late).await.compact_revision, revision);
            for _ in 0..WATCHES {
                let mut response = next(&mut stream).await;
                assert!(!response.canceled, "{response:?}");
                let event = response.events.remove(0);
                assert_eq!(
                    [event.prev_kv, event.kv].map(|kv| kv.unwrap().mod_revision),
                    [previous, put]
                );
            }
            previous = put;
        }
    });
}

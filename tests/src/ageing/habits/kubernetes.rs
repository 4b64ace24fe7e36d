//! A small Kubernetes control plane, through the etcd API.

use std::collections::VecDeque;

use bytes::Bytes;
use raftkv_etcd::messages::{
    CompactionRequest, Compare, CompareResult, CompareTarget, Done, Lease, LeaseGrantRequest, LeaseResponse,
    PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use raftkv_etcd::{COMPACTED, Code, Status, Streaming};
use raftkv_protocol::key_after;

use crate::ageing::HOUR;
use crate::ageing::site::Site;
use crate::harness::{PATIENCE, incompressible};
use crate::workload::etcd_interface::{PUT, RANGE, TXN, WATCH, revision_in, within};

const PODS: u64 = 100;
const PAGE: i64 = 40;

/// The objects by which the controllers elect their leaders.
const LEADERS: [&str; 2] = [
    "/registry/leases/scheduler",
    "/registry/leases/controller-manager",
];

/// One of this many Events expires by itself. The others are revoked after an hour of flushes, which passes in less time
/// than the shortest lease.
const EVENTS_AN_EXPIRY: u64 = 50;

pub(super) struct Kubernetes {
    /// Pods are large enough to be stored apart from their keys.
    pod: Bytes,
    event_leases: VecDeque<i64>,
    watch: Option<Streaming>,
    /// The revision of the last write before the previous flush.
    revision: i64,
}

fn pod_key(number: u64) -> Bytes {
    format!("/registry/pods/default/{number:03}").into()
}

impl Kubernetes {
    pub(super) async fn begin(site: &Site) -> Kubernetes {
        let pod = Bytes::from(incompressible(1000));
        let mut revision = 0;
        for key in (0..PODS).map(pod_key).chain(LEADERS.map(Bytes::from)) {
            revision = create(site, key, pod.clone()).await;
        }
        Kubernetes {
            pod,
            event_leases: VecDeque::new(),
            watch: None,
            revision,
        }
    }

    pub(super) async fn step(&mut self, site: &Site, flush: u64) {
        for key in LEADERS {
            update(
                site,
                "update a small object",
                key.into(),
                format!("holder of {flush:09}").into(),
            )
            .await;
        }
        self.write_event(site, flush).await;
        let revision = update(site, "update a pod", pod_key(flush % PODS), self.pod.clone()).await;
        // A watch of the API server ends from time to time. The events of a running one are a part of the writes' CPU time.
        let is_new = self.watch.take_if(|_| flush.is_multiple_of(HOUR)).is_some();
        let watch = async || within(PATIENCE, self.watch_until(site, revision)).await;
        match is_new {
            true => site.call("start a watch", watch).await,
            false => site.repeat("watch", watch).await,
        }
        if let Some(pods) = site
            .read("list pods in pages", flush, async || count_pods(site).await)
            .await
        {
            assert_eq!(pods, PODS);
        }
        let request = CompactionRequest {
            revision: std::mem::replace(&mut self.revision, revision),
        };
        site.call("compact", async || {
            match site
                .channel()
                .await?
                .call::<Done>("/etcdserverpb.KV/Compact", &request)
                .await
            {
                // The limit of the history can be ahead.
                Err(status) if status != COMPACTED => Err(status),
                Ok(_) | Err(_) => Ok(()),
            }
        })
        .await;
    }

    async fn write_event(&mut self, site: &Site, flush: u64) {
        let expires = flush.is_multiple_of(EVENTS_AN_EXPIRY);
        let grant = LeaseGrantRequest {
            ttl: if expires { 2 } else { 600 },
            id: 0,
        };
        let lease = site.call("write an Event on a new lease", async || {
            let channel = site.channel().await?;
            let lease: LeaseResponse = channel.call("/etcdserverpb.Lease/LeaseGrant", &grant).await?;
            let request = PutRequest {
                key: format!("/registry/events/default/{:016x}", lease.id).into(),
                value: self.pod.slice(..300),
                lease: lease.id,
                ..PutRequest::default()
            };
            channel.call::<PutResponse>(PUT, &request).await.map(|_| lease.id)
        });
        let lease = lease.await;
        self.event_leases.extend((!expires).then_some(lease));
        if self.event_leases.len() as u64 > HOUR
            && let Some(id) = self.event_leases.pop_front()
        {
            site.call("revoke a lease", async || {
                match site
                    .channel()
                    .await?
                    .call::<Done>("/etcdserverpb.Lease/LeaseRevoke", &Lease { id })
                    .await
                {
                    Err(status) if status.code != Code::NotFound => Err(status),
                    Ok(_) | Err(_) => Ok(()),
                }
            })
            .await;
        }
    }

    /// Reads the events of all objects up to this revision, with a new watch if the last one has ended.
    async fn watch_until(&mut self, site: &Site, revision: i64) -> Result<(), Status> {
        let create = WatchRequest {
            create_request: Some(WatchCreateRequest {
                key: Bytes::from_static(b"/registry/"),
                range_end: Bytes::from_static(b"/registry0"),
                start_revision: revision,
                prev_kv: true,
                ..WatchCreateRequest::default()
            }),
            ..WatchRequest::default()
        };
        let mut watch = match self.watch.take() {
            Some(watch) => watch,
            None => site.channel().await?.stream(WATCH, &create).await?,
        };
        while let Some(response) = watch
            .next::<WatchResponse>()
            .await?
            .filter(|response| !response.canceled)
        {
            let mut records = response.events.iter().flat_map(|event| &event.kv);
            if records.any(|record| record.mod_revision == revision) {
                self.watch = Some(watch);
                return Ok(());
            }
        }
        Err(Status::fixed(Code::Unavailable, "the watch has ended"))
    }
}

async fn create(site: &Site, key: Bytes, value: Bytes) -> i64 {
    let request = PutRequest {
        key,
        value,
        ..PutRequest::default()
    };
    let put = async || site.channel().await?.call::<PutResponse>(PUT, &request).await;
    revision_in(site.repeat("create the objects", put).await.header.as_ref())
}

/// Replaces an object that exists, in a transaction. Returns its revision.
async fn update(site: &Site, kind: &'static str, key: Bytes, value: Bytes) -> i64 {
    let request = TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Greater as i32,
            target: CompareTarget::Mod as i32,
            key: key.clone(),
            ..Compare::default()
        }],
        success: vec![RequestOp {
            request_put: Some(PutRequest {
                key,
                value,
                ..PutRequest::default()
            }),
            ..RequestOp::default()
        }],
        failure: Vec::new(),
    };
    let response: TxnResponse = site
        .call(kind, async || site.channel().await?.call(TXN, &request).await)
        .await;
    assert!(response.succeeded, "an object is lost: {request:?}");
    revision_in(response.header.as_ref())
}

/// Lists all pods at the revision of the first page.
async fn count_pods(site: &Site) -> Result<u64, Status> {
    let mut request = RangeRequest {
        key: Bytes::from_static(b"/registry/pods/"),
        range_end: Bytes::from_static(b"/registry/pods0"),
        limit: PAGE,
        ..RangeRequest::default()
    };
    let mut count = 0;
    loop {
        let page: RangeResponse = site.channel().await?.call(RANGE, &request).await?;
        count += page.kvs.len() as u64;
        let Some(last) = page.kvs.last().filter(|_| page.more) else {
            return Ok(count);
        };
        request.key = key_after(&last.key);
        if request.revision == 0 {
            request.revision = revision_in(page.header.as_ref());
        }
    }
}

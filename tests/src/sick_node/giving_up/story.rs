//! What a client does before and after the call that it gives up, and what must hold at the end.

use std::net::Ipv4Addr;
use std::time::Duration;

use bytes::Bytes;
use raftkv_etcd::messages::{
    CampaignRequest, Done, LeaseGrantRequest, LeaseResponse, LockRequest, LockResponse, PutRequest,
    RangeRequest, RangeResponse, UnlockRequest,
};
use raftkv_etcd::{Channel, Message, Status};
use raftkv_harness::PATIENCE;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::Cell;
use super::attempt::{Attempt, Method, Target, Way};

const PUT: Method = Method("/etcdserverpb.KV/Put", "/v3/kv/put");
const LOCK: Method = Method("/v3lockpb.Lock/Lock", "/v3/lock/lock");
const UNLOCK: Method = Method("/v3lockpb.Lock/Unlock", "/v3/lock/unlock");
const CAMPAIGN: Method = Method("/v3electionpb.Election/Campaign", "/v3/election/campaign");

/// These puts fill the receive buffer of a frozen node, so their cancellations wait at the client.
const LARGE_PUTS: usize = 8;
const LARGE_BYTES: usize = 40_000;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The call that is given up, and what follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The client then puts a newer value, which must stay.
    Put,
    /// The same after many large puts at once.
    LargePuts,
    /// The client gives up twice, and the lock must be free.
    Lock,
    /// Another client holds the lock. This one waits for it elsewhere, and must get it.
    Wait,
    /// The client unlocks elsewhere and locks again, and must still hold the lock.
    Unlock,
    /// The client wins elsewhere with a newer value, which must stay.
    Campaign,
}

impl Kind {
    pub(super) const ALL: [Kind; 6] = [
        Kind::Put,
        Kind::LargePuts,
        Kind::Lock,
        Kind::Wait,
        Kind::Unlock,
        Kind::Campaign,
    ];
}

/// A connection whose calls are not given up.
#[derive(Clone)]
pub(super) struct Trusty(Channel);

impl Trusty {
    pub(super) async fn connect(port: u16) -> Trusty {
        let tcp = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
            .await
            .expect("the node listens");
        tcp.set_nodelay(true).expect("a socket");
        Trusty(
            Channel::new(tcp, format!("http://127.0.0.1:{port}"))
                .await
                .expect("HTTP/2"),
        )
    }

    pub(super) async fn wait_until_writable(&self) {
        let probe = put("probe".into(), Bytes::new());
        while !matches!(
            timeout(POLL_INTERVAL * 20, self.0.call::<Done>(PUT.0, &probe)).await,
            Ok(Ok(_))
        ) {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn call<R: Message>(&self, path: &str, request: &impl Message) -> R {
        let response = self.0.call(path, request).await;
        response.unwrap_or_else(|status| panic!("{path} fails at a healthy node: {status}"))
    }

    async fn grant(&self) -> i64 {
        let request = LeaseGrantRequest { ttl: 600, id: 0 };
        self.call::<LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", &request)
            .await
            .id
    }

    /// The values of all keys below a name.
    async fn values(&self, name: &str) -> Vec<Bytes> {
        let request = RangeRequest {
            key: format!("{name}/").into(),
            range_end: format!("{name}0").into(),
            ..RangeRequest::default()
        };
        let found: RangeResponse = self.call("/etcdserverpb.KV/Range", &request).await;
        Vec::from_iter(found.kvs.into_iter().map(|kv| kv.value))
    }
}

/// One client.
pub(super) struct Story {
    kind: Kind,
    way: Way,
    /// The name of its lock, and the folder of its key.
    name: String,
    trusty: Trusty,
    lease: i64,
    /// The call that releases the lock, if that is held at the beginning.
    unlock: UnlockRequest,
    attempts: Vec<Attempt>,
    waiting: Option<JoinHandle<Result<LockResponse, Status>>>,
}

impl Story {
    pub(super) async fn begin(kind: Kind, way: Way, trusty: &Trusty) -> Story {
        let mut story = Story {
            kind,
            way,
            name: format!("{kind:?}+{way}"),
            trusty: trusty.clone(),
            lease: trusty.grant().await,
            unlock: UnlockRequest::default(),
            attempts: Vec::new(),
            waiting: None,
        };
        let lease = match kind {
            Kind::Wait => trusty.grant().await,
            Kind::Unlock => story.lease,
            _ => return story,
        };
        let held: LockResponse = trusty
            .call(
                LOCK.0,
                &LockRequest {
                    lease,
                    ..story.lock()
                },
            )
            .await;
        story.unlock.key = held.key;
        story
    }

    pub(super) async fn connect(&mut self, target: &Target, warms_up: bool) {
        for _ in 0..if self.kind == Kind::Lock { 2 } else { 1 } {
            let mut attempt = Attempt::connect(self.way, target).await;
            if warms_up {
                attempt.warm_up().await;
            }
            self.attempts.push(attempt);
        }
    }

    pub(super) async fn give_up(&mut self) {
        while let Some(attempt) = self.attempts.pop() {
            match self.kind {
                Kind::Put => attempt.give_up(PUT, &[self.put("old".into())]).await,
                Kind::LargePuts => {
                    let large = self.put(vec![b'x'; LARGE_BYTES].into());
                    attempt.give_up(PUT, &vec![large; LARGE_PUTS]).await;
                }
                Kind::Lock | Kind::Wait => attempt.give_up(LOCK, &[self.lock()]).await,
                Kind::Unlock => attempt.give_up(UNLOCK, std::slice::from_ref(&self.unlock)).await,
                Kind::Campaign => attempt.give_up(CAMPAIGN, &[self.campaign("old")]).await,
            }
        }
    }

    pub(super) async fn continue_elsewhere(&mut self) {
        let trusty = &self.trusty;
        match self.kind {
            Kind::Put | Kind::LargePuts => {
                trusty.call::<Done>(PUT.0, &self.put("new".into())).await;
            }
            Kind::Lock => {}
            Kind::Wait => {
                let (channel, lock) = (trusty.0.clone(), self.lock());
                self.waiting = Some(tokio::spawn(async move { channel.call(LOCK.0, &lock).await }));
                while trusty.values(&self.name).await.len() < 2 {
                    sleep(POLL_INTERVAL).await;
                }
            }
            Kind::Unlock => {
                trusty.call::<Done>(UNLOCK.0, &self.unlock).await;
                trusty.call::<Done>(LOCK.0, &self.lock()).await;
            }
            Kind::Campaign => {
                trusty.call::<Done>(CAMPAIGN.0, &self.campaign("new")).await;
            }
        }
    }

    pub(super) async fn judge(self) -> Cell {
        let values = self.trusty.values(&self.name).await;
        let unless = |holds: bool, harm: &str| (!holds).then(|| harm.to_owned());
        let harm = match (self.kind, self.waiting) {
            (_, Some(waiting)) => {
                self.trusty.call::<Done>(UNLOCK.0, &self.unlock).await;
                match timeout(PATIENCE, waiting).await {
                    Ok(outcome) => outcome
                        .expect("a call")
                        .err()
                        .map(|status| status.message.into_owned()),
                    Err(_) => unless(false, "the waiting call does not get the lock"),
                }
            }
            (Kind::Lock, _) => unless(values.is_empty(), "the lock is blocked"),
            (Kind::Unlock, _) => unless(values.len() == 1, "the lock is released under its holder"),
            _ => unless(values == ["new"], "the newer value is lost"),
        };
        Cell {
            name: self.name,
            harm,
        }
    }

    fn put(&self, value: Bytes) -> PutRequest {
        put(format!("{}/key", self.name).into(), value)
    }

    fn lock(&self) -> LockRequest {
        LockRequest {
            name: self.name.clone().into(),
            lease: self.lease,
        }
    }

    fn campaign(&self, value: &'static str) -> CampaignRequest {
        let LockRequest { name, lease } = self.lock();
        CampaignRequest {
            name,
            lease,
            value: value.into(),
        }
    }
}

fn put(key: Bytes, value: Bytes) -> PutRequest {
    PutRequest {
        key,
        value,
        ..PutRequest::default()
    }
}

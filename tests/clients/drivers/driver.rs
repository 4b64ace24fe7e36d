//! Runs the commands of the scenarios with the Rust library. See tests/clients/README.md.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::Peekable;
use futures_util::{FutureExt, StreamExt};
use raftkv_client::testing::Node;
use raftkv_client::{
    Applied, Check, Client, Error, ErrorCode, FencingToken, KeepAlive, KeyValue, Leaders, Leadership,
    LockGuard, Mirror, OpResult, Operation, Order, Registration, Revision, TlsFiles, Transaction, Watch,
    WatchEvent, WatchItem,
};
use serde_json::{Value, json};

enum Handle {
    Client(Client),
    Watch(Pin<Box<Peekable<Watch>>>),
    /// The flag tells whether the first view was returned.
    Mirror(Mirror, bool),
    Lease(Arc<KeepAlive>),
    Registration(Registration),
    Lock(LockGuard),
    Leadership(Leadership),
    Leaders(Box<Leaders>),
    Node(Node),
}

/// A command takes its handle out while it runs, unless that is a client or a lease.
#[derive(Clone, Default)]
struct Handles(Arc<Mutex<HashMap<u64, Handle>>>);

impl Handles {
    fn put(&self, id: &Value, handle: Handle) {
        let id = id.as_u64().expect("an id");
        self.0.lock().expect("no panic").insert(id, handle);
    }

    fn take(&self, id: &Value) -> Option<Handle> {
        self.0.lock().expect("no panic").remove(&id.as_u64()?)
    }
}

fn data(value: &Value) -> Vec<u8> {
    match value.as_str() {
        Some(text) => text.into(),
        None => serde_json::from_value(value.clone()).unwrap_or_default(),
    }
}

fn shown(bytes: &[u8]) -> Value {
    str::from_utf8(bytes).map_or_else(|_| json!(bytes), Value::from)
}

fn pairs(kvs: &[KeyValue]) -> Value {
    let pair = |kv: &KeyValue| json!([shown(&kv.key), shown(&kv.record.value)]);
    kvs.iter().map(pair).collect()
}

fn revision(value: &Value) -> Option<Revision> {
    Some(Revision(value.as_str()?.parse().ok()?))
}

fn seconds(value: &Value) -> Option<Duration> {
    value.as_f64().map(Duration::from_secs_f64)
}

fn token(token: &FencingToken) -> Value {
    json!([shown(token.key()), token.revision().to_string()])
}

/// Applies an option to a builder, if it is given.
fn with<B, T>(builder: B, option: Option<T>, apply: impl FnOnce(B, T) -> B) -> B {
    match option {
        Some(value) => apply(builder, value),
        None => builder,
    }
}

fn connect(command: &Value) -> Result<Client, Error> {
    let text = |name: &str| command[name].as_str();
    let endpoints = command["endpoints"].as_array().expect("endpoints");
    let builder = Client::builder().endpoints(endpoints.iter().filter_map(Value::as_str));
    let builder = with(builder, seconds(&command["timeout"]), |b, time| b.timeout(time));
    let trust = command["trusted_network"].as_bool().filter(|is_on| *is_on);
    let builder = with(builder.token_from_environment(), trust, |b, _| {
        b.trusted_network()
    });
    let builder = with(builder, text("token"), |b, token| b.token(token));
    let builder = with(builder, text("token_file"), |b, file| b.token_file(file));
    let login = text("user").zip(text("password"));
    let builder = with(builder, login, |b, (user, password)| b.password(user, password));
    let tls = text("tls_ca").map(|authorities| TlsFiles {
        authorities: Some(authorities.into()),
        certificate: text("tls_cert").map(Into::into),
        key: text("tls_key").map(Into::into),
        revoked: None,
    });
    with(builder, tls, |b, files| b.tls(files))
        .wait_for_leader()
        .build()
}

async fn call(client: &Client, op: &str, command: &Value) -> Result<Value, Error> {
    let (key, prefix, value) = (
        data(&command["key"]),
        data(&command["prefix"]),
        data(&command["value"]),
    );
    let (at, unchanged) = (revision(&command["revision"]), revision(&command["if_revision"]));
    Ok(match op {
        "get" => {
            let record = with(client.get(key), at, |get, at| get.at_revision(at)).await?;
            json!(record.map(|record| json!([shown(&record.value), record.mod_revision.to_string()])))
        }
        "list" | "scan" => {
            let range = with(client.prefix(prefix), at, |range, at| range.at_revision(at));
            let range = with(range, command["limit"].as_u64(), |range, keys| range.limit(keys));
            let order = command["reverse"].as_bool().map(|_| Order::Descending);
            let range = with(range, order, |range, order| range.order(order));
            pairs(&range.collect_all(usize::MAX).await?)
        }
        "count" => json!(client.prefix(prefix).count().await?),
        "history" => {
            let (mut history, mut values) = (client.history(key), Vec::new());
            while let Some(page) = history.next_page().await? {
                let records = page.changes.into_iter().map(|change| change.record);
                values.extend(records.map(|record| record.map(|record| shown(&record.value))));
            }
            json!(values)
        }
        "set" => {
            let guard = &command["guard"];
            let guard = revision(&guard[1]).map(|revision| FencingToken::new(data(&guard[0]), revision));
            let lease = command["lease"].as_str().and_then(|id| id.parse().ok());
            let set = with(client.set(key, value), unchanged, |set, at| set.if_revision(at));
            let set = with(set, guard, |set, token| set.guarded_by(&token));
            let set = with(set, lease, |set, lease| set.lease(lease));
            let set = with(set, seconds(&command["ttl"]), |set, ttl| set.ttl(ttl));
            json!(set.await?.to_string())
        }
        "delete" if key.is_empty() => {
            let delete = with(client.delete_prefix(prefix), command.get("all"), |delete, _| {
                delete.all()
            });
            json!(delete.await?.count)
        }
        "delete" => {
            let delete = with(client.delete(key), unchanged, |delete, at| delete.if_revision(at));
            json!(u8::from(delete.await?.existed))
        }
        "increment" => {
            let by = command["by"]
                .as_str()
                .map_or(1, |by| by.parse().expect("a number"));
            json!(client.increment(key, by).await?.to_string())
        }
        "claim" => {
            let claim = Transaction::new()
                .when([Check::absent(&key)])
                .then(command.get("value").map(|_| Operation::put(&key, value)))
                .otherwise([Operation::get(&key)]);
            let done = client.transact(claim).await?;
            match &done.results[..] {
                [OpResult::Got { kvs, .. }] => json!([done.succeeded(), pairs(kvs)]),
                _ => json!([done.succeeded(), []]),
            }
        }
        "leader" => json!(
            client
                .election(key)
                .leader()
                .await?
                .map(|leader| shown(&leader.value))
        ),
        _ => panic!("unknown command {op}"),
    })
}

/// Runs a command of a client, which can make a handle.
async fn open(client: &Client, op: &str, command: &Value) -> Result<(Value, Option<Handle>), Error> {
    let (key, prefix) = (data(&command["key"]), data(&command["prefix"]));
    let ttl = seconds(&command["ttl"]).unwrap_or(Duration::from_secs(10));
    let (result, handle) = match op {
        "watch" => {
            let start = revision(&command["start_revision"]).expect("a start");
            let watch = client.watch_prefix(prefix).from_revision(start).stream();
            (Value::Null, Handle::Watch(Box::pin(watch.peekable())))
        }
        "mirror" => (Value::Null, Handle::Mirror(client.mirror(prefix).await?, false)),
        "lease" => {
            let lease = client.hold_lease(ttl).await?;
            (json!(lease.id().to_string()), Handle::Lease(Arc::new(lease)))
        }
        "register" => {
            let registration = client.register(key, data(&command["value"])).ttl(ttl).await?;
            (Value::Null, Handle::Registration(registration))
        }
        "lock" => {
            let lock = client.lock(key).ttl(ttl);
            let guard = match seconds(&command["timeout"]) {
                Some(patience) => lock.acquire_within(patience).await?,
                None => lock.acquire().await?,
            };
            (token(guard.token()), Handle::Lock(guard))
        }
        "campaign" => {
            let leadership = client
                .election(key)
                .ttl(ttl)
                .campaign(data(&command["value"]))
                .await?;
            (token(leadership.token()), Handle::Leadership(leadership))
        }
        "observe" => (
            Value::Null,
            Handle::Leaders(Box::new(client.election(key).observe())),
        ),
        _ => return Ok((call(client, op, command).await?, None)),
    };
    Ok((result, Some(handle)))
}

/// Returns the events of one revision that the watch has without a further wait.
async fn batch(mut watch: Pin<&mut Peekable<Watch>>) -> Result<Value, Error> {
    let WatchItem::Change(first) = watch.next().await.expect("no end")? else {
        panic!("only changes were requested");
    };
    let at = first.revision();
    let belongs =
        |item: &Result<_, _>| matches!(item, Ok(WatchItem::Change(event)) if event.revision() == at);
    let mut events = vec![first];
    while let Some(Some(Ok(WatchItem::Change(event)))) = watch.as_mut().next_if(belongs).now_or_never() {
        events.push(event);
    }
    let pair = |event: &WatchEvent| match event {
        WatchEvent::Put { kv, .. } => json!([shown(&kv.key), shown(&kv.record.value)]),
        WatchEvent::Delete { key, .. } => json!([shown(key), null]),
    };
    Ok(events.iter().map(pair).collect())
}

async fn advance(handle: &mut Handle, op: &str, command: &Value) -> Result<Value, Error> {
    Ok(match (op, handle) {
        ("batch", Handle::Watch(watch)) => batch(watch.as_mut()).await?,
        ("view", Handle::Mirror(mirror, has_begun)) => {
            let view = match std::mem::replace(has_begun, true) {
                true => mirror.changed().await?,
                false => mirror.current()?,
            };
            let records = view.records().iter();
            let records = records.map(|(key, record)| (String::from_utf8_lossy(key), shown(&record.value)));
            json!(records.collect::<BTreeMap<_, _>>())
        }
        ("mirrored", Handle::Mirror(mirror, _)) => {
            let view = mirror.current()?;
            json!(
                view.get(data(&command["key"]))?
                    .map(|record| shown(&record.value))
            )
        }
        ("age", Handle::Mirror(mirror, _)) => json!(mirror.age().as_secs_f64()),
        ("held", Handle::Lease(lease)) => json!(lease.is_held()),
        ("held", Handle::Lock(lock)) => json!(lock.is_held()),
        ("lost", Handle::Lease(lease)) => json!(lease.lost().await),
        ("lost", Handle::Lock(lock)) => json!(lock.lost().await),
        ("observed", Handle::Leaders(leaders)) => {
            let leader = Leaders::next(leaders).await.expect("no end")?;
            json!(leader.map(|leader| shown(&leader.value)))
        }
        _ => panic!("the handle has no command {op}"),
    })
}

async fn run(handles: &Handles, command: &Value) -> Result<Value, Error> {
    let (id, on) = (&command["id"], &command["on"]);
    match (command["op"].as_str().expect("a command"), handles.take(on)) {
        ("connect", _) => handles.put(id, Handle::Client(connect(command)?)),
        ("start_node", _) => {
            let node = Node::start().expect("the node starts");
            let url = json!(node.url());
            handles.put(id, Handle::Node(node));
            return Ok(url);
        }
        ("release", Some(Handle::Node(node))) => drop(node),
        ("close", Some(Handle::Client(client))) => drop(client),
        ("release", Some(Handle::Lease(lease))) => {
            let lease = Arc::into_inner(lease).expect("a lease that is not in use");
            lease.revoke().await?;
        }
        (op, Some(Handle::Lease(lease))) => {
            handles.put(on, Handle::Lease(Arc::clone(&lease)));
            return advance(&mut Handle::Lease(lease), op, command).await;
        }
        ("release", Some(Handle::Registration(registration))) => registration.close().await?,
        ("release", Some(Handle::Lock(lock))) => lock.release().await?,
        ("release", Some(Handle::Leadership(leadership))) => leadership.resign().await?,
        (op, Some(Handle::Client(client))) => {
            handles.put(on, Handle::Client(client.clone()));
            let (result, handle) = open(&client, op, command).await?;
            if let Some(handle) = handle {
                handles.put(id, handle);
            }
            return Ok(result);
        }
        (op, handle) => {
            let mut handle = handle.expect("a handle that is not in use");
            let result = advance(&mut handle, op, command).await;
            handles.put(on, handle);
            return result;
        }
    }
    Ok(Value::Null)
}

/// Describes an error with the names of the other libraries.
fn describe(error: &Error) -> Value {
    let kind = match (error, error.code()) {
        (_, Some(ErrorCode::Compacted)) => "Compacted",
        (_, Some(ErrorCode::PermissionDenied)) => "AccessDenied",
        (Error::Rejected(_), _) => "Refused",
        (Error::ConditionFailed { .. }, _) => "ConditionFailed",
        (Error::NotHeld { .. }, _) => "NotHeld",
        (Error::NotAcquired { .. }, _) => "NotAcquired",
        (Error::OutcomeUnknown { .. }, _) => "OutcomeUnknown",
        (Error::NoEndpoints | Error::InvalidEndpoint { .. } | Error::Tls(_), _) => "Invalid",
        _ => "Unavailable",
    };
    json!({
        "kind": kind,
        "code": error.code().map(ErrorCode::name),
        "maybe_applied": error.applied() == Applied::Unknown,
        "message": format!("{error} {error:?}"),
    })
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let handles = Handles::default();
    while let Some(line) = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await? {
        let (handles, command) = (handles.clone(), serde_json::from_str::<Value>(&line?)?);
        tokio::spawn(async move {
            let answer = match run(&handles, &command).await {
                Ok(result) => json!({"id": command["id"], "result": result}),
                Err(error) => json!({"id": command["id"], "error": describe(&error)}),
            };
            println!("{answer}");
        });
    }
    Ok(())
}

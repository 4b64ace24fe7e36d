//! Short-lived clients. Each leaves something behind that only the cluster can forget: a connection, the token of a login,
//! an API token that expires, a session, or an idempotency key.

use std::error::Error;
use std::time::{Duration, SystemTime};

use base64::Engine;
use raftkv_etcd::messages::{
    AuthUserAddRequest, AuthenticateRequest, AuthenticateResponse, Done, RangeRequest, RangeResponse,
};
use raftkv_etcd::{Code, Status};

use crate::ageing::HOUR;
use crate::ageing::site::Site;
use crate::harness::agent;
use crate::workload::etcd_interface::{Port, RANGE};

const USER: &str = "visitor";
const PASSWORD: &str = "the password of all visitors";

/// The lowest cost of bcrypt. With the usual one, the logins of a year would take hours.
const PASSWORD_COST: u32 = 4;

const TOKEN_LIFETIME: Duration = Duration::from_secs(3);

pub(super) async fn add_user(site: &Site) {
    let hash = bcrypt::hash(PASSWORD, PASSWORD_COST).expect("a valid cost");
    let request = AuthUserAddRequest {
        name: USER.to_owned(),
        hashed_password: base64::engine::general_purpose::STANDARD.encode(hash),
        ..AuthUserAddRequest::default()
    };
    site.repeat("add a user", async || {
        match site
            .channel()
            .await?
            .call::<Done>("/etcdserverpb.Auth/UserAdd", &request)
            .await
        {
            // An earlier attempt has added it.
            Err(status) if status.code != Code::FailedPrecondition => Err(status),
            Ok(_) | Err(_) => Ok(()),
        }
    })
    .await;
    site.repeat("grant a role", async || {
        site.client().auth().grant_role(USER, "root").await
    })
    .await;
}

pub(super) async fn step(site: &Site, flush: u64) {
    site.call("connect, log in and read", async || log_in_and_read(site).await)
        .await;
    site.call("note a visit", async || {
        site.client().set("visitors/last", format!("{flush:09}")).await
    })
    .await;
    if flush.is_multiple_of(HOUR) {
        site.call("take a lock with a new token", async || {
            work_under_a_lock(site).await
        })
        .await;
        site.call("write with an idempotency key", async || count_once(site, flush))
            .await;
    }
}

async fn log_in_and_read(site: &Site) -> Result<(), Status> {
    let port = Port {
        number: site.leader().http_port(),
        token: None,
    };
    let mut channel = port.connect().await?;
    let request = AuthenticateRequest {
        name: USER.to_owned(),
        password: PASSWORD.to_owned(),
    };
    let login: AuthenticateResponse = channel.call("/etcdserverpb.Auth/Authenticate", &request).await?;
    channel
        .metadata
        .insert("token", login.token.parse().expect("a token is text"));
    let request = RangeRequest {
        key: "settings/000".into(),
        ..RangeRequest::default()
    };
    let found: RangeResponse = channel.call(RANGE, &request).await?;
    assert_eq!(found.kvs.len(), 1);
    Ok(())
}

/// Nobody revokes the token, or closes the session of the client.
async fn work_under_a_lock(site: &Site) -> Result<(), Box<dyn Error>> {
    let (name, expires) = (
        format!("job-{:016x}", fastrand::u64(..)),
        SystemTime::now() + TOKEN_LIFETIME,
    );
    let token = site
        .client()
        .auth()
        .issue_token(&name, USER, Some(expires))
        .await?;
    let client = Site::new_client(site.leader()).token(token.secret()).build()?;
    let lock = client.lock(format!("visitors/{name}")).acquire().await?;
    client.set("visitors/job", name).guarded_by(lock.token()).await?;
    Ok(lock.release().await?)
}

fn count_once(site: &Site, flush: u64) -> Result<(), Box<dyn Error>> {
    let token = site.cluster().token().expect("a life with visitors has users");
    let response = agent()
        .post(site.leader().url("/v1/increment"))
        .header("Authorization", format!("Bearer {token}"))
        .header("Idempotency-Key", format!("visit-{flush}"))
        .header("Idempotency-TTL", "10")
        .send(r#"{"key":"visitors/count"}"#)?;
    match response.status().is_success() {
        true => Ok(()),
        false => Err(response.into_body().read_to_string()?.into()),
    }
}

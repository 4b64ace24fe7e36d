//! An archive in a bucket of S3, or of a compatible server.

use std::cell::RefCell;
use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::path::Path;
use object_store::{
    ClientConfigKey, Error, MultipartUpload, ObjectStore, ObjectStoreExt, PutMode, RetryConfig,
};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::authorities::{self, Authorities};
use super::transport::{Connector, is_on};
use super::{Listed, Storage, Upload};
use crate::error::ArchiveError;
use crate::format::{Folder, Name, number_in};
use crate::observer::Observer;

/// Retries of one request. They are few, so that wrong settings are reported soon; an archiver begins again.
const RETRIES: usize = 5;
const RETRY_TIME: Duration = Duration::from_secs(40);
/// Default of the time for a connection with its handshake. An upload can fill the queues of a slow link.
const CONNECT_TIME: &str = "15s";

/// Settings that name credentials. Without any, the library asks the metadata service of an EC2 instance.
const CREDENTIALS: [Key; 6] = [
    Key::AccessKeyId,
    Key::SecretAccessKey,
    Key::WebIdentityTokenFile,
    Key::ContainerCredentialsRelativeUri,
    Key::ContainerCredentialsFullUri,
    Key::MetadataEndpoint,
];

/// The files below a prefix.
#[derive(Debug)]
pub(crate) struct Bucket {
    builder: RefCell<AmazonS3Builder>,
    store: RefCell<AmazonS3>,
    prefix: Path,
}

impl Bucket {
    /// Takes the settings from the `AWS_` variables. Sends no request.
    pub(crate) fn open(bucket: &str, prefix: &str, observer: &dyn Observer) -> Result<Bucket, ArchiveError> {
        let mut builder = AmazonS3Builder::from_env();
        if std::env::var_os("AWS_CONNECT_TIMEOUT").is_none() {
            builder = builder.with_config(Key::Client(ClientConfigKey::ConnectTimeout), CONNECT_TIME);
        }
        let bundle = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty());
        let trusted = bundle.map_or_else(Vec::new, |path| authorities::of_bundle(path.as_ref(), observer));
        Bucket::with(builder, trusted, bucket, prefix, observer).map_err(ArchiveError::Location)
    }

    fn with(
        mut builder: AmazonS3Builder,
        mut trusted: Vec<CertificateDer<'static>>,
        bucket: &str,
        prefix: &str,
        observer: &dyn Observer,
    ) -> Result<Bucket, String> {
        // The library of HTTP needs a default. An error means that there is one already.
        let _ = tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default();
        let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-._".contains(character);
        if !bucket.chars().all(is_allowed) {
            return Err("the name of a bucket has only letters, digits, '-', '.' and '_'".to_owned());
        }
        let setting = |key| builder.get_config_value(key);
        if let Some(endpoint) = setting(&Key::S3Endpoint).or_else(|| setting(&Key::Endpoint)) {
            let url = reqwest::Url::parse(&endpoint).ok();
            // Errors repeat the URL, so it must have no password.
            let url = url.filter(|url| ["http", "https"].contains(&url.scheme()) && url.password().is_none());
            let url = url.ok_or("AWS_ENDPOINT_URL must have the form https://HOST[:PORT], or http://")?;
            let is_amazon = url
                .host_str()
                .is_some_and(|host| host.ends_with(".amazonaws.com"));
            if !is_amazon && CREDENTIALS.iter().all(|key| setting(key).is_none()) {
                return Err(
                    "the bucket needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into(),
                );
            }
            let has_keys = setting(&Key::AccessKeyId).is_some();
            builder = builder.with_config(Key::S3Endpoint, url.as_str().trim_end_matches('/'));
            if url.scheme() == "http" {
                builder = builder.with_config(Key::Client(ClientConfigKey::AllowHttp), "true");
                // With keys, no request needs TLS.
                let key = Key::Client(ClientConfigKey::NoSystemCertificates);
                builder = builder.with_config(key, has_keys.to_string());
            }
        }
        let setting = |key| builder.get_config_value(&Key::Client(key));
        if !is_on(setting(ClientConfigKey::NoSystemCertificates)) {
            trusted.extend(authorities::of_system(observer));
        }
        let of_proxy = setting(ClientConfigKey::ProxyCaCertificate).unwrap_or_default();
        trusted.extend(CertificateDer::pem_slice_iter(of_proxy.as_bytes()).flatten());
        let builder = builder
            .with_bucket_name(bucket)
            .with_retry(retries_within(RETRY_TIME))
            .with_http_connector(Connector(Authorities::new(trusted)));
        let store = builder.clone().build();
        Ok(Bucket {
            builder: builder.into(),
            store: RefCell::new(
                store.map_err(|error| format!("check the AWS_ variables: {}", converted(error)))?,
            ),
            prefix: Path::parse(prefix).map_err(|error| format!("the prefix is invalid: {error}"))?,
        })
    }

    /// The server, for the log.
    pub(crate) fn server(&self) -> String {
        let setting = |key| self.builder.borrow().get_config_value(&key);
        match setting(Key::S3Endpoint).and_then(|endpoint| reqwest::Url::parse(&endpoint).ok()) {
            Some(url) => url.origin().ascii_serialization(),
            None => format!(
                "Amazon in {}",
                setting(Key::Region).as_deref().unwrap_or("us-east-1")
            ),
        }
    }

    fn store(&self) -> AmazonS3 {
        self.store.borrow().clone()
    }

    fn builder(&self) -> AmazonS3Builder {
        self.builder.borrow().clone()
    }

    async fn put(&self, name: Name, bytes: Bytes, mode: PutMode) -> io::Result<()> {
        let path = self.path(&name);
        let put = async |store: &AmazonS3| {
            let put = store.put_opts(&path, bytes.clone().into(), mode.clone().into());
            put.await.map(drop).map_err(converted)
        };
        let refusal = match put(&self.store()).await {
            Err(error) if error.to_string().contains("400 Bad Request") => error,
            outcome => return outcome,
        };
        // Object Lock requires a checksum. It is not sent from the start, because other servers refuse it.
        let builder = self.builder().with_checksum_algorithm(Checksum::SHA256);
        let store = builder.clone().build().map_err(converted)?;
        match put(&store).await {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(refusal),
            outcome => {
                self.builder.replace(builder);
                self.store.replace(store);
                outcome
            }
        }
    }

    /// Deletes up to 1000 files.
    async fn delete_with(&self, store: &AmazonS3, folder: Folder, numbers: &[u64]) -> Result<(), Error> {
        let paths = numbers.iter().map(|number| Ok(self.path(&folder.file(*number))));
        let mut results = store.delete_stream(stream::iter(Vec::from_iter(paths)).boxed());
        while let Some(result) = results.next().await {
            match result {
                // The request for many files gets this answer from a server that does not know it.
                Err(Error::NotFound { source, .. }) if !source.to_string().contains("?delete") => {}
                result => drop(result?),
            }
        }
        Ok(())
    }

    fn path(&self, name: &impl ToString) -> Path {
        let name = Path::from(name.to_string());
        self.prefix.parts().chain(name.parts()).collect()
    }
}

impl Storage for Bucket {
    type Upload = Box<dyn MultipartUpload>;

    async fn create(&self, name: Name, bytes: Bytes) -> io::Result<()> {
        self.put(name, bytes, PutMode::Create).await
    }

    async fn replace(&self, name: Name, bytes: Bytes) -> io::Result<()> {
        self.put(name, bytes, PutMode::Overwrite).await
    }

    async fn upload(&self, name: Name) -> io::Result<Self::Upload> {
        // A part can take longer than any limit, and its failure would cost all earlier parts.
        let store = self.builder().with_retry(retries_within(Duration::MAX)).build();
        let store = store.map_err(converted)?;
        store.put_multipart(&self.path(&name)).await.map_err(converted)
    }

    async fn read(&self, name: Name, range: Range<u64>) -> io::Result<Bytes> {
        self.store()
            .get_range(&self.path(&name), range)
            .await
            .map_err(converted)
    }

    async fn list(&self, folder: Folder, numbers: Range<u64>) -> io::Result<Vec<Listed>> {
        let before = self.path(&folder.file(numbers.start.saturating_sub(1)));
        let path = self.path(&folder.name());
        let (mut listing, mut files) = (self.store().list_with_offset(Some(&path), &before), Vec::new());
        // Not every server lists in order, so only a complete range ends the listing early.
        while (files.len() as u64) < numbers.end.saturating_sub(numbers.start)
            && let Some(file) = listing.try_next().await.map_err(converted)?
        {
            let number = file.location.filename().and_then(number_in);
            // Another archive can have a prefix below this folder.
            let number = number.filter(|number| file.location == self.path(&folder.file(*number)));
            let (number, size_bytes) = (number.filter(|number| numbers.contains(number)), file.size);
            files.extend(number.map(|number| Listed { number, size_bytes }));
        }
        files.sort_unstable();
        Ok(files)
    }

    async fn delete(&self, folder: Folder, numbers: Vec<u64>) -> io::Result<()> {
        let (mut store, mut is_bulk) = (self.store(), true);
        // One request deletes up to 1000 files. Not every server has it.
        for numbers in numbers.chunks(1000) {
            let mut outcome = self.delete_with(&store, folder, numbers).await;
            if outcome.is_err() && std::mem::take(&mut is_bulk) {
                let builder = self.builder().with_config(Key::DisableBulkDelete, "true");
                store = builder.build().map_err(converted)?;
                outcome = self.delete_with(&store, folder, numbers).await;
            }
            outcome.map_err(converted)?;
        }
        Ok(())
    }
}

fn retries_within(retry_timeout: Duration) -> RetryConfig {
    RetryConfig {
        max_retries: RETRIES,
        retry_timeout,
        ..RetryConfig::default()
    }
}

impl Upload for Box<dyn MultipartUpload> {
    async fn push(&mut self, part: Bytes) -> io::Result<()> {
        self.as_mut().put_part(part.into()).await.map_err(converted)
    }

    async fn complete(&mut self) -> io::Result<()> {
        self.as_mut().complete().await.map(drop).map_err(converted)
    }

    async fn abort(mut self) {
        // During an outage the parts remain, until a lifecycle rule of the bucket removes them.
        let _ = self.as_mut().abort().await;
    }
}

/// Converts an error. The text of the library lacks the first cause, such as a refused connection.
#[expect(clippy::needless_pass_by_value, reason = "the argument of `map_err`")]
fn converted(error: Error) -> io::Error {
    let kind = match error {
        Error::NotFound { .. } => ErrorKind::NotFound,
        Error::AlreadyExists { .. } => ErrorKind::AlreadyExists,
        Error::PermissionDenied { .. } => ErrorKind::PermissionDenied,
        // The library has repeated the request.
        _ if error.to_string().contains("500 Internal Server Error") => ErrorKind::InvalidData,
        _ => ErrorKind::Other,
    };
    let mut text = error.to_string();
    let cause = std::iter::successors(error.source(), |&cause| cause.source()).last();
    if let Some(cause) = cause
        .map(ToString::to_string)
        .filter(|cause| !text.contains(cause))
    {
        text = format!("{text}: {cause}");
    }
    if let Some(advice) = authorities::advice(&text) {
        text = format!("{text}; {advice}");
    }
    io::Error::new(kind, text.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observer::TestLog;

    /// No test here sends a request, or reads the environment.
    fn settings(endpoint: &str) -> AmazonS3Builder {
        let builder = AmazonS3Builder::new().with_endpoint(endpoint);
        builder.with_access_key_id("id").with_secret_access_key("secret")
    }

    #[test]
    fn wrong_settings_are_refused_without_a_request() {
        const LOCAL: &str = "http://127.0.0.1:1";
        let anonymous = || AmazonS3Builder::new().with_endpoint(LOCAL);
        for (builder, bucket, prefix, reason) in [
            (anonymous(), "b", "", "set AWS_ACCESS_KEY_ID"),
            (anonymous().with_access_key_id("id"), "b", "", "SecretAccessKey"),
            (settings("127.0.0.1:1"), "b", "", "AWS_ENDPOINT_URL"),
            (
                settings("http://u:secret@127.0.0.1:1"),
                "b",
                "",
                "AWS_ENDPOINT_URL",
            ),
            (settings(LOCAL), "user:secret@b", "", "name of a bucket"),
            (settings(LOCAL), "b", "a/../b", "prefix"),
            (
                settings(LOCAL).with_config(Key::Client(ClientConfigKey::Timeout), "30"),
                "b",
                "",
                "AWS_TIMEOUT",
            ),
        ] {
            let error = Bucket::with(builder, Vec::new(), bucket, prefix, &TestLog).expect_err(reason);
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn names_follow_the_prefix() {
        for (prefix, path) in [("", "full/000000000007"), ("a/b c/", "a/b c/full/000000000007")] {
            let bucket = Bucket::with(settings("http://127.0.0.1:1"), Vec::new(), "b", prefix, &TestLog)
                .expect("valid");
            assert_eq!(bucket.path(&Folder::Full.file(7)).as_ref(), path);
        }
    }
}

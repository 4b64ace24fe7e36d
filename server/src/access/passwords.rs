//! Hashes and checks passwords with bcrypt, on threads of their own.
//!
//! A password that was right is remembered as a fast digest, because HTTP clients send it with each request.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use raftkv_cli::password_doubt;
use raftkv_protocol::{ErrorCode, Failure, MAX_PASSWORD_BYTES, Owner, PasswordHash, ROOT};
use raftkv_store::client::{Client, ClientKey};
use tokio::sync::OwnedMutexGuard;

use super::throttle::{Guess, Limit, Throttle, network};
use crate::permits::Permits;

/// Cost of new hashes, which is etcd's default: about 60 ms.
const COST: u32 = 10;

/// Number of hashes that are computed at the same time.
const WORKERS: usize = 2;

/// Number of remembered passwords at which all are forgotten.
const MAX_REMEMBERED: usize = 50_000;

/// Time for which an attempt waits at a limit of failed logins. Clients give a login at least 5 s.
const LONGEST_WAIT: Duration = Duration::from_secs(3);

/// File in the data directory with a temporary password for `root`.
const RESCUE_FILE: &str = "root.password";
/// Time after its last change for which the file counts.
const RESCUE_TIME: Duration = Duration::from_secs(3600);
const MIN_RESCUE_BYTES: usize = 16;
/// Interval between log lines about an unusable file. A client can repeat its password at any rate.
const RESCUE_WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// An attempt to log in.
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub(super) from: Option<IpAddr>,
    pub(super) name: &'a str,
    pub(super) password: &'a [u8],
    /// Hash of the user's password; `None`: there is no such user or password.
    pub(super) hash: Option<&'a PasswordHash>,
}

impl Attempt<'_> {
    /// The owner of its share of the workers. The name is not proven, so only the address counts.
    fn client(&self) -> ClientKey {
        Client::new(None, self.from.map(network)).key()
    }

    /// The part of the password that bcrypt uses.
    fn significant(&self) -> &[u8] {
        &self.password[..self.password.len().min(MAX_PASSWORD_BYTES)]
    }

    /// The digest depends on the stored hash, so a wrong password is checked again after a change.
    fn guess(&self) -> Guess {
        let hash = self.hash.map_or("", |hash| &hash.0);
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, hash.as_bytes()));
        for part in [
            &self.name.len().to_be_bytes(),
            self.name.as_bytes(),
            self.password,
        ] {
            context.update(part);
        }
        Guess(
            *context
                .sign()
                .as_ref()
                .first_chunk()
                .expect("a digest has 32 bytes"),
        )
    }
}

/// The workers, and what they have found.
pub(crate) struct Passwords {
    workers: Permits,
    known: Mutex<Known>,
    rescue_file: OnceLock<PathBuf>,
    cost: OnceLock<u32>,
}

#[derive(Default)]
struct Known {
    /// For each user the stored hash, and the digest of the password that matches it.
    right: HashMap<String, (PasswordHash, hmac::Tag)>,
    throttle: Throttle,
    rescue_warned: Option<Instant>,
}

impl Known {
    /// The stored hash and the digest of the right password, if that is remembered.
    fn remembered(&self, attempt: Attempt<'_>) -> Option<&(PasswordHash, hmac::Tag)> {
        self.right
            .get(attempt.name)
            .filter(|(hash, _)| Some(hash) == attempt.hash)
    }
}

impl Default for Passwords {
    fn default() -> Passwords {
        Passwords {
            workers: Permits::new(WORKERS),
            known: Mutex::default(),
            rescue_file: OnceLock::new(),
            cost: OnceLock::new(),
        }
    }
}

impl std::fmt::Debug for Passwords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Passwords(..)")
    }
}

impl Passwords {
    /// Accepts a temporary password for `root` from this data directory.
    pub(crate) fn rescue_from(&self, directory: &Path) {
        self.rescue_file.get_or_init(|| directory.join(RESCUE_FILE));
    }

    /// Sets the cost of new hashes; `None`: the default.
    pub(crate) fn set_cost(&self, cost: Option<u32>) {
        self.cost.get_or_init(|| cost.unwrap_or(COST));
    }

    /// Hashes a new password.
    pub(super) async fn hash(&self, client: ClientKey, password: String) -> Result<PasswordHash, Failure> {
        let cost = self.cost.get().copied().unwrap_or(COST);
        let hashed = self.work(client, move || bcrypt::hash(password, cost)).await?;
        hashed.map(PasswordHash).map_err(|_| unavailable())
    }

    /// Returns whether the password is right. An empty one never is, whatever hash the user has.
    ///
    /// # Errors
    /// `overloaded` if too many attempts from this address wait after failures. The password is not checked then.
    pub(super) async fn check(&self, attempt: Attempt<'_>) -> Result<bool, Failure> {
        // For bcrypt, any number of zero bytes equals the empty password.
        let is_empty = attempt.significant().iter().all(|byte| *byte == 0);
        let attempt = Attempt {
            hash: attempt.hash.filter(|_| !is_empty),
            ..attempt
        };
        let (guess, deadline) = (attempt.guess(), Instant::now() + LONGEST_WAIT);
        let of_name = self
            .wait_for(Limit::Name(Owner::of(attempt.name)), attempt, deadline)
            .await?;
        let is_remembered = self.known().remembered(attempt).is_some();
        let of_all = match is_remembered {
            true => None,
            false => self.wait_for(Limit::AllNames, attempt, deadline).await?,
        };
        let is_right = match self.recall(attempt, guess)? {
            Some(is_right) => is_right,
            None => self.verify(attempt, guess).await?,
        };
        drop((of_name, of_all));
        Ok(is_right || (attempt.name == ROOT && self.rescues(attempt).await?))
    }

    /// Waits until a limit allows the attempt. The next one in the line waits until the result is dropped.
    async fn wait_for(
        &self,
        limit: Limit,
        attempt: Attempt<'_>,
        deadline: Instant,
    ) -> Result<Option<OwnedMutexGuard<()>>, Failure> {
        let now = Instant::now();
        let Some(line) = self.known().throttle.source(attempt.from, now).line(limit, now) else {
            return Ok(None);
        };
        let wait = async {
            let first = line.lock_owned().await;
            let now = Instant::now();
            let delay = self.known().throttle.source(attempt.from, now).delay(limit, now);
            // Even an empty sleep takes a millisecond, which would limit the rate of right passwords.
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            Some(first)
        };
        tokio::time::timeout_at(deadline.into(), wait)
            .await
            .map_err(|_| throttled())
    }

    /// Decides without bcrypt if that is possible, and counts a new wrong guess.
    fn recall(&self, attempt: Attempt<'_>, guess: Guess) -> Result<Option<bool>, Failure> {
        let (known, now) = (&mut *self.known(), Instant::now());
        let is_right = known
            .remembered(attempt)
            .map(|(hash, digest)| hmac::verify(&key(hash), attempt.significant(), digest.as_ref()).is_ok());
        let source = known.throttle.source(attempt.from, now);
        // The limits come first. Otherwise the answer would reveal whether another client has tried this password.
        if !source.allows_name(attempt.name, now) {
            return Err(throttled());
        }
        match is_right {
            Some(true) => return Ok(Some(true)),
            None if !source.allows_any(now) => return Err(throttled()),
            _ => {}
        }
        if !source.repeats(guess) {
            if is_right.is_none() && attempt.hash.is_some() {
                return Ok(None);
            }
            source.note_failure(attempt.name, now);
            source.note_wrong(guess);
        }
        Ok(Some(false))
    }

    async fn verify(&self, attempt: Attempt<'_>, guess: Guess) -> Result<bool, Failure> {
        let turn = Arc::clone(&self.known().throttle.source(attempt.from, Instant::now()).turn);
        let turn = turn.lock_owned().await;
        let recalled = self.recall(attempt, guess)?;
        let (None, Some(hash)) = (recalled, attempt.hash) else {
            return Ok(recalled == Some(true));
        };
        // It counts as a failure if the client goes away before the result.
        let mut unproven = Unproven(self, Some(attempt));
        let (password, text) = (attempt.significant().to_vec(), hash.0.clone());
        let verify = move || (bcrypt::verify(password, &text).unwrap_or(false), turn);
        let (is_right, _turn) = self.work(attempt.client(), verify).await?;
        if is_right {
            unproven.1 = None;
            let right = &mut self.known().right;
            if right.len() >= MAX_REMEMBERED {
                right.clear();
            }
            let digest = hmac::sign(&key(hash), attempt.significant());
            right.insert(attempt.name.to_owned(), (hash.clone(), digest));
        } else {
            let mut known = self.known();
            known
                .throttle
                .source(attempt.from, Instant::now())
                .note_wrong(guess);
        }
        drop(unproven);
        Ok(is_right)
    }

    /// Returns whether this is the temporary password of `root`.
    async fn rescues(&self, attempt: Attempt<'_>) -> Result<bool, Failure> {
        let password = attempt.password;
        let Some(path) = self
            .rescue_file
            .get()
            .filter(|_| password.len() >= MIN_RESCUE_BYTES)
            .cloned()
        else {
            return Ok(false);
        };
        let (password, read) = (password.to_vec(), path.clone());
        let file = path.display();
        match self
            .work(attempt.client(), move || matches_file(&read, &password))
            .await?
        {
            Ok(false) => {}
            Ok(true) => {
                tracing::warn!(%file, "root has logged in with the temporary password: set a new one, then delete the file");
                return Ok(true);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                let warned = &mut self.known().rescue_warned;
                if warned.is_none_or(|warned| warned.elapsed() >= RESCUE_WARNING_INTERVAL) {
                    *warned = Some(Instant::now());
                    tracing::warn!(%file, %error, "the temporary password of root is ignored");
                }
            }
        }
        Ok(false)
    }

    async fn work<T: Send + 'static>(
        &self,
        client: ClientKey,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let permit = self.workers.acquire(client).await;
        // The job keeps its permit even if the caller goes away.
        let done = tokio::task::spawn_blocking(move || (job(), drop(permit)).0);
        done.await.map_err(|_| unavailable())
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts its attempt as a failure when it is dropped.
struct Unproven<'a>(&'a Passwords, Option<Attempt<'a>>);

impl Drop for Unproven<'_> {
    fn drop(&mut self) {
        if let Some(attempt) = self.1 {
            let (mut known, now) = (self.0.known(), Instant::now());
            known
                .throttle
                .source(attempt.from, now)
                .note_failure(attempt.name, now);
        }
    }
}

/// The key of a digest. The hash contains a random salt.
fn key(hash: &PasswordHash) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, hash.0.as_bytes())
}

fn matches_file(path: &Path, password: &[u8]) -> io::Result<bool> {
    let file = File::open(path)?;
    let age = file.metadata()?.modified()?.elapsed();
    if age.unwrap_or_else(|ahead| ahead.duration()) > RESCUE_TIME {
        return Err(io::Error::other(
            "the file is older than one hour: write it again, or delete it",
        ));
    }
    let mut content = Vec::new();
    file.take(1024).read_to_end(&mut content)?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, RESCUE_FILE.as_bytes());
    let matches = |text: &[u8]| hmac::verify(&key, password, hmac::sign(&key, text).as_ref()).is_ok();
    let text = raftkv_tls::text::follow_mark(&content)?;
    let text = text.trim_ascii();
    match password_doubt(&String::from_utf8_lossy(text)) {
        Some(doubt) => Err(io::Error::other(format!(
            "the whole file is the password, and it {doubt}: write only the password into it, as UTF-8"
        ))),
        // A client can send the mark too.
        None => Ok(matches(text) || matches(content.trim_ascii())),
    }
}

fn throttled() -> Failure {
    let message = "too many logins from this address have failed; check the password, and retry in a second";
    Failure::new(ErrorCode::Overloaded, message)
}

fn unavailable() -> Failure {
    Failure::new(
        ErrorCode::NotServing,
        "this node cannot hash passwords at present; use another one",
    )
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    fn attempt<'a>(password: &'a str, hash: &'a PasswordHash) -> Attempt<'a> {
        Attempt {
            from: None,
            name: ROOT,
            password: password.as_bytes(),
            hash: Some(hash),
        }
    }

    fn hash(password: &str) -> PasswordHash {
        PasswordHash(bcrypt::hash(password, 4).unwrap())
    }

    fn occupy(passwords: &Passwords) -> impl Sized {
        [(); WORKERS].map(|()| passwords.workers.try_acquire(ClientKey::Unknown).unwrap())
    }

    #[tokio::test]
    async fn a_login_passes_the_waiting_attempts_of_another_address() {
        let (passwords, hash, directory) =
            (Passwords::default(), hash("right"), tempfile::tempdir().unwrap());
        passwords.rescue_from(directory.path());
        // A repeated wrong password is not limited, and a long one is compared with the file each time.
        let wrong = attempt("a long and wrong password", &hash);
        assert_eq!(passwords.check(wrong).await, Ok(false));
        let busy = occupy(&passwords);
        let mut flood: Vec<_> = (0..50).map(|_| Box::pin(passwords.check(wrong))).collect();
        assert!(flood.iter_mut().all(|wait| wait.now_or_never().is_none()));
        let mut login = Box::pin(passwords.check(Attempt {
            from: Some([192, 0, 2, 1].into()),
            ..attempt("right", &hash)
        }));
        assert_eq!(login.as_mut().now_or_never(), None);
        drop(busy);
        // The flood is not polled, so each of its attempts that is served first keeps a worker.
        let answer = tokio::time::timeout(Duration::from_secs(20), login).await;
        assert_eq!(answer, Ok(Ok(true)));
    }

    #[tokio::test]
    async fn a_password_is_hashed_once_until_it_changes() {
        let (passwords, old, new) = (Passwords::default(), hash("old"), hash("new"));
        let all = join_all((0..50).map(|_| passwords.check(attempt("old", &old)))).await;
        assert_eq!(all, vec![Ok(true); 50]);
        let busy = occupy(&passwords);
        assert_eq!(
            passwords.check(attempt("old", &old)).now_or_never(),
            Some(Ok(true))
        );
        assert_eq!(
            passwords.check(attempt("new", &old)).now_or_never(),
            Some(Ok(false))
        );
        assert_eq!(passwords.check(attempt("old", &new)).now_or_never(), None);
        drop(busy);
        assert_eq!(passwords.check(attempt("old", &new)).await, Ok(false));
    }

    #[tokio::test]
    async fn parallel_failures_are_limited_too() {
        let (passwords, hash, began) = (Passwords::default(), hash("right"), Instant::now());
        let guesses: Vec<_> = (0..200).map(|number| number.to_string()).collect();
        let all = join_all(guesses.iter().map(|guess| passwords.check(attempt(guess, &hash)))).await;
        let checked = all.iter().filter(|outcome| **outcome == Ok(false)).count() as u64;
        assert!(
            (10..=11 + began.elapsed().as_secs()).contains(&checked),
            "{checked}"
        );
        let from = Some([192, 0, 2, 1].into());
        assert_eq!(
            passwords
                .check(Attempt {
                    from,
                    ..attempt("right", &hash)
                })
                .await,
            Ok(true)
        );
    }

    #[tokio::test]
    async fn the_right_password_gets_its_turn_beside_a_guesser_who_stays_limited() {
        let (passwords, hash, began) = (Passwords::default(), hash("right"), Instant::now());
        assert_eq!(passwords.check(attempt("right", &hash)).await, Ok(true));
        let checked = std::cell::Cell::new(0);
        let guess = async || {
            let outcome = passwords.check(attempt(&checked.get().to_string(), &hash)).await;
            checked.set(checked.get() + u64::from(outcome == Ok(false)));
            tokio::task::yield_now().await;
        };
        while checked.get() < 10 {
            guess().await;
        }
        let guesser = async {
            while checked.get() < 100 {
                guess().await;
            }
        };
        tokio::select! {
            biased;
            () = guesser => panic!("the guesser is not limited"),
            login = passwords.check(attempt("right", &hash)) => assert_eq!(login, Ok(true)),
        }
        assert!(checked.get() <= 11 + began.elapsed().as_secs());
    }

    #[tokio::test]
    async fn a_repeated_wrong_password_locks_nobody_out() {
        let (passwords, new) = (Passwords::default(), hash("new"));
        let deleted = Attempt {
            name: "deleted",
            hash: None,
            ..attempt("old", &new)
        };
        // The second round finds the right password remembered.
        for _ in 0..2 {
            for wrong in [attempt("old", &new), attempt("older", &new), deleted] {
                let all = join_all((0..200).map(|_| passwords.check(wrong))).await;
                assert_eq!(all, vec![Ok(false); 200]);
            }
            assert_eq!(passwords.check(attempt("new", &new)).await, Ok(true));
        }
        assert_eq!(passwords.check(attempt("old", &hash("old"))).await, Ok(true));
    }

    #[tokio::test]
    async fn an_abandoned_attempt_does_not_make_its_password_wrong() {
        let (passwords, hash) = (Passwords::default(), hash("right"));
        let busy = occupy(&passwords);
        assert_eq!(passwords.check(attempt("right", &hash)).now_or_never(), None);
        drop(busy);
        assert_eq!(passwords.check(attempt("right", &hash)).await, Ok(true));
    }

    #[test]
    fn additions_to_the_temporary_password_are_skipped_or_named() {
        let (file, secret) = (tempfile::NamedTempFile::new().unwrap(), "0123456789abcdef");
        let check = |content: &str, password: &str| {
            std::fs::write(file.path(), content).unwrap();
            matches_file(file.path(), password.as_bytes()).map_err(|error| error.to_string())
        };
        let marked = format!("\u{feff}{secret}");
        assert_eq!(check(&format!("{marked} \r\n"), secret), Ok(true));
        assert_eq!(check(&marked, &marked), Ok(true));
        let commented = format!("# password of the user root\n{secret}");
        for line in commented.lines().chain([&*commented]) {
            assert!(check(&commented, line).unwrap_err().contains("line break"));
        }
    }

    #[tokio::test]
    async fn the_temporary_password_is_long_recent_and_only_for_root() {
        let (passwords, hash, directory) = (Passwords::default(), hash("lost"), tempfile::tempdir().unwrap());
        passwords.rescue_from(directory.path());
        let (path, secret) = (directory.path().join(RESCUE_FILE), "0123456789abcdef");
        std::fs::write(&path, "short\n").unwrap();
        assert_eq!(passwords.check(attempt("short", &hash)).await, Ok(false));
        assert_eq!(passwords.check(attempt(secret, &hash)).await, Ok(false));
        std::fs::write(&path, format!("{secret}\n")).unwrap();
        assert_eq!(passwords.check(attempt(secret, &hash)).await, Ok(true));
        assert_eq!(
            passwords
                .check(Attempt {
                    name: "alice",
                    ..attempt(secret, &hash)
                })
                .await,
            Ok(false)
        );
        let comment = "# the password of root";
        std::fs::write(&path, comment).unwrap();
        assert_eq!(passwords.check(attempt(comment, &hash)).await, Ok(false));
        std::fs::write(&path, secret).unwrap();
        let old = std::time::SystemTime::now() - 2 * RESCUE_TIME;
        File::options()
            .write(true)
            .open(&path)
            .unwrap()
            .set_modified(old)
            .unwrap();
        assert_eq!(passwords.check(attempt(secret, &hash)).await, Ok(false));
    }
}

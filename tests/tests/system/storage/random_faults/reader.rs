//! Linearizable reads of the keys that earlier rounds have written.

use std::thread::JoinHandle;
use std::time::Duration;

use raftkv_client::Client;
use raftkv_harness::block_on;
use raftkv_tests::ledger::Ledger;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// Pause after each read of a user, and after each attempt of a stranger.
const USER_PAUSE: Duration = Duration::from_millis(40);
const STRANGER_PAUSE: Duration = Duration::from_millis(200);

/// Clients that read at single nodes during a round. It ends when it is dropped.
pub(super) struct Reader {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Option<String>>,
}

impl Reader {
    /// Starts the reads. The strangers have a certificate, but are no users.
    pub(super) fn start(users: Vec<Client>, strangers: Vec<Client>, ledger: &Ledger) -> Reader {
        let ((stop, stopped), ledger) = (oneshot::channel(), ledger.clone());
        let read = async move {
            let mut readers = JoinSet::new();
            for user in users {
                readers.spawn(find_wrong_read(user, ledger.clone()));
            }
            for stranger in strangers {
                readers.spawn(async move {
                    while stranger.get("any").await.is_err() {
                        tokio::time::sleep(STRANGER_PAUSE).await;
                    }
                    "a client that is no user has read a key".to_owned()
                });
            }
            tokio::select! {
                wrong = readers.join_next() => wrong.map(|wrong| wrong.expect("a reader")),
                _ = stopped => None,
            }
        };
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let thread = std::thread::spawn(move || runtime.block_on(read));
        Reader { stop, thread }
    }

    /// Ends the reads, and checks that none was wrong.
    pub(super) fn finish(self) {
        drop(self.stop);
        if let Some(wrong) = self.thread.join().expect("a reader") {
            panic!("{wrong}");
        }
    }
}

async fn find_wrong_read(client: Client, ledger: Ledger) -> String {
    let keys: Vec<_> = ledger.keys().collect();
    loop {
        let key = keys[fastrand::usize(..keys.len())];
        if let Ok(found) = client.get(key.clone()).await
            && let Err(what) = ledger.check_key(key, found.as_ref())
        {
            return format!("a read during the fault was wrong: {}", shortened(&what));
        }
        tokio::time::sleep(USER_PAUSE).await;
    }
}

/// Leaves out the filling of the values.
fn shortened(text: &str) -> String {
    text.replace("..", "")
}

/// Compares all keys with the ledger, and panics at a difference. Returns the error of a read that has failed.
pub(super) fn check_all_keys(client: &Client, ledger: &Ledger) -> Result<(), String> {
    block_on(async {
        let mut reads = JoinSet::new();
        for key in ledger.keys() {
            let (client, key) = (client.clone(), key.clone());
            reads.spawn(async move { (client.get(key.clone()).await, key) });
        }
        while let Some(read) = reads.join_next().await {
            let (found, key) = read.expect("a read");
            let found = found.map_err(|error| error.to_string())?;
            if let Err(what) = ledger.check_key(&key, found.as_ref()) {
                panic!("a key differs from the acknowledged writes: {}", shortened(&what));
            }
        }
        Ok(())
    })
}

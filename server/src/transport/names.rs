//! Resolves the host names of other nodes.
//!
//! A resolver may need seconds (its first server is down) or fail for a while. That must not disconnect a
//! node: one task resolves a name for all that wait for it, and if the answer is late or missing, the last
//! good one is used.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use raftkv_protocol::Address;
use raftkv_tls::Addresses;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Time limit for a new answer if an older one is known.
const FRESH_TIMEOUT: Duration = Duration::from_millis(100);

type Answer = io::Result<Addresses>;
type Lookup = dyn Fn(Address) -> Pin<Box<dyn Future<Output = Answer>>>;

/// The names in use.
pub(super) struct Names {
    lookup: Box<Lookup>,
    names: RefCell<BTreeMap<Address, Rc<Name>>>,
}

/// The answers for one name.
#[derive(Default)]
pub(super) struct Name {
    last_good: RefCell<Option<Addresses>>,
    last_failure: RefCell<Option<(io::ErrorKind, String)>>,
    /// See [`Names::pass_over`].
    passed_over: Cell<Option<SocketAddr>>,
    is_asked: Cell<bool>,
    answered: Notify,
}

impl std::fmt::Debug for Names {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Names")
    }
}

impl Names {
    /// Uses the resolver of the system.
    pub(super) fn new() -> Names {
        Names::asking(|address| Box::pin(async move { Addresses::resolve(&address.0).await }))
    }

    fn asking(lookup: impl Fn(Address) -> Pin<Box<dyn Future<Output = Answer>>> + 'static) -> Names {
        Names {
            lookup: Box::new(lookup),
            names: RefCell::default(),
        }
    }

    /// Returns the entry of a name. A new entry replaces all that nobody holds.
    pub(super) fn hold(&self, address: &Address) -> Rc<Name> {
        let mut names = self.names.borrow_mut();
        if !names.contains_key(address) {
            names.retain(|_, name| Rc::strong_count(name) > 1);
        }
        names.entry(address.clone()).or_default().clone()
    }

    /// Addresses of a host name, in the order in which to try them. Waits at most `patience` for the first
    /// answer.
    pub(super) async fn addresses(&self, address: &Address, patience: Duration) -> Answer {
        let name = self.hold(address);
        let answered = name.answered.notified();
        if !name.is_asked.replace(true) {
            tokio::task::spawn_local(name.clone().ask((self.lookup)(address.clone())));
        }
        let is_known = name.last_good.borrow().is_some();
        let patience = if is_known {
            FRESH_TIMEOUT.min(patience)
        } else {
            patience
        };
        let is_answered = timeout(patience, answered).await.is_ok();
        if let Some(addresses) = name.last_good.borrow().clone() {
            return Ok(name
                .passed_over
                .get()
                .into_iter()
                .fold(addresses, Addresses::ending_with));
        }
        let failure = name.last_failure.borrow().clone().filter(|_| is_answered);
        let late = || {
            (
                io::ErrorKind::TimedOut,
                "the resolver has not answered yet".to_owned(),
            )
        };
        let (kind, message) = failure.unwrap_or_else(late);
        Err(io::Error::new(kind, message))
    }

    /// Notes that `wrong` has accepted a connection, but is not the node of this name. Later attempts begin with the
    /// next address, so each one gets its turn.
    pub(super) fn pass_over(&self, address: &Address, wrong: SocketAddr) {
        if let Some(name) = self.names.borrow().get(address) {
            name.passed_over.set(Some(wrong));
        }
    }
}

impl Name {
    async fn ask(self: Rc<Name>, answer: Pin<Box<dyn Future<Output = Answer>>>) {
        match answer.await {
            Ok(addresses) => {
                self.last_good.replace(Some(addresses));
            }
            Err(failure) => {
                self.last_failure
                    .replace(Some((failure.kind(), failure.to_string())));
            }
        }
        self.is_asked.set(false);
        self.answered.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
    use tokio::task::{LocalSet, yield_now};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(20);

    /// A resolver that answers when the test sends the answer.
    fn slow() -> (Names, impl Fn(Answer), Rc<Cell<u32>>) {
        let (answer, answers) = unbounded_channel::<Answer>();
        let answers = Rc::new(tokio::sync::Mutex::new(answers));
        let asked = Rc::new(Cell::new(0));
        let count = asked.clone();
        let names = Names::asking(move |_| {
            count.set(count.get() + 1);
            let answers: Rc<tokio::sync::Mutex<UnboundedReceiver<Answer>>> = answers.clone();
            Box::pin(async move { answers.lock().await.recv().await.expect("the test goes on") })
        });
        (
            names,
            move |reported| answer.send(reported).expect("it is asked"),
            asked,
        )
    }

    fn within_a_runtime(test: impl Future<Output = ()>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        LocalSet::new().block_on(&runtime.expect("a runtime"), test);
    }

    fn at(port: u16) -> Addresses {
        Addresses::new(vec![([127, 0, 0, 1], port).into()]).expect("one")
    }

    #[test]
    fn a_slow_resolver_is_asked_once_and_its_answer_kept() {
        within_a_runtime(async {
            let (names, answer, asked) = slow();
            let node = Address::from("node2.example:7000");
            let hurried = names.addresses(&node, Duration::from_millis(1)).await;
            assert_eq!(
                hurried.expect_err("no answer yet").kind(),
                io::ErrorKind::TimedOut
            );
            answer(Ok(at(1)));
            let patient = names.addresses(&node, PATIENCE).await;
            assert_eq!(patient.expect("an answer"), at(1));
            assert_eq!(asked.get(), 1, "both waited for the same answer");
            // The resolver does not answer the second query: the known address is used nevertheless.
            assert_eq!(
                names.addresses(&node, PATIENCE).await.expect("the last one"),
                at(1)
            );
            answer(Ok(at(2)));
            while asked.get() < 3 {
                assert!(names.addresses(&node, PATIENCE).await.is_ok());
                yield_now().await;
            }
            assert_eq!(
                names.addresses(&node, PATIENCE).await.expect("the new one"),
                at(2)
            );
        });
    }

    #[test]
    fn a_name_that_nobody_holds_is_forgotten() {
        within_a_runtime(async {
            let names = Names::asking(|_| Box::pin(async { Ok(at(1)) }));
            let member = Address::from("member.example:7000");
            let held = names.hold(&member);
            for number in 0..10 {
                let node = Address::from(format!("node{number}.example:7000").as_str());
                names.addresses(&node, PATIENCE).await.expect("an answer");
            }
            assert_eq!(names.names.borrow().len(), 2);
            assert!(Rc::ptr_eq(&held, &names.hold(&member)));
        });
    }

    #[test]
    fn each_address_of_a_name_gets_its_turn() {
        within_a_runtime(async {
            let all = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            let answer = move || Ok(Addresses::new(all.to_vec()).expect("three"));
            let names = Names::asking(move |_| Box::pin(async move { answer() }));
            let node = Address::from("node2.example:7000");
            for expected in [1, 2, 3, 1] {
                let addresses = names.addresses(&node, PATIENCE).await.expect("an answer");
                let first = addresses.race(|at| async move { io::Result::Ok(at) }).await;
                let first = first.expect("every address accepts");
                assert_eq!(first.port(), expected);
                names.pass_over(&node, first);
            }
        });
    }

    #[test]
    fn a_resolver_that_fails_is_believed_only_about_names_that_are_new() {
        within_a_runtime(async {
            let (names, answer, _) = slow();
            let node = Address::from("node2.example:7000");
            let unknown = || Err(io::Error::other("no such name"));
            answer(unknown());
            assert!(names.addresses(&node, PATIENCE).await.is_err());
            answer(Ok(at(1)));
            assert_eq!(names.addresses(&node, PATIENCE).await.expect("an answer"), at(1));
            answer(unknown());
            assert_eq!(
                names.addresses(&node, PATIENCE).await.expect("the last one"),
                at(1)
            );
        });
    }
}

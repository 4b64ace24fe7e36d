//! The life of an outgoing link. It begins with its first message, and ends when it has had neither a connection nor a
//! message for some time. So a node keeps nothing for addresses that are no longer used.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;

/// Time after which a link without a connection and without work ends. Members call each other every two seconds.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// The links whose tasks run, by their receivers.
pub(super) type Links<K, L> = Rc<RefCell<BTreeMap<K, Rc<L>>>>;

/// Starts the task of a link, and lists the link until that task ends.
pub(super) fn start<K: Ord + Clone + 'static, L: 'static>(
    links: &Links<K, L>,
    receiver: K,
    link: Rc<L>,
    task: impl Future<Output = ()> + 'static,
) {
    links.borrow_mut().insert(receiver.clone(), link);
    // Without the box, the block below would have room for the task twice.
    let (links, task) = (links.clone(), Box::pin(task));
    tokio::task::spawn_local(async move {
        task.await;
        links.borrow_mut().remove(&receiver);
    });
}

/// Waits for work; `false`: there is none, and the task has to end before it waits for anything else.
pub(super) async fn is_wanted_again(wanted: &Notify) -> bool {
    tokio::time::timeout(IDLE_TIME, wanted.notified()).await.is_ok()
}

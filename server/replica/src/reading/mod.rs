//! How does a node serve a read? It confirms that its state is recent enough, and then reads its own store.
//!
//! ```text
//! queue.rs         linearizable reads, and catching up with the leader
//! consistency.rs   consistency levels
//! lookups.rs       records in the LSM store
//! ranges.rs        range reads in pages
//! page_read.rs     the request for one page
//! history_read.rs  the request for one page of history, and its answer
//! kept_states.rs   snapshot views kept between pages
//! watches.rs       the start of a watch
//! archiving.rs     pages of changes for an archiver, and the lag of its archive
//! ```

pub(super) mod archiving;
pub(super) mod consistency;
pub(super) mod history_read;
pub(super) mod kept_states;
pub(super) mod lookups;
pub(super) mod page_read;
pub(super) mod queue;
pub(super) mod ranges;
pub(super) mod watches;

//! How does a node find wrong data, and what does it do about damage?
//!
//! | damage | repair |
//! |---|---|
//! | history | The node discards it through the damaged memtable. Other members keep theirs. |
//! | a log segment | The node cuts it once its entries are flushed. |
//! | the state | The node keeps voting, and reads a backup from any member. Without one it verifies its own again. |
//! | term, vote or an unflushed entry | None: the node rejoins with a new identity (`membership/discovery/`). |
//!
//! ```text
//! integrity/     comparison of states and stored records, and verification of files
//! state.rs       a damaged state, fetched again from another member
//! discarding.rs  damaged history and damaged log that the state does not need
//! donor.rs       rows for the repair of other members, from a node that has lost its log
//! ```

pub(super) mod discarding;
pub(super) mod donor;
pub(super) mod integrity;
pub(super) mod state;

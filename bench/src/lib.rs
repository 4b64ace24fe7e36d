//! How much does each step of a request cost?
//!
//! This library contains the operations that determine the cost of a request, one by one, for
//! `benches/micro.rs`. The README.md of this folder describes how to run it.
//!
//! | file | operations |
//! |---|---|
//! | `frames.rs` | encoding and decoding of requests and appends |
//! | `consensus.rs` | a group of three in memory, from the proposal to the commit on all nodes |
//! | `log.rs` | the log on a real disk |
//! | `store.rs` | the state machine |
//! | `node.rs` | one complete node, without disk and sockets |
//! | `commands.rs` | keys, values and commands for all of these |

mod commands;
pub mod consensus;
pub mod frames;
pub mod log;
pub mod node;
pub mod store;

/// Operation that can be repeated. Its data was prepared before.
pub type Operation = Box<dyn FnMut()>;

/// Constructor of an operation and its data.
pub type Make = fn() -> Operation;

/// Number of entries in a batch: about as many as wait at a leader under 256 clients.
pub const BATCH: usize = 64;

/// Operations that only compute, by name.
pub const COUNTED: [(&str, Make); 8] = [
    ("encode_put", frames::encode_put),
    ("decode_put", frames::decode_put),
    ("encode_append", frames::encode_append),
    ("decode_append", frames::decode_append),
    ("commit_batch", consensus::commit_batch),
    ("store_apply", store::apply),
    ("store_get", store::get),
    ("node_put", node::put),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_can_be_repeated() {
        for (name, make) in COUNTED {
            let mut operation = make();
            for _ in 0..3 {
                operation();
            }
            println!("{name} ran");
        }
    }
}

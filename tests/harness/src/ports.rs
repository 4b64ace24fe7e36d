//! Ports that no other test uses.
//!
//! A port that the system selected and released may be taken by any process before the server binds it, and a
//! restarted node needs the same port again. Tests therefore take whole blocks below the range from which the
//! system selects. A file lock holds each block until its owner drops it.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::PathBuf;

use tokio::net::TcpSocket;

use super::HarnessError;

/// Range of the blocks: below 32768, where the system's own selection starts by default, and above the ports
/// of common services.
const RANGE: Range<u16> = 20_000..32_000;

/// Number of ports in a block.
const BLOCK: u16 = 16;

/// Block of consecutive ports. They were free when the block was taken, and no other test process gets the
/// block until it is dropped.
///
/// The block of a failed test stays taken until the process ends. The threads of that test may still run, and their requests
/// would reach the nodes of the next test with these ports, and make it fail too. A block of [`PortBlock::take_at`] is
/// always released, because the next test would wait for it for ever.
#[derive(Debug)]
pub struct PortBlock {
    first: u16,
    lock: Option<File>,
}

impl Drop for PortBlock {
    fn drop(&mut self) {
        if std::thread::panicking() && RANGE.contains(&self.first) {
            std::mem::forget(self.lock.take());
        }
    }
}

impl PortBlock {
    /// Takes a free block.
    ///
    /// # Errors
    /// Returns an error if all blocks are taken or the temporary directory is not writable.
    pub fn take() -> Result<PortBlock, HarnessError> {
        let directory = locks()?;
        let blocks = (RANGE.end - RANGE.start) / BLOCK;
        // Each process starts at a different block, which makes conflicts rare.
        let start = u16::try_from(std::process::id() % u32::from(blocks)).unwrap_or(0);
        for block in (0..blocks).map(|offset| (start + offset) % blocks) {
            let path = directory.join(format!("{block}.lock"));
            let lock = File::create(path).map_err(HarnessError::system("making a port lock"))?;
            let first = RANGE.start + block * BLOCK;
            if lock.try_lock().is_ok() && (first..first + BLOCK).all(is_free) {
                let lock = Some(lock);
                return Ok(PortBlock { first, lock });
            }
        }
        Err(HarnessError::NoPorts)
    }

    /// Takes the block that begins at `first`, for nodes whose data records their addresses. It waits until no other
    /// test has the block.
    ///
    /// # Errors
    /// Returns an error if another program uses one of the ports, or the temporary directory is not writable.
    ///
    /// # Panics
    /// Panics unless the block lies below those of [`PortBlock::take`].
    pub fn take_at(first: u16) -> Result<PortBlock, HarnessError> {
        assert!(
            first + BLOCK <= RANGE.start,
            "port {first} may belong to another test"
        );
        let lock = File::create(locks()?.join(format!("port-{first}.lock")));
        let lock = lock.map_err(HarnessError::system("making a port lock"))?;
        lock.lock()
            .map_err(HarnessError::system("waiting for a block of ports"))?;
        match (first..first + BLOCK).find(|&port| !is_free(port)) {
            Some(port) => Err(HarnessError::PortInUse { port }),
            None => Ok(PortBlock {
                first,
                lock: Some(lock),
            }),
        }
    }

    /// Returns the port at this position in the block.
    ///
    /// # Panics
    /// Panics if the block has fewer ports.
    #[must_use]
    pub fn port(&self, place: usize) -> u16 {
        let place = u16::try_from(place).unwrap_or(u16::MAX);
        assert!(
            place < BLOCK,
            "a block has {BLOCK} ports, and number {place} was requested"
        );
        self.first + place
    }
}

/// Ports of the local convention for three nodes (`node1` to `node3`, HTTP on 8080 to 8082), locked against
/// other tests.
#[derive(Debug)]
pub struct ConventionPorts {
    _lock: File,
}

impl ConventionPorts {
    /// Ports of the convention: native, then HTTP.
    pub const ALL: [u16; 6] = [7001, 7002, 7003, 8080, 8081, 8082];

    /// Waits until no other test uses the ports. Returns `None` if another program on this machine uses one.
    ///
    /// # Errors
    /// Returns an error if the temporary directory is not writable.
    pub fn take() -> Result<Option<ConventionPorts>, HarnessError> {
        let lock = File::create(locks()?.join("convention.lock"));
        let lock = lock.map_err(HarnessError::system("making a port lock"))?;
        lock.lock()
            .map_err(HarnessError::system("waiting for the ports of the convention"))?;
        let all_free = ConventionPorts::ALL.into_iter().all(is_free);
        Ok(all_free.then_some(ConventionPorts { _lock: lock }))
    }
}

fn locks() -> Result<PathBuf, HarnessError> {
    let directory = std::env::temp_dir().join("raftkv-test-ports");
    fs::create_dir_all(&directory).map_err(HarnessError::system("making the directory of port locks"))?;
    Ok(directory)
}

/// Returns whether a server can listen on this port of 127.0.0.1 now.
fn is_free(port: u16) -> bool {
    probe(port).is_ok()
}

/// Binds a socket to the port, which fails if another one listens there.
///
/// The socket must not listen itself. If another test spawns a process at this moment, the child has a copy of the socket
/// until its `exec`. On a busy machine that can take longer than the start of our server, which would find its port taken.
fn probe(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn blocks_never_overlap_while_they_are_held() {
        let blocks: Vec<PortBlock> = (0..4).map(|_| PortBlock::take().expect("a free block")).collect();
        let mut firsts: Vec<u16> = blocks.iter().map(|block| block.port(0)).collect();
        firsts.sort_unstable();
        assert!(
            firsts.windows(2).all(|pair| pair[0] + BLOCK <= pair[1]),
            "{firsts:?}"
        );
    }

    #[test]
    fn the_block_of_a_failed_test_stays_taken() {
        let block = PortBlock::take().expect("a free block");
        let number = (block.port(0) - RANGE.start) / BLOCK;
        let test = std::thread::spawn(move || panic!("the test with {block:?} fails"));
        assert!(test.join().is_err());
        let lock = File::open(locks().expect("a directory").join(format!("{number}.lock")));
        let refusal = lock.expect("the file of the lock").try_lock();
        assert!(
            matches!(refusal, Err(fs::TryLockError::WouldBlock)),
            "{refusal:?}"
        );
    }

    #[test]
    fn a_probe_that_is_still_open_keeps_no_server_from_its_port() {
        let block = PortBlock::take().expect("a free block");
        let _inherited = probe(block.port(0)).expect("a free port");
        let _server = TcpListener::bind(("127.0.0.1", block.port(0))).expect("a server can listen");
        assert!(!is_free(block.port(0)));
    }
}

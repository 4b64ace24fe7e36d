//! The least work that a replicated put needs, as a yardstick for `bench/everyday.sh`. Each of three processes has one
//! thread and makes one synced write, and the leader exchanges two messages with each follower. There is no consensus,
//! no checksum and no state. It uses only the standard library, so that the script can compile it in a second.
//!
//! ```text
//! floor node ADDRESS FILE [FOLLOWER...]    a node; the one with followers is the leader
//! floor client ADDRESS RATE SECONDS        rate 0 sends each put after the previous answer
//! ```

use std::error::Error;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

/// Size of a put, about that of an entry with a value of 256 bytes.
const PUT_BYTES: usize = 300;
const MAX_PUTS_IN_A_BATCH: usize = 100;
const LOG_BYTES: usize = 16 << 20;

/// A file that is overwritten in a circle, so that no sync has to write metadata.
struct Log {
    file: File,
    end: usize,
}

impl Log {
    fn create(path: &str) -> io::Result<Log> {
        let mut file = File::create(path)?;
        // Larger writes would give the page cache larger units, each of which a small write dirties as a whole.
        for _ in 0..LOG_BYTES / 4096 {
            file.write_all(&[0; 4096])?;
        }
        file.sync_all()?;
        Ok(Log { file, end: 0 })
    }

    fn append(&mut self, puts: &[u8]) -> io::Result<()> {
        if self.end + puts.len() > LOG_BYTES {
            self.end = 0;
        }
        self.file.write_all_at(puts, self.end as u64)?;
        self.end += puts.len();
        self.file.sync_data()
    }
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Stores whatever has arrived as one batch, and answers with one byte for each put.
fn serve(address: &str, path: &str, followers: &[&str]) -> io::Result<()> {
    let mut log = Log::create(path)?;
    let followers = followers.iter().map(|follower| connect(follower));
    let mut followers = followers.collect::<io::Result<Vec<_>>>()?;
    let mut buffer = vec![0; MAX_PUTS_IN_A_BATCH * PUT_BYTES];
    let listener = TcpListener::bind(address)?;
    println!("listening");
    for caller in listener.incoming() {
        let mut caller = caller?;
        caller.set_nodelay(true)?;
        while let Ok(received @ 1..) = caller.read(&mut buffer) {
            let puts = received.div_ceil(PUT_BYTES);
            let batch = &mut buffer[..puts * PUT_BYTES];
            caller.read_exact(&mut batch[received..])?;
            for follower in &mut followers {
                follower.write_all(batch)?;
            }
            log.append(batch)?;
            for follower in &mut followers {
                follower.read_exact(&mut batch[..puts])?;
            }
            caller.write_all(&batch[..puts])?;
        }
    }
    Ok(())
}

/// Prints the number of puts, and their median latency in microseconds.
fn call(address: &str, rate: u32, length: Duration) -> io::Result<()> {
    let mut leader = connect(address)?;
    let mut buffer = vec![1; MAX_PUTS_IN_A_BATCH * PUT_BYTES];
    let mut latencies = Vec::new();
    let start = Instant::now();
    while start.elapsed() < length {
        let mut puts = 1;
        if let Some(interval) = Duration::from_secs(1).checked_div(rate) {
            let due = start + interval * (latencies.len() as u32 + 1);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let overdue = due.elapsed().as_nanos() / interval.as_nanos().max(1);
            puts = MAX_PUTS_IN_A_BATCH.min(1 + overdue as usize);
        }
        let sent = Instant::now();
        leader.write_all(&buffer[..puts * PUT_BYTES])?;
        leader.read_exact(&mut buffer[..puts])?;
        latencies.extend(std::iter::repeat_n(sent.elapsed(), puts));
    }
    latencies.sort();
    let median = latencies.get(latencies.len() / 2).copied().unwrap_or_default();
    println!("{} {}", latencies.len(), median.as_micros());
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["node", address, path, ref followers @ ..] => serve(address, path, followers)?,
        ["client", address, rate, seconds] => {
            call(address, rate.parse()?, Duration::from_secs(seconds.parse()?))?
        }
        _ => {
            return Err(
                "usage: floor node ADDRESS FILE [FOLLOWER...], or floor client ADDRESS RATE SECONDS".into(),
            );
        }
    }
    Ok(())
}

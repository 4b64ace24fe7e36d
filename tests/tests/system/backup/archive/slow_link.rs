//! An archiver with a slow link to its cluster.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use raftkv_client::Revision;

use super::{Archive, Outcome};
use crate::client::{client, run};
use crate::start_nodes;

const BYTES_PER_SECOND: usize = 250_000;

/// Returns a port that leads to `port`, with a limited rate for each connection.
fn slow_link_to(port: u16) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let own = listener.local_addr()?.port();
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (near, far) = (listener.accept()?.0, TcpStream::connect(("127.0.0.1", port))?);
            for (from, to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
                thread::spawn(move || pass_on(from, to));
            }
        }
    });
    Ok(own)
}

fn pass_on(mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer) {
        to.write_all(&buffer[..read])?;
        thread::sleep(Duration::from_secs_f64(read as f64 / BYTES_PER_SECOND as f64));
    }
    to.shutdown(Shutdown::Write)
}

#[test]
fn a_page_of_changes_may_take_longer_than_the_time_out() -> Outcome {
    let cluster = start_nodes(1);
    let (client, archive) = (client(&cluster), Archive::of(&cluster));
    let archiver = archive.start(&[]);
    archive.wait_for(Revision(1));
    drop(archiver);
    let mut value = vec![0; BYTES_PER_SECOND / 2];
    let revision = run(async {
        let mut revision = Revision(1);
        for key in 0..8 {
            fastrand::fill(&mut value);
            revision = client.set(key.to_string(), value.clone()).await?;
        }
        Outcome::Ok(revision)
    })?;
    // With a URL, the client does not use the node's own address.
    let url = format!("http://127.0.0.1:{}", slow_link_to(cluster.node(0).http_port())?);
    let line = ["archive", "run", &archive.url, "--endpoints", &url];
    let _archiver = archive.kvctl.start(&line);
    archive.wait_for(revision);
    assert_eq!(archive.keys_at(revision)?.len(), 8);
    Ok(())
}

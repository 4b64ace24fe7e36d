//! A real node for the tests of an application.
//!
//! ```no_run
//! use raftkv_client::testing::Node;
//!
//! # async fn test() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::start()?;
//! let client = node.client().build()?;
//! assert_eq!(client.increment("visits", 1).await?, 1);
//! # Ok(())
//! # }
//! ```

use std::env;
use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::builder::ClientBuilder;

/// Runs the server until standard input ends, and then removes the directory. The input also ends if the test
/// process is killed, so nothing is left behind.
const SUPERVISOR: &str = r#"
    trap '' HUP INT TERM
    directory=$1; shift
    "$@" --data-dir "$directory/data" </dev/null &
    exec 2>/dev/null
    read -r _
    kill -KILL $!; wait; rm -rf "$directory""#;

const FLAGS: &str = "--id test --listen 127.0.0.1:0 --http 127.0.0.1:0 --log-format json --log-segment-mib 4";
const LONGEST_START: Duration = Duration::from_secs(60);

/// A cluster of one node, with free ports and a temporary directory. Dropping it ends the node, and removes its
/// data.
#[derive(Debug)]
pub struct Node {
    supervisor: Child,
    address: String,
    url: String,
}

impl Node {
    /// Starts an empty node, and blocks until it serves requests. The server is `raftkv` on the `PATH`, or else a
    /// `server` that lies beside `kvctl` there, as after a build from source.
    ///
    /// # Errors
    /// If there is no such program, or it does not start.
    pub fn start() -> io::Result<Node> {
        let missing = "the server `raftkv` is not on the PATH: install it, or use Node::start_program";
        Node::start_program(find_server().ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, missing))?)
    }

    /// Like [`Node::start`], with the path of the server.
    ///
    /// # Errors
    /// If the program does not start. The message has its output.
    pub fn start_program(program: impl AsRef<OsStr>) -> io::Result<Node> {
        let directory = tempfile::Builder::new().prefix("raftkv-").tempdir()?;
        // The settings of a real node must not make this one join its cluster, or keep it from starting.
        let is_setting = |name: &[u8]| name.starts_with(b"RAFTKV_") || name.starts_with(b"ETCD_");
        let variables = env::vars_os().filter(|(name, _)| !is_setting(name.as_encoded_bytes()));
        let supervisor = Command::new("/bin/sh")
            .args(["-c", SUPERVISOR, "sh"])
            .arg(directory.path())
            .arg(program)
            .args(FLAGS.split(' '))
            .env_clear()
            .envs(variables)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()?;
        // The supervisor removes it from now on.
        drop(directory.keep());
        let mut node = Node {
            supervisor,
            address: String::new(),
            url: String::new(),
        };
        node.wait_until_ready()?;
        Ok(node)
    }

    /// Returns the native address, as `host:port`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the URL of the HTTP port.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns a builder for a client of this node.
    pub fn client(&self) -> ClientBuilder {
        ClientBuilder::new().endpoints([self.address()])
    }

    /// Reads the log of the node, which names the ports that the system has chosen.
    fn wait_until_ready(&mut self) -> io::Result<()> {
        let log = self.supervisor.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let (sender, lines) = mpsc::channel();
        // The thread reads to the end, because a full pipe would block the node's log.
        std::thread::spawn(move || {
            for line in BufReader::new(log).lines().map_while(Result::ok) {
                drop(sender.send(line));
            }
        });
        let deadline = Instant::now() + LONGEST_START;
        let mut output = Vec::new();
        while let Ok(line) = lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            if let (Some(native), Some(http)) = (field(&line, "listen"), field(&line, "http")) {
                (self.address, self.url) = (native.to_owned(), format!("http://{http}"));
            }
            if field(&line, "status") == Some("SERVING") {
                return Ok(());
            }
            output.push(line);
        }
        let output = output.join("\n");
        Err(io::Error::other(format!("the server did not start:\n{output}")))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The wait closes the supervisor's input first.
        drop(self.supervisor.wait());
    }
}

fn find_server() -> Option<PathBuf> {
    let folders: Vec<PathBuf> = env::split_paths(&env::var_os("PATH")?).collect();
    let installed = folders.iter().map(|folder| folder.join("raftkv"));
    let built = folders.iter().filter(|folder| folder.join("kvctl").is_file());
    installed
        .chain(built.map(|folder| folder.join("server")))
        .find(|path| path.is_file())
}

/// Returns a text field of a line of JSON. The fields that matter here contain no escapes.
fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = line.split_once(&format!("\"{name}\":\""))?;
    rest.split('"').next()
}

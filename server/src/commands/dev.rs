//! `server dev`: a whole cluster on this machine, with a child process for each node.
//!
//! The standard input of each child is a pipe from this process, which is closed when this process ends for
//! any reason. Then the child stops gracefully (`--stop-with-input`). So no process is left running, and no
//! signals need to be forwarded.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use raftkv_tls::HttpAnswer;

use super::dev_plan::DevPlan;
use crate::config::{DevFlags, LogFlags, LogFormat, LogLevel, VARIABLE_PREFIX};
use crate::error::ServerError;
use crate::logging::{tell, write_error};
use crate::startup::{StopSignals, etcd_data, systemd};

/// Time limit for the startup. A cluster that is not ready by then gets a note, and more time.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval between checks whether the cluster is ready.
const READY_PAUSE: Duration = Duration::from_millis(50);

/// Maximum number of bytes that are read from the answer to such a check.
const MAX_ANSWER_BYTES: u64 = 16 << 10;

struct DevNode {
    name: String,
    /// Port for kvctl, client libraries and the other nodes.
    native: u16,
    http: u16,
    child: Child,
    /// Standard input of the node; dropping it stops the node.
    lifeline: Option<ChildStdin>,
}

/// Events reported by the threads that watch the cluster.
enum DevEvent {
    Interrupted,
    /// The log output of a node has ended, and so has the node.
    Ended(usize),
}

/// Runs a local cluster until Ctrl-C.
///
/// # Errors
/// When the flags contradict the data directory or the ports, or a node can not be started or ends with an
/// error.
pub(super) fn run_dev(flags: &DevFlags, log: &LogFlags) -> Result<(), ServerError> {
    // A cluster that an earlier version created beside data of etcd still starts.
    if !flags.data_dir.join("node1").exists() {
        etcd_data::check_directory(&flags.data_dir)?;
    }
    let plan = DevPlan::of(flags)?;
    let (events, happened) = mpsc::channel();
    watch_signals(events.clone())?;
    let mut nodes = Vec::new();
    for number in 1..=plan.nodes {
        nodes.push(DevNode::start(number, &plan, flags, log)?);
    }
    for (place, node) in nodes.iter_mut().enumerate() {
        node.relay_log(place, events.clone())?;
    }
    let outcome = wait_until_ready(&nodes, &plan, &happened).unwrap_or_else(|| watch(&mut nodes, &happened));
    for node in &mut nodes {
        node.lifeline = None;
    }
    for node in &mut nodes {
        // The result is ignored: the node's own log lines contain any error.
        let _ = node.child.wait();
    }
    outcome
}

/// Waits until the cluster is ready and prints how to use it. Returns `Some` if the cluster must be stopped
/// instead.
fn wait_until_ready(
    nodes: &[DevNode],
    plan: &DevPlan,
    happened: &Receiver<DevEvent>,
) -> Option<Result<(), ServerError>> {
    let mut until = Some(Instant::now() + READY_TIMEOUT);
    while !nodes.iter().all(DevNode::is_ready) {
        if until.take_if(|until| Instant::now() > *until).is_some() {
            tell(format_args!(
                "The cluster is not ready yet; with --verbose, the logs of its nodes show the reason."
            ));
        }
        match happened.recv_timeout(READY_PAUSE) {
            Ok(DevEvent::Interrupted) => return Some(Ok(())),
            Ok(DevEvent::Ended(place)) => {
                return Some(Err(ServerError::DevNode {
                    name: nodes[place].name.clone(),
                }));
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Some(Ok(())),
        }
    }
    introduce(nodes, plan);
    None
}

fn introduce(nodes: &[DevNode], plan: &DevPlan) {
    tell(format_args!(
        "The cluster is ready. Clients can send any request to any node:"
    ));
    for node in nodes {
        tell(format_args!(
            "  {}  http://127.0.0.1:{}  kvctl --endpoints 127.0.0.1:{}",
            node.name, node.http, node.native
        ));
    }
    if let (Some(first), Some(last)) = (nodes.first(), nodes.last()) {
        tell(format_args!("Console: http://127.0.0.1:{}/ui", first.http));
        tell(format_args!("Try this in another terminal:"));
        tell(format_args!(
            "  curl -X POST http://127.0.0.1:{}/set -d '{{\"key\":\"greeting\",\"value\":\"hello\"}}'",
            first.http
        ));
        tell(format_args!(
            "  curl 'http://127.0.0.1:{}/get?key=greeting'",
            last.http
        ));
    }
    if !plan.has_usual_ports() {
        let urls = Vec::from_iter(nodes.iter().map(|node| format!("http://127.0.0.1:{}", node.http)));
        tell(format_args!(
            "These are not the default ports, so kvctl and the libraries need this variable:"
        ));
        tell(format_args!("  export KVCTL_ENDPOINTS={}", urls.join(",")));
    }
    tell(format_args!("Press Ctrl-C to stop the cluster."));
}

/// Waits for Ctrl-C. A killed node does not end the cluster, because users try exactly that.
fn watch(nodes: &mut [DevNode], happened: &Receiver<DevEvent>) -> Result<(), ServerError> {
    let mut running = nodes.len();
    while let Ok(DevEvent::Ended(place)) = happened.recv() {
        let node = &mut nodes[place];
        let status = node.child.wait().map_err(|source| ServerError::Dev { source })?;
        if status.code().is_some() {
            return Err(ServerError::DevNode {
                name: node.name.clone(),
            });
        }
        tell(format_args!(
            "{} was killed ({status}); the other nodes keep running. To restart it, press Ctrl-C and repeat this \
             command; the data is kept.",
            node.name
        ));
        running -= 1;
        if running == 0 {
            break;
        }
    }
    Ok(())
}

fn watch_signals(events: Sender<DevEvent>) -> Result<(), ServerError> {
    let start = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        if let Ok(runtime) = runtime {
            runtime.block_on(async { StopSignals::handle().requested().await });
        }
        // The receiver is only gone when the program ends anyway.
        let _ = events.send(DevEvent::Interrupted);
    };
    let thread = std::thread::Builder::new().name("signals".into()).spawn(start);
    thread.map(drop).map_err(|source| ServerError::Dev { source })
}

impl DevNode {
    fn start(number: u16, plan: &DevPlan, flags: &DevFlags, log: &LogFlags) -> Result<DevNode, ServerError> {
        let failed = |source| ServerError::Dev { source };
        let name = format!("node{number}");
        let (native, http) = (plan.native_port(number), plan.http_port(number));
        let program = std::env::current_exe().map_err(failed)?;
        let mut command = Command::new(program);
        // The environment may describe a real node, whose cluster these nodes must not contact. Variables of etcd could
        // keep them from starting. The list of host names is the only way to reach them by another name.
        for (name, _) in std::env::vars_os() {
            let has_prefix = |prefix| name.to_string_lossy().starts_with(prefix);
            let is_setting = has_prefix(VARIABLE_PREFIX) && name != "RAFTKV_ALLOWED_HOSTS";
            if is_setting || has_prefix("ETCD_") || name == systemd::SOCKET_VARIABLE {
                command.env_remove(name);
            }
        }
        command.args(["--id", &name, "--http", &format!(":{http}"), "--stop-with-input"]);
        command.args(["--listen", &format!("127.0.0.1:{native}")]);
        let peers: Vec<_> = (1..=plan.nodes)
            .filter(|k| *k != number)
            .map(|k| format!("node{k}=127.0.0.1:{}", plan.native_port(k)))
            .collect();
        if !peers.is_empty() {
            command.args(["--peers", &peers.join(",")]);
        }
        command.arg("--data-dir").arg(flags.data_dir.join(&name));
        command
            .args(log_arguments(log))
            .stdin(Stdio::piped())
            .stderr(Stdio::piped());
        // The node gets a process group of its own, so that Ctrl-C only reaches this process, which then
        // stops its nodes.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut child = command.spawn().map_err(failed)?;
        let lifeline = child.stdin.take();
        Ok(DevNode {
            name,
            native,
            http,
            child,
            lifeline,
        })
    }

    /// Copies the log lines of the node with its name. Their end is the end of the node.
    fn relay_log(&mut self, place: usize, events: Sender<DevEvent>) -> Result<(), ServerError> {
        let Some(log) = self.child.stderr.take() else {
            return Ok(());
        };
        let name = self.name.clone();
        let relay = move || {
            for line in BufReader::new(log).lines().map_while(Result::ok) {
                // Only this thread waits for the reader, not the node.
                write_error(format_args!("{name} | {line}"));
            }
            let _ = events.send(DevEvent::Ended(place));
        };
        let thread = std::thread::Builder::new()
            .name(format!("log of {}", self.name))
            .spawn(relay);
        thread.map(drop).map_err(|source| ServerError::Dev { source })
    }

    fn is_ready(&self) -> bool {
        asks_ready(self.http).unwrap_or(false)
    }
}

fn log_arguments(log: &LogFlags) -> [&'static str; 4] {
    let format = match log.log_format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    };
    let level = match log.log_level {
        LogLevel::Error => "error",
        LogLevel::Warn => "warn",
        LogLevel::Info => "info",
        LogLevel::Debug => "debug",
        LogLevel::Trace => "trace",
    };
    ["--log-format", format, "--log-level", level]
}

/// Sends one `GET /readyz` and evaluates the status line.
fn asks_ready(port: u16) -> std::io::Result<bool> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let mut stream = TcpStream::connect_timeout(&address, READY_TIMEOUT)?;
    stream.set_read_timeout(Some(READY_TIMEOUT))?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut received = Vec::new();
    stream.take(MAX_ANSWER_BYTES).read_to_end(&mut received)?;
    Ok(HttpAnswer::parse(&received)?.is_some_and(|answer| answer.status == 200))
}

//! The differences between operating systems that concern this crate. Each function uses what Linux offers, and has a
//! fallback for macOS. [`uses_linux_features`] selects one, and lets tests run the fallbacks on Linux.

#![cfg_attr(
    not(target_os = "linux"),
    expect(unused_variables, reason = "some fallbacks ignore their arguments")
)]

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use raftkv_log::system::uses_linux_features;
use rustix::process::{Resource, getrlimit};
use socket2::{Domain, Socket, Type};
use tokio::net::TcpStream;

/// Describes the volume of a directory, or the one on which it would be created.
pub(crate) fn volume_of(directory: &Path) -> Option<rustix::fs::StatVfs> {
    let directory = std::path::absolute(directory).ok()?;
    directory
        .ancestors()
        .find_map(|path| rustix::fs::statvfs(path).ok())
}

/// `OPEN_MAX` of macOS, which reports no hard limit of open files, but can refuse a soft one above this.
const PORTABLE_OPEN_FILES: u64 = 10_240;

/// Reads a monotonic clock that also counts the time while the machine sleeps. Otherwise it runs at the rate of
/// `Instant`.
pub(crate) fn time_since_boot() -> Duration {
    #[cfg(target_os = "linux")]
    if uses_linux_features() {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        // The seconds are never negative, and the nanoseconds below one second.
        return Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32);
    }
    // Both clocks count sleep on macOS. NTP adjusts the rate of `CLOCK_MONOTONIC` there, but not that of `Instant`, so
    // the two would drift apart, and timers would fire ever earlier.
    let clock = match cfg!(target_os = "macos") {
        true => libc::CLOCK_MONOTONIC_RAW,
        false => libc::CLOCK_MONOTONIC,
    };
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the call writes only to `time`.
    let status = unsafe { libc::clock_gettime(clock, &raw mut time) };
    assert_eq!(status, 0, "the system has no monotonic clock");
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32)
}

/// The highest limit of open files that this process can set; `None`: it has no limit.
pub(crate) fn max_open_files() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    if uses_linux_features() {
        return limit.maximum;
    }
    let allowed = limit.maximum.unwrap_or(u64::MAX).min(PORTABLE_OPEN_FILES);
    Some(limit.current?.max(allowed))
}

/// The path of a file in `/proc`; `None` if the system has no such directory.
pub(crate) fn in_proc(name: &str) -> Option<PathBuf> {
    uses_linux_features().then(|| Path::new("/proc").join(name))
}

/// Returns whether a listener on loopback would take the local clients of another program, which listens on this port
/// of every interface. Linux refuses such a second listener, but macOS allows it.
pub(crate) fn would_hide_listener(port: u16) -> bool {
    let bind = |host: IpAddr| {
        let address = SocketAddr::new(host, port);
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        // Connections of an earlier run can linger on the port.
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())
    };
    let is_taken = |host| bind(host).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    !uses_linux_features()
        && (is_taken(Ipv4Addr::UNSPECIFIED.into()) || is_taken(Ipv6Addr::UNSPECIFIED.into()))
}

/// Ends the connection if the other side acknowledges no data for this time. Without Linux, the longer timeouts of the
/// kernel apply.
pub(crate) fn expect_reader(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if uses_linux_features() {
        return socket2::SockRef::from(stream).set_tcp_user_timeout(Some(timeout));
    }
    Ok(())
}

/// What the kernel knows about the data that was written to a socket.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Delivery {
    pub(crate) is_pending: bool,
    pub(crate) since_acknowledged_ms: u32,
    pub(crate) since_sent_ms: u32,
    pub(crate) unanswered_probes: u8,
}

impl Delivery {
    /// Asks the kernel. Only that of Linux answers.
    pub(crate) fn of(stream: &TcpStream) -> io::Result<Delivery> {
        #[cfg(target_os = "linux")]
        if uses_linux_features() {
            return tcp_info(stream).map(|info| Delivery {
                is_pending: info.tcpi_unacked > 0 || info.tcpi_notsent_bytes > 0,
                since_acknowledged_ms: info.tcpi_last_ack_recv,
                since_sent_ms: info.tcpi_last_data_sent,
                unanswered_probes: info.tcpi_probes,
            });
        }
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// The time since the last data have arrived, also if this process has only just read them. Only the kernel of Linux answers.
pub(crate) fn since_last_data(stream: &TcpStream) -> Option<Duration> {
    #[cfg(target_os = "linux")]
    if uses_linux_features() {
        return tcp_info(stream)
            .ok()
            .map(|info| Duration::from_millis(info.tcpi_last_data_recv.into()));
    }
    None
}

#[cfg(target_os = "linux")]
fn tcp_info(stream: &TcpStream) -> io::Result<libc::tcp_info> {
    use std::os::fd::AsRawFd;
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: `tcp_info` consists of integers, and the kernel writes at most `length` bytes to it.
    let (status, info) = unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let (socket, place) = (stream.as_raw_fd(), (&raw mut info).cast());
        let status = libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, place, &raw mut length);
        (status, info)
    };
    match status {
        0 => Ok(info),
        _ => Err(io::Error::last_os_error()),
    }
}

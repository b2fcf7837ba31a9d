//! Socket options: listening sockets and accepted connections.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

use crate::domain::memory::UNSENT_BYTES_MAX;

/// Pending connections the kernel holds before `accept`; the kernel lowers it to
/// `net.core.somaxconn`. Beyond it the kernel drops SYNs and clients retry by themselves.
const LISTEN_BACKLOG: i32 = 4096;

/// With a window below one segment, a client sends only when its probe timer fires. Loopback has segments of 64 KiB.
const RECEIVE_SEGMENTS_MIN: u32 = 4;

/// The socket option that says which buffers have a fixed size. Linux has had it since 5.15.
#[cfg(target_os = "linux")]
const SO_BUF_LOCK: i32 = 72;

/// A receive buffer that cannot grow any more is restored to at least this size, which suits a distant link.
const FIXED_RECEIVE_BYTES_MIN: u32 = 1 << 20;

/// The default of [`SocketSettings::user_timeout`].
const USER_TIMEOUT: Duration = Duration::from_secs(60);

/// An upper bound that the kernel accepts, and that exceeds every keep-alive timeout.
const USER_TIMEOUT_MAX: Duration = Duration::from_hours(2 * 24);

/// The time between unanswered probes of a client that may be asleep.
const SLEEPING_PROBE_INTERVAL: Duration = Duration::from_mins(5);

/// Lets the keep-alive timer fire before the TCP user timeout, so that the connection log has the right reason.
const KEEP_ALIVE_MARGIN: Duration = Duration::from_secs(5);

/// Options of accepted sockets. After CONNECT, [`defer_to_keep_alive`] may override the timeouts.
#[derive(Clone, Debug)]
pub struct SocketSettings {
    /// How long sent data may stay unacknowledged before the kernel closes the connection
    /// (TCP_USER_TIMEOUT). Without it a vanished peer with data in flight costs memory for about
    /// 15 minutes. Default 60 s.
    pub user_timeout: Duration,
    /// Idle time before the first TCP keep-alive probe. Probes keep a NAT mapping alive, and detect a dead client that
    /// announces an MQTT keep-alive of 0. Default 300 s.
    pub keep_alive_idle: Duration,
    /// Time between further probes. Default 30 s.
    pub keep_alive_interval: Duration,
    /// Unanswered probes until the connection is closed. Default 4.
    pub keep_alive_probes: u32,
}

impl Default for SocketSettings {
    fn default() -> Self {
        Self {
            user_timeout: USER_TIMEOUT,
            keep_alive_idle: Duration::from_mins(5),
            keep_alive_interval: Duration::from_secs(30),
            keep_alive_probes: 4,
        }
    }
}

impl SocketSettings {
    /// The defaults, with a user timeout that does not cut short the time allowed for connecting.
    pub fn allowing(connecting: Duration) -> Self {
        Self { user_timeout: connecting.clamp(USER_TIMEOUT, USER_TIMEOUT_MAX), ..Self::default() }
    }
}

/// Binds a listening socket. Port 0 asks the kernel for a free port; read the real address from the
/// returned listener. An IPv6 address is bound for IPv6 and, where the system permits and unless `is_only_v6`, IPv4.
///
/// Must be called within a tokio runtime; the listener belongs to that runtime.
pub fn listen(
    address: SocketAddr,
    is_only_v6: bool,
    settings: &SocketSettings,
) -> io::Result<tokio::net::TcpListener> {
    let socket = reserve(address, is_only_v6, settings)?;
    socket.listen(LISTEN_BACKLOG)?;
    tokio::net::TcpListener::from_std(socket.into())
}

/// Binds a socket that does not listen: connections are refused, and the kernel does not pick the port for others.
pub fn reserve(address: SocketAddr, is_only_v6: bool, settings: &SocketSettings) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Otherwise a restart has to wait until old connections leave TIME_WAIT.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // Refused on systems without IPv4; then the listener serves IPv6 alone.
        let _ = socket.set_only_v6(is_only_v6);
    }
    set_options(&socket, settings)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Sets the options of an accepted connection. On Linux they are inherited from the listening socket, so one system
/// call to check that replaces six.
pub fn configure(stream: &tokio::net::TcpStream, settings: &SocketSettings) -> io::Result<()> {
    let socket = SockRef::from(stream);
    let has_inherited = cfg!(target_os = "linux") && socket.tcp_keepalive_time()? == settings.keep_alive_idle;
    if has_inherited { Ok(()) } else { set_options(&socket, settings) }
}

fn set_options(socket: &Socket, settings: &SocketSettings) -> io::Result<()> {
    // MQTT packets are small and latency matters, so Nagle's algorithm is off; the writer coalesces instead.
    socket.set_tcp_nodelay(true)?;
    limit_unsent(socket, UNSENT_BYTES_MAX);
    let keep_alive = TcpKeepalive::new()
        .with_time(settings.keep_alive_idle)
        .with_interval(settings.keep_alive_interval)
        .with_retries(settings.keep_alive_probes);
    socket.set_tcp_keepalive(&keep_alive)?;
    set_user_timeout(socket, settings.user_timeout)
}

/// A container pays for the kernel's buffers, but the node can weigh and drop only its own.
fn limit_unsent(socket: &Socket, bytes_max: u32) {
    // Sandboxed kernels may lack this option.
    #[cfg(target_os = "linux")]
    let _unsupported = socket.set_tcp_notsent_lowat(bytes_max);
    #[cfg(not(target_os = "linux"))]
    let _unsupported = (socket, bytes_max);
}

/// Without the limit, the kernel buffers as much unsent data as it does by default.
pub fn set_unsent_limited(stream: &tokio::net::TcpStream, is_limited: bool) {
    limit_unsent(&SockRef::from(stream), if is_limited { UNSENT_BYTES_MAX } else { 0 });
}

/// What the kernel would buffer without that limit. Linux grows this with the connection's congestion window.
pub fn send_buffer_bytes(stream: &tokio::net::TcpStream) -> io::Result<usize> {
    SockRef::from(stream).send_buffer_size()
}

/// Completes when the socket would accept more data. Tokio assumes that until a write fails, so this asks the kernel.
pub fn poll_writable(stream: &tokio::net::TcpStream, task: &mut Context<'_>) -> Poll<io::Result<()>> {
    loop {
        ready!(stream.poll_write_ready(task))?;
        // An error clears tokio's readiness, so that the next round registers the waker.
        let check = || if is_full(stream) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) };
        if stream.try_io(tokio::io::Interest::WRITABLE, check).is_ok() {
            return Poll::Ready(Ok(()));
        }
    }
}

/// A broken socket is not full, so that the next write reports its error.
#[cfg(target_os = "linux")]
fn is_full(stream: &tokio::net::TcpStream) -> bool {
    use std::os::fd::AsRawFd as _;
    let polled = uapi::c::pollfd { fd: stream.as_raw_fd(), events: uapi::c::POLLOUT, revents: 0 };
    uapi::poll(&mut [polled], 0) == Ok(0)
}

#[cfg(not(target_os = "linux"))]
fn is_full(_stream: &tokio::net::TcpStream) -> bool {
    false
}

/// The bytes that wait in the receive buffer.
pub fn unread_bytes(stream: &tokio::net::TcpStream) -> io::Result<u64> {
    Ok(rustix::io::ioctl_fionread(stream)?)
}

/// Keeps the receive buffer from growing, and shrinks it to about `bytes_max`. Returns its earlier size. The kernel
/// drops what no longer fits, and the client sends that again.
pub fn shrink_receive_buffer(stream: &tokio::net::TcpStream, bytes_max: u32) -> io::Result<u32> {
    let socket = SockRef::from(stream);
    let earlier_bytes = u32::try_from(socket.recv_buffer_size()?).unwrap_or(u32::MAX);
    let bytes_min = socket.tcp_mss()?.saturating_mul(RECEIVE_SEGMENTS_MIN);
    set_receive_buffer(stream, bytes_max.max(bytes_min).min(earlier_bytes))?;
    Ok(earlier_bytes)
}

/// Undoes [`shrink_receive_buffer`], and lets the kernel grow the buffer again.
pub fn restore_receive_buffer(stream: &tokio::net::TcpStream, earlier_bytes: u32) -> io::Result<()> {
    set_receive_buffer(stream, earlier_bytes)?;
    unlock_buffers(stream).or_else(|_| set_receive_buffer(stream, earlier_bytes.max(FIXED_RECEIVE_BYTES_MIN)))
}

#[cfg(target_os = "linux")]
fn unlock_buffers(stream: &tokio::net::TcpStream) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;
    Ok(uapi::setsockopt(stream.as_raw_fd(), uapi::c::SOL_SOCKET, SO_BUF_LOCK, &0_i32)?)
}

#[cfg(not(target_os = "linux"))]
fn unlock_buffers(_stream: &tokio::net::TcpStream) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Fixes the memory that the receive buffer may take. `net.core.rmem_max` can lower it.
fn set_receive_buffer(stream: &tokio::net::TcpStream, bytes: u32) -> io::Result<()> {
    // Linux doubles the value for its own bookkeeping.
    SockRef::from(stream).set_recv_buffer_size(bytes as usize / 2)
}

/// Makes the kernel discard the unsent data when the socket is closed.
pub fn reset_on_close(stream: &tokio::net::TcpStream) -> io::Result<()> {
    SockRef::from(stream).set_linger(Some(Duration::ZERO))
}

/// Stops the kernel from closing a connection before its MQTT keep-alive expires. A modem in power saving mode
/// acknowledges neither data nor probes. Returns whether the options had to be changed.
///
/// Probes continue, because a NAT forgets an idle connection. On Linux, the user timeout overrides their count.
pub fn defer_to_keep_alive(stream: &tokio::net::TcpStream, keep_alive_s: u16) -> io::Result<bool> {
    if keep_alive_s == 0 {
        // The user timeout counts from the last packet received, so it must cover the idle time and all probes.
        let probes = SocketSettings::default();
        let timeout = probes.keep_alive_idle + probes.keep_alive_interval * probes.keep_alive_probes;
        return set_user_timeout(&SockRef::from(stream), timeout).map(|()| true);
    }
    let timeout = Duration::from_millis(u64::from(keep_alive_s) * 1500) + KEEP_ALIVE_MARGIN;
    if timeout <= USER_TIMEOUT {
        return Ok(false);
    }
    let socket = SockRef::from(stream);
    if cfg!(target_os = "linux") {
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_interval(SLEEPING_PROBE_INTERVAL))?;
    } else {
        socket.set_keepalive(false)?;
    }
    set_user_timeout(&socket, timeout)?;
    Ok(true)
}

/// Restores the default user timeout before a socket is closed. The kernel keeps the unacknowledged data of a closed
/// socket until that timeout, which could otherwise take a day.
pub fn restore_user_timeout(stream: &tokio::net::TcpStream) -> io::Result<()> {
    set_user_timeout(&SockRef::from(stream), USER_TIMEOUT)
}

#[cfg(target_os = "linux")]
fn set_user_timeout(socket: &Socket, timeout: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(timeout))
}

#[cfg(not(target_os = "linux"))]
fn set_user_timeout(_socket: &Socket, _timeout: Duration) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_kernel_outwaits_the_keep_alive() {
        // A modem with a keep-alive of 1,200 s was disconnected 60 s after a message was sent to it. The fix for that
        // stopped the probes, so a NAT forgot idle devices that were still shown as online. With keep-alive 0, one
        // lost probe closed the connection.
        let listener = listen("127.0.0.1:0".parse().unwrap(), false, &SocketSettings::default()).unwrap();
        for (keep_alive_s, timeout_s, probe_interval_s) in
            [(0, 420, 30), (30, 60, 30), (40, 65, 300), (1200, 1805, 300), (u16::MAX, 98_307, 300)]
        {
            let _client = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            assert_eq!(defer_to_keep_alive(&stream, keep_alive_s).unwrap(), timeout_s > 60);
            let socket = SockRef::from(&stream);
            assert_eq!(socket.tcp_user_timeout().unwrap().unwrap().as_secs(), timeout_s);
            assert!(socket.keepalive().unwrap());
            assert_eq!(socket.tcp_keepalive_time().unwrap().as_secs(), 300);
            assert_eq!(socket.tcp_keepalive_interval().unwrap().as_secs(), probe_interval_s);
            restore_user_timeout(&stream).unwrap();
            assert_eq!(socket.tcp_user_timeout().unwrap(), Some(USER_TIMEOUT));
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_receive_buffer_shrinks_to_a_few_segments_and_is_restored() {
        let listener = listen("127.0.0.1:0".parse().unwrap(), false, &SocketSettings::default()).unwrap();
        for (segment_bytes, expected) in [(1000, 16_384..=16_384), (9000, 35_000..=36_000)] {
            let client = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            client.set_tcp_mss(segment_bytes).unwrap();
            client.connect(&listener.local_addr().unwrap().into()).unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let size = || SockRef::from(&stream).recv_buffer_size().unwrap();
            let usual_bytes = size();
            let earlier_bytes = shrink_receive_buffer(&stream, 16_384).unwrap();
            assert!(expected.contains(&size()), "{}", size());
            client.send(b"abc").unwrap();
            stream.readable().await.unwrap();
            assert_eq!(unread_bytes(&stream).unwrap(), 3);
            restore_receive_buffer(&stream, earlier_bytes).unwrap();
            // A restored buffer kept its size, so a distant gateway stayed slow until it reconnected.
            let (socket, mut locks) = (std::os::fd::AsRawFd::as_raw_fd(&stream), -1_i32);
            match uapi::getsockopt(socket, uapi::c::SOL_SOCKET, SO_BUF_LOCK, &mut locks) {
                Ok(_) => assert_eq!((size(), locks), (usual_bytes, 0)),
                Err(_) => assert!(size() > usual_bytes),
            }
        }
    }

    #[tokio::test]
    async fn accepted_connections_have_all_options_whether_inherited_or_not() {
        let (settings, any_port) = (SocketSettings::default(), "127.0.0.1:0".parse().unwrap());
        let without_options = tokio::net::TcpListener::bind(any_port).await.unwrap();
        for listener in [listen(any_port, false, &settings).unwrap(), without_options] {
            let _client = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            configure(&stream, &settings).unwrap();
            let socket = SockRef::from(&stream);
            assert!(socket.tcp_nodelay().unwrap() && socket.keepalive().unwrap());
            assert_eq!(socket.tcp_keepalive_time().unwrap(), settings.keep_alive_idle);
            assert_eq!(socket.tcp_keepalive_interval().unwrap(), settings.keep_alive_interval);
            assert_eq!(socket.tcp_keepalive_retries().unwrap(), settings.keep_alive_probes);
            #[cfg(target_os = "linux")]
            assert_eq!(socket.tcp_user_timeout().unwrap(), Some(settings.user_timeout));
        }
    }
}

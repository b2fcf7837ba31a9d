//! Socket options: listening sockets and accepted connections.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

/// Pending connections the kernel holds before `accept`; the kernel lowers it to
/// `net.core.somaxconn`. Beyond it the kernel drops SYNs and clients retry by themselves.
const LISTEN_BACKLOG: i32 = 4096;

/// Options of accepted sockets.
#[derive(Clone, Debug)]
pub struct SocketSettings {
    /// How long sent data may stay unacknowledged before the kernel closes the connection
    /// (TCP_USER_TIMEOUT). Without it a vanished peer with data in flight costs memory for about
    /// 15 minutes. Default 60 s.
    pub user_timeout: Duration,
    /// Idle time before the first TCP keep-alive probe. It only matters for clients that announce an
    /// MQTT keep-alive of 0 or a very long one. Default 300 s.
    pub keep_alive_idle: Duration,
    /// Time between further probes. Default 30 s.
    pub keep_alive_interval: Duration,
    /// Unanswered probes until the connection is closed. Default 4.
    pub keep_alive_probes: u32,
}

impl Default for SocketSettings {
    fn default() -> Self {
        Self {
            user_timeout: Duration::from_secs(60),
            keep_alive_idle: Duration::from_secs(300),
            keep_alive_interval: Duration::from_secs(30),
            keep_alive_probes: 4,
        }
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
    let keep_alive = TcpKeepalive::new()
        .with_time(settings.keep_alive_idle)
        .with_interval(settings.keep_alive_interval)
        .with_retries(settings.keep_alive_probes);
    socket.set_tcp_keepalive(&keep_alive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(settings.user_timeout))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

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

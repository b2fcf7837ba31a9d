//! Listeners for tests whose nodes stop and come back at the same address.

use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

/// Above the test harness's ports, and below the ephemeral range, so that the kernel does not reassign a port while its
/// node is down.
const PORTS: Range<u32> = 30_000..32_768;

/// A listener on a port that this process has not used before.
pub(crate) fn listener_at(host: IpAddr) -> TcpListener {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let count = PORTS.end - PORTS.start;
    let bind = |_| {
        let offset =
            (std::process::id().wrapping_mul(101) % count + NEXT.fetch_add(1, Ordering::Relaxed)) % count;
        TcpListener::bind((host, u16::try_from(PORTS.start + offset).unwrap())).ok()
    };
    (0..count).find_map(bind).expect("a port is free")
}

/// Like [`listener_at`] on 127.0.0.1. Also returns the address.
pub(crate) fn listener() -> (TcpListener, String) {
    let listener = listener_at(Ipv4Addr::LOCALHOST.into());
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

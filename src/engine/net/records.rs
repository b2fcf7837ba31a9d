//! Splits application data into TLS records.
//!
//! Embedded clients often have a 4 KiB receive buffer, so no record holds more. Modems such as the nRF9160 accept only
//! 2 KiB without announcing it, so [`bytes_max_for`] gives smaller records to every client that may be one.
//!
//! rustls can limit the record size, but would also fragment handshake messages, which Mbed TLS before 3.6.3 (ESP32)
//! cannot reassemble. A certificate chain of 4 kB or more would then lock such clients out.
//!
//! Some clients, such as Home Assistant, read one packet each time their socket is readable, and never notice packets
//! that their TLS library has already decrypted. Writers therefore put the last packet of a flush into a separate
//! record, which keeps the socket readable until all earlier packets are read. An empty slice marks that boundary.

use std::io::{self, IoSlice, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll};

use rustls::ProtocolVersion;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::server::TlsStream;

use crate::domain::principal::Principal;

/// Maximum bytes of application data in one record.
pub const RECORD_BYTES_MAX: usize = 4096;

/// The same for clients that may be cellular modems.
const MODEM_RECORD_BYTES_MAX: usize = 2048;

/// Maximum number of pieces in a record; with more, it is sent before it is full.
const PIECES_MAX: usize = 16;

/// The size of a record's header.
pub const HEADER_BYTES: usize = 5;

/// The size of the record of application data that `header` begins. TLS 1.3 also writes the version of TLS 1.2.
pub fn announced_bytes(header: &[u8]) -> Option<usize> {
    let [23, 3, 3, high, low] = *header else { return None };
    Some(u16::from_be_bytes([high, low]).into())
}

/// The record size for a client. Backends get larger records, which cost less CPU per byte. In a broker namespace,
/// devices and backends share one identity, so the TLS version decides: the affected modems do not support TLS 1.3.
pub fn bytes_max_for(principal: &Principal, version: Option<ProtocolVersion>) -> usize {
    match (principal, version) {
        (Principal::Registry(_), _) | (Principal::Broker(_), Some(ProtocolVersion::TLSv1_3)) => {
            RECORD_BYTES_MAX
        }
        (Principal::Device { .. } | Principal::Broker(_), _) => MODEM_RECORD_BYTES_MAX,
    }
}

/// Writes as much as the TLS layer can buffer, like [`AsyncWrite::poll_write_vectored`]. The buffered records are sent
/// in one system call. An empty piece ends the current record.
pub fn poll_write<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut TlsStream<S>,
    task: &mut Context<'_>,
    pieces: &[IoSlice<'_>],
    record_bytes_max: usize,
) -> Poll<io::Result<usize>> {
    let bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
    if bytes == 0 || bytes <= record_bytes_max && pieces.iter().all(|piece| !piece.is_empty()) {
        return match pieces {
            [piece] => Pin::new(stream).poll_write(task, piece),
            _ => Pin::new(stream).poll_write_vectored(task, pieces),
        };
    }
    loop {
        let written = fill(stream, pieces, record_bytes_max)?;
        match Pin::new(&mut *stream).poll_flush(task) {
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            Poll::Pending if written == 0 => return Poll::Pending,
            // The TLS buffer was full and has now been flushed, so retry.
            Poll::Ready(Ok(())) if written == 0 => {}
            _ => return Poll::Ready(Ok(written)),
        }
    }
}

/// Writes records to the TLS layer until its buffer is full. Returns the number of plaintext bytes written.
fn fill<S>(stream: &mut TlsStream<S>, pieces: &[IoSlice<'_>], record_bytes_max: usize) -> io::Result<usize> {
    let mut writer = stream.get_mut().1.writer();
    let (mut rest, mut skipped, mut written) = (pieces, 0, 0);
    loop {
        let mut record = [IoSlice::new(&[]); PIECES_MAX];
        let (mut count, mut room) = (0, record_bytes_max);
        while let Some(piece) = rest.first().filter(|_| room > 0 && count < PIECES_MAX) {
            let part = &piece[skipped..piece.len().min(skipped + room)];
            record[count] = IoSlice::new(part);
            count += 1;
            room -= part.len();
            skipped += part.len();
            if skipped == piece.len() {
                (rest, skipped) = (&rest[1..], 0);
            }
            if piece.is_empty() {
                break;
            }
        }
        let taken = writer.write_vectored(&record[..count])?;
        written += taken;
        if taken < record_bytes_max - room || rest.is_empty() {
            return Ok(written);
        }
    }
}

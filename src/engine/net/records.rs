//! Splits application data into TLS records.
//!
//! Embedded clients often have a 4 KiB receive buffer, so no record holds more. rustls can limit the record size, but
//! would also fragment handshake messages, which Mbed TLS before 3.6.3 (ESP32) cannot reassemble. A certificate chain
//! of 4 kB or more would then lock such clients out.
//!
//! Some clients, such as Home Assistant, read one packet each time their socket is readable, and never notice packets
//! that their TLS library has already decrypted. Writers therefore put the last packet of a flush into a separate
//! record, which keeps the socket readable until all earlier packets are read. An empty slice marks that boundary.

use std::io::{self, IoSlice, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::server::TlsStream;

/// Maximum bytes of application data in one record.
pub const RECORD_BYTES_MAX: usize = 4096;

/// Maximum number of pieces in a record; with more, it is sent before it is full.
const PIECES_MAX: usize = 16;

/// Writes as much as the TLS layer can buffer, like [`AsyncWrite::poll_write_vectored`]. The buffered records are sent
/// in one system call. An empty piece ends the current record.
pub fn poll_write<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut TlsStream<S>,
    task: &mut Context<'_>,
    pieces: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    let bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
    if bytes == 0 || bytes <= RECORD_BYTES_MAX && pieces.iter().all(|piece| !piece.is_empty()) {
        return match pieces {
            [piece] => Pin::new(stream).poll_write(task, piece),
            _ => Pin::new(stream).poll_write_vectored(task, pieces),
        };
    }
    loop {
        let written = fill(stream, pieces)?;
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
fn fill<S>(stream: &mut TlsStream<S>, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
    let mut writer = stream.get_mut().1.writer();
    let (mut rest, mut skipped, mut written) = (pieces, 0, 0);
    loop {
        let mut record = [IoSlice::new(&[]); PIECES_MAX];
        let (mut count, mut room) = (0, RECORD_BYTES_MAX);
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
        if taken < RECORD_BYTES_MAX - room || rest.is_empty() {
            return Ok(written);
        }
    }
}

//! HTTP/2 frame headers (RFC 9113, section 4.1), for the few things that tonic's server does not expose.

/// The length of a frame header.
pub const HEADER_BYTES: usize = 9;

/// The frame types that are inspected.
pub mod kind {
    pub const DATA: u8 = 0;
    pub const SETTINGS: u8 = 4;
    pub const PING: u8 = 6;
    pub const GOAWAY: u8 = 7;
    pub const WINDOW_UPDATE: u8 = 8;
}

/// Only this much of a GOAWAY frame is kept.
const GOAWAY_BYTES_MAX: usize = 128;

/// The header of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameHeader {
    pub payload_bytes: usize,
    pub kind: u8,
    pub flags: u8,
    pub stream_id: u32,
}

impl FrameHeader {
    /// Reads the header at the start of `bytes`; `None` if the header is incomplete.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let [high, middle, low, kind, flags, stream_id @ ..] = *bytes.first_chunk::<HEADER_BYTES>()?;
        let payload_bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(Self { payload_bytes, kind, flags, stream_id: u32::from_be_bytes(stream_id) & (u32::MAX >> 1) })
    }

    /// The header as it is sent.
    pub fn encode(self) -> [u8; HEADER_BYTES] {
        let [_, high, middle, low] = (self.payload_bytes as u32).to_be_bytes();
        let mut bytes = [high, middle, low, self.kind, self.flags, 0, 0, 0, 0];
        bytes[5..].copy_from_slice(&self.stream_id.to_be_bytes());
        bytes
    }
}

/// Finds the GOAWAY frame with which a server reports a connection error.
#[derive(Debug, Default)]
pub struct GoAwayScanner {
    /// The start of the current frame.
    frame: Vec<u8>,
    /// The rest of the current frame, which is of no interest.
    skipped_bytes: usize,
    has_settings: bool,
    /// Set after the error, and for HTTP/1.
    is_done: bool,
}

impl GoAwayScanner {
    /// Takes the next bytes that the server has written. Returns the error's code and the library's explanation.
    pub fn scan(&mut self, mut written: &[u8]) -> Option<(u32, String)> {
        while !written.is_empty() && !self.is_done {
            let skipped = self.skipped_bytes.min(written.len());
            self.skipped_bytes -= skipped;
            let (taken, rest) = written[skipped..]
                .split_at((self.wanted_bytes() - self.frame.len()).min(written.len() - skipped));
            self.frame.extend_from_slice(taken);
            written = rest;
            if let Some(header) = FrameHeader::parse(&self.frame)
                && self.frame.len() == self.wanted_bytes()
                && let Some(error) = self.finish_frame(header)
            {
                return Some(error);
            }
        }
        None
    }

    fn wanted_bytes(&self) -> usize {
        let go_away = FrameHeader::parse(&self.frame).filter(|header| header.kind == kind::GOAWAY);
        HEADER_BYTES + go_away.map_or(0, |header| header.payload_bytes.min(GOAWAY_BYTES_MAX))
    }

    fn finish_frame(&mut self, header: FrameHeader) -> Option<(u32, String)> {
        // The payload is the last stream ID, the error code and the explanation.
        let payload = &self.frame[HEADER_BYTES..];
        let error = payload.get(4..).and_then(<[u8]>::split_first_chunk).and_then(|(code, text)| {
            let code = u32::from_be_bytes(*code);
            (code != 0).then(|| (code, String::from_utf8_lossy(text).into_owned()))
        });
        self.skipped_bytes = header.payload_bytes - payload.len();
        self.frame.clear();
        // An HTTP/2 server begins with SETTINGS.
        self.has_settings |= header.kind == kind::SETTINGS;
        self.is_done = error.is_some() || !self.has_settings;
        error
    }
}

/// The name of an error code (RFC 9113, section 7).
pub(crate) fn error_name(code: u32) -> &'static str {
    match code {
        1 => "PROTOCOL_ERROR",
        2 => "INTERNAL_ERROR",
        3 => "FLOW_CONTROL_ERROR",
        5 => "STREAM_CLOSED",
        6 => "FRAME_SIZE_ERROR",
        9 => "COMPRESSION_ERROR",
        11 => "ENHANCE_YOUR_CALM",
        _ => "another error",
    }
}

//! Follows a connection's input from one request target to the next.
//!
//! A read ends at the end of a header, so that hyper confirms that position. It also ends before each change: hyper
//! reads ahead once during a request, and those bytes may belong to a hijacked session.

use bytes::Bytes;

/// How many bytes of a query hyper receives before the rest is set aside. Encoding can triple them.
const QUERY_MAX: usize = 8 << 10;

#[derive(Clone, Copy)]
enum Position {
    Method,
    Path,
    Query {
        length: usize,
    },
    /// Inside a line of the header, after the target.
    Line,
    LineStart,
    HeaderEnd,
    Body {
        remaining: u64,
    },
    /// Only hyper knows where the next request starts, so all further input passes unchanged.
    Unknown,
}

pub struct Scanner {
    position: Position,
    /// Input that has not been scanned.
    held: Bytes,
    /// Output that hyper has not read.
    ready: Bytes,
    /// The end of the current query.
    overflow: Vec<u8>,
    overflow_max: usize,
}

impl Scanner {
    pub const fn new(overflow_max: usize) -> Self {
        Self { position: Position::Method, held: Bytes::new(), ready: Bytes::new(), overflow: Vec::new(), overflow_max }
    }

    pub const fn stop(&mut self) {
        self.position = Position::Unknown;
    }

    /// Records that hyper has parsed a header, and returns the part of the query that was set aside.
    pub fn begin_body(&mut self, length: Option<u64>) -> Vec<u8> {
        self.position = match (self.position, length) {
            (Position::HeaderEnd, Some(remaining)) if self.ready.is_empty() => Position::Body { remaining },
            _ => Position::Unknown,
        };
        std::mem::take(&mut self.overflow)
    }

    /// Returns how much of new input passes unchanged, and holds the rest.
    pub fn receive(&mut self, input: &[u8]) -> usize {
        let unchanged = self.scan(input);
        self.held = Bytes::copy_from_slice(&input[unchanged..]);
        unchanged
    }

    /// Returns up to `limit` bytes of output, or `None` if that needs new input.
    pub fn release(&mut self, limit: usize) -> Option<Bytes> {
        while self.ready.is_empty() {
            let first = *self.held.first()?;
            self.ready = match self.scan(&self.held.clone()) {
                0 if self.is_query_full() => self.set_aside(),
                0 => {
                    self.held = self.held.slice(1..);
                    self.count_target_byte();
                    percent_encoding::percent_encode_byte(first).into()
                }
                unchanged => self.held.split_to(unchanged),
            };
        }
        Some(self.ready.split_to(limit.min(self.ready.len())))
    }

    /// Moves the held part of the query to `overflow`. Returns an overflow that is too long, for hyper to reject.
    fn set_aside(&mut self) -> Bytes {
        let length = self.held.iter().take_while(|byte| !ends_target(**byte)).count();
        self.overflow.extend_from_slice(&self.held.split_to(length));
        if self.overflow.len() <= self.overflow_max {
            return Bytes::new();
        }

        self.stop();
        std::mem::take(&mut self.overflow).into()
    }

    /// Advances over the start of `input` that passes unchanged, and returns its length.
    fn scan(&mut self, input: &[u8]) -> usize {
        match self.position {
            // hyper wants more although the header seemed complete.
            Position::HeaderEnd | Position::Unknown => {
                self.stop();
                input.len()
            }
            Position::Body { remaining: 0 } => {
                self.position = Position::Method;
                self.scan_header(input)
            }
            Position::Body { remaining } => {
                let length = remaining.min(input.len() as u64);
                self.position = Position::Body { remaining: remaining - length };
                length as usize
            }
            _ => self.scan_header(input),
        }
    }

    fn scan_header(&mut self, input: &[u8]) -> usize {
        let mut index = 0;
        while let Some(&byte) = input.get(index) {
            match (self.position, byte) {
                (Position::Method, b' ') => self.position = Position::Path,
                (Position::Method, _) | (Position::LineStart, b'\r') => {}

                (Position::Path, b'?') => self.position = Position::Query { length: 0 },
                (Position::Path | Position::Query { .. }, _) if ends_target(byte) => self.position = Position::Line,
                (Position::Path, b'<' | b'>' | b'`' | 0x80..) => break,
                (Position::Query { .. }, b'<' | b'>' | b'"' | 0x80..) => break,
                (Position::Query { .. }, _) if self.is_query_full() => break,
                (Position::Path | Position::Query { .. }, _) => self.count_target_byte(),

                (Position::Line, _) => {
                    let Some(length) = memchr::memchr(b'\n', &input[index..]) else { return input.len() };
                    index += length;
                    self.position = Position::LineStart;
                }
                (Position::LineStart, b'\n') => self.position = Position::HeaderEnd,
                (Position::LineStart, _) => self.position = Position::Line,
                (Position::HeaderEnd | Position::Body { .. } | Position::Unknown, _) => break,
            }
            index += 1;
        }
        index
    }

    const fn count_target_byte(&mut self) {
        if let Position::Query { length } = &mut self.position {
            *length += 1;
        }
    }

    const fn is_query_full(&self) -> bool {
        self.overflow_max > 0 && matches!(self.position, Position::Query { length: QUERY_MAX.. })
    }
}

const fn ends_target(byte: u8) -> bool {
    matches!(byte, b' ' | b'#') || byte.is_ascii_control()
}

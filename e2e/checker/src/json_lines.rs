//! Recordings as JSON lines: a header with the format's version, then one [`Record`] per line.
//!
//! Recordings of real and of simulated processes have the same format. An invalid line is an error that names its
//! number: a history with gaps would be judged wrongly.

use std::io::{self, BufRead, Write};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::record::Record;

/// Version of the format that [`Writer`] writes and [`read`] accepts.
pub const FORMAT_VERSION: u32 = 1;

/// Longest line that is accepted, in bytes; a placement of 16,384 partitions fits.
pub const LINE_BYTES_MAX: usize = 16 << 20;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    annulus_history: u32,
}

/// Reason why a recording can't be read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The underlying reader failed.
    #[error("line {line}: {source}")]
    Io {
        /// Number of the line, from 1.
        line: usize,
        /// Error of the underlying reader.
        source: io::Error,
    },
    /// The recording is empty or does not begin with a header.
    #[error(
        "line 1: no header like {{\"annulus_history\":{FORMAT_VERSION}}}: this is no recording"
    )]
    NoHeader,
    /// The recording has another version of the format.
    #[error("line 1: format version {found}, this program reads {FORMAT_VERSION}")]
    Version {
        /// Version of the recording.
        found: u32,
    },
    /// A line is not a valid record.
    #[error("line {line}: {source}")]
    Malformed {
        /// Number of the line, from 1.
        line: usize,
        /// Error of the JSON parser.
        source: serde_json::Error,
    },
    /// A line is too long.
    #[error("line {line}: longer than {LINE_BYTES_MAX} bytes")]
    TooLong {
        /// Number of the line, from 1.
        line: usize,
    },
}

/// Reads a whole recording. Empty lines are skipped.
pub fn read(mut from: impl BufRead) -> Result<Vec<Record>, ReadError> {
    let mut records = Vec::new();
    let mut text = Vec::new();
    for line in 1.. {
        if !next_line(&mut from, &mut text, line)? {
            if line == 1 {
                return Err(ReadError::NoHeader);
            }
            break;
        }
        if line == 1 {
            let header: Header = serde_json::from_slice(&text).map_err(|_| ReadError::NoHeader)?;
            if header.annulus_history != FORMAT_VERSION {
                let found = header.annulus_history;
                return Err(ReadError::Version { found });
            }
        } else if !text.trim_ascii().is_empty() {
            let record = serde_json::from_slice(&text);
            records.push(record.map_err(|source| ReadError::Malformed { line, source })?);
        }
    }
    Ok(records)
}

/// Reads the next line into `text`. Returns `false` at the end.
fn next_line(from: &mut impl BufRead, text: &mut Vec<u8>, line: usize) -> Result<bool, ReadError> {
    text.clear();
    let mut limited = io::Read::take(&mut *from, LINE_BYTES_MAX as u64 + 1);
    let length = limited
        .read_until(b'\n', text)
        .map_err(|source| ReadError::Io { line, source })?;
    if length > LINE_BYTES_MAX {
        return Err(ReadError::TooLong { line });
    }
    Ok(length > 0)
}

/// Writer of a recording.
#[derive(Debug)]
pub struct Writer<W: Write> {
    to: W,
}

impl<W: Write> Writer<W> {
    /// Starts a recording by writing its header.
    pub fn new(mut to: W) -> io::Result<Self> {
        let annulus_history = FORMAT_VERSION;
        write_line(&mut to, &Header { annulus_history })?;
        Ok(Self { to })
    }

    /// Adds a record.
    pub fn write(&mut self, record: &Record) -> io::Result<()> {
        write_line(&mut self.to, record)
    }

    /// Flushes the underlying writer.
    pub fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }

    /// Flushes, and returns the underlying writer.
    pub fn finish(mut self) -> io::Result<W> {
        self.to.flush()?;
        Ok(self.to)
    }
}

fn write_line(to: &mut impl Write, line: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *to, line)?;
    to.write_all(b"\n")
}

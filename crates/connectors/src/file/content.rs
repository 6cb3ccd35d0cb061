//! The uncompressed bytes of an open file.

use std::io::{self, Read};
use std::sync::Arc;

use vltava_host::fs::{self, FileExt as _};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compression {
    None,
    Gzip,
    Zstd,
    /// A format for which there is no decoder.
    Other,
}

pub(super) struct Content {
    file: Arc<fs::File>,
    pub(super) compression: Compression,
    decoded: Option<Decoded>,
}

/// A decoder and its latest output, which consecutive reads overlap.
struct Decoded {
    decoder: Box<dyn Read + Send>,
    window: Vec<u8>,
    window_start: u64,
}

/// Reads a shared file from its start.
struct Cursor(Arc<fs::File>, u64);

impl Compression {
    /// A file name without its compression extension, and the format.
    pub(super) fn split(name: &str) -> (&str, Self) {
        match name.rsplit_once('.') {
            Some((stem, "gz")) => (stem, Self::Gzip),
            Some((stem, "zst")) => (stem, Self::Zstd),
            Some((stem, "bz2" | "xz" | "lz4" | "lzma" | "zip" | "Z")) => (stem, Self::Other),
            _ => (name, Self::None),
        }
    }
}

impl Content {
    pub(super) fn new(file: fs::File, compression: Compression) -> Self {
        Self { file: Arc::new(file), compression, decoded: None }
    }

    pub(super) fn metadata(&self) -> io::Result<fs::Metadata> {
        self.file.metadata()
    }

    /// Fills `buffer`, unless the content ends first.
    pub(super) fn read_at(&mut self, buffer: &mut [u8], start: u64) -> io::Result<usize> {
        if self.compression == Compression::None {
            return self.file.read_at(buffer, start);
        }
        let decoded = match self.decoded.take().filter(|decoded| decoded.window_start <= start) {
            Some(decoded) => decoded,
            None => Decoded { decoder: self.decoder()?, window: Vec::new(), window_start: 0 },
        };
        self.decoded.insert(decoded).read_at(buffer, start)
    }

    fn decoder(&self) -> io::Result<Box<dyn Read + Send>> {
        let cursor = Cursor(Arc::clone(&self.file), 0);
        match self.compression {
            Compression::None => Ok(Box::new(cursor)),
            Compression::Gzip => Ok(Box::new(flate2::read::MultiGzDecoder::new(cursor))),
            Compression::Zstd => Ok(Box::new(zstd::Decoder::new(cursor)?)),
            Compression::Other => Err(io::Error::other("only gzip and zstd can be decompressed")),
        }
    }
}

impl Decoded {
    fn read_at(&mut self, buffer: &mut [u8], start: u64) -> io::Result<usize> {
        let passed = start - self.window_start;
        let in_window = passed.min(self.window.len() as u64);
        self.window.drain(..in_window as usize);
        io::copy(&mut self.decoder.by_ref().take(passed - in_window), &mut io::sink())?;
        self.window_start = start;
        let missing = buffer.len().saturating_sub(self.window.len());
        self.decoder.by_ref().take(missing as u64).read_to_end(&mut self.window)?;
        let length = buffer.len().min(self.window.len());
        buffer[..length].copy_from_slice(&self.window[..length]);
        Ok(length)
    }
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read_at(buffer, self.1)?;
        self.1 += length as u64;
        Ok(length)
    }
}

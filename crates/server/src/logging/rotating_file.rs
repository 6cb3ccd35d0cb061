//! A file of whole lines that is rotated by size.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

/// The file `path`, and its predecessors `path.1`, `path.2` and so on.
pub struct RotatingFile {
    path: PathBuf,
    max_bytes: u64,
    /// Including the current one, and at least 2.
    max_files: usize,
    /// After an error it is opened again.
    current: Option<File>,
    on_open: fn(&File),
}

impl RotatingFile {
    /// Opens nothing yet. `on_open` is called with each file that becomes the current one.
    pub fn new(path: PathBuf, max_bytes: u64, max_files: usize, on_open: fn(&File)) -> Self {
        Self { path, max_bytes, max_files, current: None, on_open }
    }

    pub fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let mut file = self.current.take().map_or_else(|| self.open(), Ok)?;
        // An operator who needs space deletes or empties the file.
        let mut metadata = file.metadata()?;
        if metadata.nlink() == 0 {
            file = self.open()?;
            metadata = file.metadata()?;
        }
        let mut size = metadata.len();
        if size > 0 && size + line.len() as u64 > self.max_bytes {
            self.rotate()?;
            (file, size) = (self.open()?, 0);
        }
        if let Err(error) = file.write_all(line) {
            // A full disk may have taken half of the line.
            let _ = file.set_len(size);
            return Err(error);
        }
        self.current = Some(file);
        Ok(())
    }

    fn open(&self) -> io::Result<File> {
        // Opening a named pipe would wait for a reader.
        if fs::metadata(&self.path).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(io::Error::other("it is not a regular file"));
        }
        OpenOptions::new().create(true).append(true).mode(0o640).open(&self.path).inspect(self.on_open)
    }

    #[expect(clippy::disallowed_methods, reason = "the simulator does not run the binary's logging")]
    fn rotate(&self) -> io::Result<()> {
        let numbered = |number: usize| match number {
            0 => self.path.clone(),
            _ => self.path.with_added_extension(number.to_string()),
        };
        let kept = (0..self.max_files - 1).take_while(|number| numbered(*number).exists()).count();
        (0..kept).rev().try_for_each(|number| fs::rename(numbered(number), numbered(number + 1)))
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods)]
mod tests {
    use super::*;

    #[test]
    fn rotation_keeps_the_newest_files() {
        let directory = tempfile::tempdir().unwrap();
        let open = || RotatingFile::new(directory.path().join("audit.log"), 4, 3, |_| {});
        let mut file = open();
        for line in ["1\n", "2\n", "3\n", "4\n", "5\n", "6\n", "7\n"] {
            file.append(line.as_bytes()).unwrap();
        }
        open().append(b"8\n").unwrap();
        let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(["audit.log.2", "audit.log.1", "audit.log"].map(read), ["3\n4\n", "5\n6\n", "7\n8\n"]);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3);
    }

    #[test]
    fn a_deleted_file_is_created_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("broker.log");
        let mut file = RotatingFile::new(path.clone(), 100, 2, |_| {});
        file.append(b"1\n").unwrap();
        fs::remove_file(&path).unwrap();
        file.append(b"2\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "2\n");
    }
}

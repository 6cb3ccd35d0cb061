//! kafka-dump-log: prints segments, indexes and producer snapshots as they are on disk.
//!
//! It takes no lock, so it also reads the files of a running broker. `vltava log verify` judges whole directories.

mod decoders;
mod indexes;
mod segment;

use std::io::{self, BufWriter, Write};
use std::path::Path;

use super::options::{OptionSpec, Options, flag, maybe_value, value};
use crate::console::Console;
use crate::error::Failure;
use decoders::Decoder;

const OPTIONS: &[OptionSpec] = &[
    value("files", "file1, file2, ...", "REQUIRED: The .log, .index, .timeindex, .txnindex and .snapshot files."),
    flag("deep-iteration", "Print a line for each record."),
    flag("print-data-log", "Print keys and values too. Every decoder option implies this."),
    flag("skip-record-metadata", "Print only the keys and values of records, and no control records."),
    value("max-bytes", "size", "Read at most this many bytes of each segment."),
    value("max-message-size", "size", "Has no effect: batches of any size are read."),
    flag("verify-index-only", "Compare indexes with their segments, without printing their entries."),
    flag("index-sanity-check", "Check only the size and the last entry of indexes."),
    maybe_value("key-decoder-class", "class", "Kafka's StringDecoder, IntegerDecoder or LongDecoder."),
    maybe_value("value-decoder-class", "class", "Kafka's StringDecoder, IntegerDecoder or LongDecoder."),
    flag("offsets-decoder", "Decode the records of __consumer_offsets."),
    flag("transaction-log-decoder", "Decode the records of __transaction_state."),
    flag("cluster-metadata-decoder", "Not supported."),
    flag("remote-log-metadata-decoder", "Not supported."),
    flag("share-group-state-decoder", "Not supported."),
];

/// A log directory with the first file and without the second may have records in its journal only.
const JOURNAL_LIST: &str = "vltava-live-journals";
const CLEAN_SHUTDOWN_MARKER: &str = ".kafka_cleanshutdown";

/// The options, and where the text goes.
struct Dump<'a> {
    /// `None` unless keys and values are printed.
    decoder: Option<Decoder>,
    is_deep: bool,
    skips_record_metadata: bool,
    max_bytes: Option<u64>,
    checks_sanity_only: bool,
    verifies_only: bool,
    /// Control characters in records must not reach a terminal.
    is_terminal: bool,
    out: BufWriter<&'a mut dyn Write>,
    err: &'a mut dyn Write,
    /// The heading of the last problem.
    heading: String,
}

pub fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let purpose = "This tool prints the contents of segments and their indexes.";
    let Some(options) = Options::read(OPTIONS, arguments, purpose, console)? else { return Ok(0) };
    options.require(&["files"])?;
    options.number::<i32>("max-message-size")?;
    let files = options.value("files")?.unwrap_or_default().split(',').filter(|file| !file.is_empty());
    let files = Vec::from_iter(files.map(Path::new));
    let decoder = Decoder::requested(&options)?;
    if !options.words.is_empty() {
        console.complain("warning: words after the first file are ignored; separate files with commas")?;
    }
    if files.iter().copied().any(may_lack_records) {
        console.complain(
            "warning: the broker is running or has crashed, so the newest records may be only in its journal; \
             read them with `vltava consume`, or stop the broker first",
        )?;
    }
    let mut dump = Dump {
        is_deep: decoder.is_some() || options.has("deep-iteration"),
        decoder,
        skips_record_metadata: options.has("skip-record-metadata"),
        max_bytes: options.number("max-bytes")?,
        checks_sanity_only: options.has("index-sanity-check"),
        verifies_only: options.has("verify-index-only"),
        is_terminal: console.colours,
        out: BufWriter::new(&mut *console.out),
        err: &mut *console.err,
        heading: String::new(),
    };
    for path in files {
        writeln!(dump.out, "Dumping {}", path.display())?;
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("log") => segment::print(path, &mut dump)?,
            Some("index") => indexes::print_offsets(path, &mut dump)?,
            Some("timeindex") => indexes::print_times(path, &mut dump)?,
            Some("txnindex") => indexes::print_aborted_transactions(path, &mut dump)?,
            Some("snapshot") => indexes::print_producers(path, &mut dump)?,
            Some("checkpoint") => return Err(unreadable(path, "snapshots of Kafka's metadata are not supported")),
            _ if path.is_dir() => {
                return Err(unreadable(path, "name a segment or an index; `vltava log inspect` lists them"));
            }
            _ => dump.complain(format_args!("Ignoring unknown file {}", path.display()))?,
        }
    }
    dump.out.flush()?;
    Ok(0)
}

impl Dump<'_> {
    fn complain(&mut self, text: impl std::fmt::Display) -> io::Result<()> {
        self.out.flush()?;
        writeln!(self.err, "{text}")
    }

    /// As in Kafka, an inconsistency leaves the exit code at 0.
    fn report(&mut self, heading: &str, path: &Path, problem: std::fmt::Arguments<'_>) -> io::Result<()> {
        let heading = format!("{heading}{}", path.display());
        if heading != self.heading {
            self.complain(&heading)?;
            self.heading = heading;
        }
        self.complain(format_args!("  {problem}"))
    }
}

/// Whether this is the last segment of a log whose journal may be ahead of it.
fn may_lack_records(path: &Path) -> bool {
    let Ok(path) = std::path::absolute(path) else { return false };
    let Some((partition, log_dir)) = path.parent().zip(path.ancestors().nth(2)) else { return false };
    let paths = partition.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    log_dir.join(JOURNAL_LIST).exists()
        && !log_dir.join(CLEAN_SHUTDOWN_MARKER).exists()
        && paths.filter(|other| other.extension().is_some_and(|extension| extension == "log")).max().as_ref()
            == Some(&path)
}

fn base_offset(path: &Path) -> Result<i64, Failure> {
    let number = path.file_name().and_then(|name| name.to_str()?.split('.').next()?.parse().ok());
    number.ok_or_else(|| unreadable(path, "its name must begin with its base offset, as in 00000000000000000000.log"))
}

fn unreadable(path: &Path, cause: impl std::fmt::Display) -> Failure {
    Failure::Message(format!("cannot read {}: {cause}", path.display()))
}

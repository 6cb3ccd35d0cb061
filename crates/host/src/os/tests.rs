//! One contract for the selected system calls and for the fallbacks.

use std::fs::File;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _};
use std::num::NonZeroU64;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Set in the process that [`check_orphan`] starts.
const CHILD: &str = "VLTAVA_TEST_CHILD";

macro_rules! contract {
    ($name:ident, $os:path) => {
        mod $name {
            use super::*;
            use $os as os;

            #[test]
            fn allocation_reserves_blocks() {
                let file = unlinked_file(b"");
                os::allocate(&file, 100_001).unwrap();
                let metadata = file.metadata().unwrap();
                assert_eq!(metadata.len(), 100_001);
                assert!(metadata.blocks() * 512 >= 100_001);
            }

            #[test]
            fn writeback_and_eviction_keep_unflushed_data() {
                let file = unlinked_file(b"record");
                let mut buffer = [0; 6];
                os::start_writeback(&file, 0, 6);
                os::drop_from_cache(&file, 0, NonZeroU64::new(6).unwrap()).unwrap();
                file.read_exact_at(&mut buffer, 0).unwrap();
                assert_eq!(&buffer, b"record");
            }

            #[test]
            fn a_failed_write_to_the_drive_is_reported() {
                os::write_to_drive(&unlinked_file(b"record")).unwrap();
                let socket = OwnedFd::from(UnixStream::pair().unwrap().0);
                os::write_to_drive(&socket.into()).unwrap_err();
            }

            #[test]
            fn a_second_descriptor_is_never_overlooked() {
                let file = unlinked_file(b"");
                let _reader = File::options().read(true).open(format!("/dev/fd/{}", file.as_raw_fd())).unwrap();
                assert!(!os::is_only_descriptor(&file));
            }

            #[test]
            fn a_file_is_sent_intact_across_partial_writes() {
                let contents: Vec<u8> = (0..1_000_000_u32).map(|index| (index % 251) as u8).collect();
                let file = unlinked_file(&contents);
                let (sender, mut receiver) = UnixStream::pair().unwrap();
                sender.set_nonblocking(true).unwrap();
                let mut position = 7;
                let mut received = vec![];
                loop {
                    match os::send_file(&sender, &file, position, 300_000) {
                        Ok(0) => break,
                        Ok(count) => position += count as u64,
                        Err(error) => {
                            assert_eq!(error.kind(), ErrorKind::WouldBlock);
                            (&receiver).take(1_000).read_to_end(&mut received).unwrap();
                        }
                    }
                }
                drop(sender);
                receiver.read_to_end(&mut received).unwrap();
                assert!(received == contents[7..]);
            }

            #[test]
            fn an_orphan_is_terminated() {
                check_orphan(concat!(stringify!($name), "::an_orphan_is_terminated"), os::terminate_with_parent);
            }
        }
    };
}

contract!(selected, crate::os);
contract!(fallback, crate::os::portable);

#[test]
fn the_fallback_reads_up_to_the_end_of_the_file() {
    let mut buffer = [0; 6];
    assert_eq!(super::portable::read_cached(&unlinked_file(b"record"), &mut buffer, 2), Ok(4));
    assert_eq!(&buffer, b"cord\0\0");
}

#[test]
fn the_fallback_never_claims_to_have_synced_a_file_system() {
    assert_eq!(super::portable::dirty_bytes(), None);
    assert_eq!(super::portable::mount_id("/".as_ref()), None);
    assert!(!super::portable::is_transient("/".as_ref()));
}

#[test]
fn the_fallback_knows_nothing_about_sockets_and_threads() {
    super::portable::limit_socket(-1, crate::net::buffers::Limit::DiscardOnClose);
    assert_eq!(super::portable::socket_memory(-1), (0, 0));
    assert!(super::portable::runnable_threads().is_empty());
}

fn unlinked_file(contents: &[u8]) -> File {
    let path = std::env::temp_dir().join(format!("vltava-os-{:016x}", crate::random::u64()));
    let file = File::create_new(&path).unwrap();
    std::fs::remove_file(path).unwrap();
    file.write_all_at(contents, 0).unwrap();
    file
}

/// Runs `test` again as the child of a shell, and kills the shell.
fn check_orphan(test: &str, terminate_with_parent: fn() -> std::io::Result<()>) {
    if std::env::var_os(CHILD).is_some() {
        terminate_with_parent().unwrap();
        eprintln!("watching");
        std::thread::sleep(Duration::from_secs(20));
        return eprintln!("survived");
    }
    let mut shell = Command::new("sh");
    shell.args(["-c", r#""$0" "$1" --nocapture & wait"#]).arg(std::env::current_exe().unwrap()).arg(test);
    let mut shell = shell.env(CHILD, "1").stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(shell.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().as_deref(), Some("watching"));
    shell.kill().unwrap();
    shell.wait().unwrap();
    assert_eq!(lines.next(), None);
}

#[test]
fn the_schedulers_clock_keeps_pace_with_the_monotonic_one() {
    assert_eq!([super::scheduler_lead_seconds(), super::portable::scheduler_lead_seconds()], [0, 0]);
}

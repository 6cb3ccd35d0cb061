//! The open files of a test program.

/// Raises the soft limit on open files before the program's first test starts, as a broker does for itself.
///
/// One test runs on each core, and all share the limit, which is 256 on macOS. A fixture would raise it too late:
/// storage reads it once, in whichever test opens a log first.
#[macro_export]
macro_rules! raise_open_file_limit {
    () => {
        // SAFETY: The loader calls the functions in this section before `main`. This one only makes system calls.
        #[cfg(not(vltava_sim))]
        #[allow(unsafe_code, reason = "Rust's test runner has no set-up hook")]
        #[cfg_attr(target_vendor = "apple", unsafe(link_section = "__DATA,__mod_init_func,mod_init_funcs"))]
        #[cfg_attr(not(target_vendor = "apple"), unsafe(link_section = ".init_array"))]
        #[used]
        static RAISE_OPEN_FILE_LIMIT: extern "C" fn() = {
            extern "C" fn raise() {
                ::vltava_host::fs::raise_max_open_files();
            }
            raise
        };
    };
}

/// The files under `directory` that this process has open, once for each descriptor.
#[cfg(target_os = "linux")]
#[must_use]
pub fn open_files(directory: &std::path::Path) -> Vec<std::path::PathBuf> {
    let directory = directory.canonicalize().expect("the directory exists");
    let descriptors = std::fs::read_dir("/proc/self/fd").expect("procfs is mounted").flatten();
    let files = descriptors.filter_map(|descriptor| descriptor.path().read_link().ok());
    files.filter(|file| file.starts_with(&directory)).collect()
}

/// How many of [`open_files`] are deleted.
#[cfg(target_os = "linux")]
#[must_use]
pub fn open_deleted_files(directory: &std::path::Path) -> usize {
    open_files(directory).iter().filter(|file| file.to_string_lossy().ends_with(" (deleted)")).count()
}

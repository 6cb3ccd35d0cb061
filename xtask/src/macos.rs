//! Type-checks the workspace and its tests for macOS, on Linux. Nothing is linked or run.

use std::process::Command;

use crate::{install, root, run, target};

const TARGET: &str = "aarch64-apple-darwin";

/// The `links` keys of the dependencies that compile C, which would need Apple's SDK. Cargo omits the build script of a
/// library that its configuration describes.
const NATIVE_LIBRARIES: [&str; 3] = ["mimalloc", "ring_core_0_17_14_", "zstd"];

pub fn check() -> anyhow::Result<()> {
    let toolchain = install::rust_for_macos()?;
    run(Command::new(toolchain.join("cargo"))
        .args(["check", "--locked", "--workspace", "--all-targets", "--keep-going", "--target", TARGET])
        .args(NATIVE_LIBRARIES.map(|library| format!("--config=target.{TARGET}.{library}.rustc-link-lib=[]")))
        .env("RUSTC", toolchain.join("rustc"))
        // A wrapper such as clippy would belong to the other toolchain.
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .env("CARGO_TARGET_DIR", target().join("macos"))
        .current_dir(root()))
}

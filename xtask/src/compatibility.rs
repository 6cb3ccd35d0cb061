//! Compares the public API of the libraries with that of the last release.

use std::process::Command;

use crate::upgrade::LAST_RELEASE;
use crate::{install, root, run};

/// The crates that users write programs against. A test of `vltava-connect` covers the paths of what it re-exports.
const LIBRARIES: [&str; 4] = ["vltava-client", "vltava-connect", "vltava-connect-api", "vltava-streams"];

/// Fails if cargo-semver-checks finds a change that can stop a released program from compiling.
pub fn check() -> anyhow::Result<()> {
    // The tool would infer the release type from the versions, and allow any break from 0.1 to 0.2. A minor release may add
    // and deprecate items, but may break nothing.
    run(Command::new(install::semver_checks()?)
        .current_dir(root())
        .args(["semver-checks", "--release-type=minor", "--baseline-rev", LAST_RELEASE])
        .args(LIBRARIES.map(|library| format!("--package={library}"))))
}

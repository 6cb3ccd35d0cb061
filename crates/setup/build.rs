//! Finds the systemd unit that `vltava init` gives each host.

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let package = std::env::var("CARGO_MANIFEST_DIR")?;
    // The first is a symbolic link, whose files `cargo package` copies. A clone on Windows has a text file there.
    let places =
        ["systemd", "../../deploy/systemd"].map(|place| Path::new(&package).join(place).join("vltava.service"));
    let unit = places.into_iter().find(|place| place.is_file()).ok_or("deploy/systemd/vltava.service is missing")?;
    println!("cargo:rerun-if-changed={}", unit.display());
    std::fs::copy(unit, Path::new(&std::env::var("OUT_DIR")?).join("vltava.service"))?;
    Ok(())
}

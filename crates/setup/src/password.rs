//! Files that hold one password.

use std::path::Path;

use anyhow::ensure;
use vltava_host::random;

use crate::files;

/// The name of the file with the administrator's password.
pub const ADMIN_FILE: &str = "admin.password";

/// The name of the file with the token for `/metrics`. A node looks for it beside its properties file.
pub const METRICS_TOKEN_FILE: &str = "metrics.token";

/// Reads a password, after generating one if the file is missing or empty.
pub fn read_or_create(file: &Path) -> anyhow::Result<String> {
    let text = files::read_if_present(file)?.unwrap_or_default();
    if !text.trim().is_empty() {
        return Ok(text.trim().to_owned());
    }
    let password = format!("{:032x}", u128::from_ne_bytes(random::bytes()));
    files::write(file, &password, files::PRIVATE)?;
    Ok(password)
}

/// As [`read_or_create`], for a password in `vltava.scram.initial.users`, whose syntax has no escapes.
pub fn of_initial_user(file: &Path) -> anyhow::Result<String> {
    let password = read_or_create(file)?;
    ensure!(
        password.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.+/=".contains(&byte)),
        "{} must hold a password of letters, digits and the characters -_.+/=",
        file.display()
    );
    Ok(password)
}

//! Hides the secrets in settings that are shown.

use std::sync::LazyLock;

use regex::Regex;

/// Kafka's replacement for a secret.
pub const HIDDEN: &str = "[hidden]";

pub static REFERENCE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$\{([^}:]*):([^}]*)\}").expect("a valid pattern"));

static PASSWORD_IN_URL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(password=)[^&]*|(://[^:/@?]*:)[^?]*(@)").expect("a valid pattern"));

/// The value as it may be shown, judging by the setting's name.
pub fn mask(name: &str, value: &str) -> String {
    const MARKS: [&str; 8] =
        ["password", "secret", "token", "credential", "jaas", "keystore.key", "api.key", "user.info"];
    let name = name.to_ascii_lowercase();
    if MARKS.iter().any(|mark| name.contains(mark)) {
        return mask_password(value);
    }
    PASSWORD_IN_URL.replace_all(value, format!("${{1}}${{2}}{HIDDEN}${{3}}")).into_owned()
}

/// A reference reveals nothing, so it is shown.
pub fn mask_password(value: &str) -> String {
    let is_reference = REFERENCE.find(value).is_some_and(|found| found.as_str() == value.trim());
    if is_reference || value.is_empty() { value } else { HIDDEN }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::{HIDDEN, mask};

    #[test]
    fn passwords_are_masked_in_settings_and_urls() {
        assert_eq!(mask("connection.password", "p"), HIDDEN);
        assert_eq!(mask("connection.password", "p${env:P}"), HIDDEN);
        assert_eq!(mask("connection.password", "${env:P}"), "${env:P}");
        assert_eq!(
            mask("url", "jdbc:postgresql://h:1/d?password=p@q&user=u"),
            "jdbc:postgresql://h:1/d?password=[hidden]&user=u"
        );
        assert_eq!(mask("url", "postgresql://u:p@h:1/d"), "postgresql://u:[hidden]@h:1/d");
    }
}

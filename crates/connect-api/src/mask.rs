//! Hides the secrets in settings that are shown.

use std::sync::LazyLock;

use regex::Regex;

/// Kafka's replacement for a secret.
pub const HIDDEN: &str = "[hidden]";

pub static REFERENCE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$\{([^}:]*):([^}]*)\}").expect("a valid pattern"));

/// The name of a parameter, up to its value.
static PARAMETER: LazyLock<Regex> = LazyLock::new(|| pattern(r"([\w%.+-]+?)\s*(?:=|%3d)"));

/// In a URL, any name that may be meant for a secret. Other text, such as SQL, has too many of those.
static SECRET_IN_URL: LazyLock<Regex> =
    LazyLock::new(|| pattern("pass|pasw|pwd|psw|^pw$|secret|token|credential|key$"));
static SECRET_IN_TEXT: LazyLock<Regex> = LazyLock::new(|| pattern("(password|passwd|pwd)$"));

/// A password between the user and the host. It may have characters that should have been escaped.
static USER_INFO: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(://[^:/?\[]*:|jdbc:oracle:\w+:[^/@]+/)(?:[^?]*\?[^=]*|[^?]*)@"));

/// The value as it may be shown, judging by the setting's name.
pub fn mask(name: &str, value: &str) -> String {
    const MARKS: [&str; 10] =
        ["passw", "passphrase", "pwd", "secret", "token", "credential", "jaas", "keystore.key", "api.key", "user.info"];
    let name = name.to_ascii_lowercase();
    if MARKS.iter().any(|mark| name.contains(mark)) || name.ends_with(".pass") {
        return mask_password(value);
    }
    USER_INFO.replace_all(&mask_parameters(value), format!("${{1}}{HIDDEN}@")).into_owned()
}

/// A reference reveals nothing, so it is shown.
pub fn mask_password(value: &str) -> String {
    let is_reference = REFERENCE.find(value).is_some_and(|found| found.as_str() == value.trim());
    if is_reference || value.is_empty() { value } else { HIDDEN }.to_owned()
}

/// Only `&` is sure to end a value.
fn mask_parameters(text: &str) -> String {
    let is_url = text.contains("://") || text.trim_start().starts_with("jdbc:");
    let secret = if is_url { &SECRET_IN_URL } else { &SECRET_IN_TEXT };
    let mut shown = String::new();
    let mut rest = text;
    while let Some(parameter) = PARAMETER.captures(rest) {
        let (head, tail) = rest.split_at(parameter.get_match().end());
        shown.push_str(head);
        rest = tail;
        if secret.is_match(&unescape(&parameter[1])) {
            shown.push_str(HIDDEN);
            rest = rest.find('&').map_or("", |end| &rest[end..]);
        }
    }
    shown + rest
}

/// Replaces `%XX` by its character.
fn unescape(name: &str) -> String {
    let mut parts = name.split('%');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_at_checked(2).map(|(code, rest)| (u8::from_str_radix(code, 16), rest)) {
            Some((Ok(code), rest)) => {
                text.push(code.into());
                text.push_str(rest);
            }
            _ => text.push_str(part),
        }
    }
    text
}

fn pattern(text: &str) -> Regex {
    Regex::new(&format!("(?i){text}")).expect("a valid pattern")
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

    #[test]
    fn a_password_in_a_url_is_masked_in_any_spelling() {
        for url in [
            "jdbc:postgresql://h:1/d?user=u@x&Password=$&ssl=true",
            "jdbc:postgresql://h/d?PASSWD=$",
            "jdbc:postgresql://h/d?sslPassword=$&pwd=$&pass=$",
            "jdbc:postgresql://h/d?p%61ss%77ord=$",
            "jdbc:postgresql://h/d?password%3D$",
            "jdbc:postgresql://[::1]:1/d?password =$",
            "jdbc:sqlserver://h:1;user=u;Password=$",
            "jdbc:oracle:thin:u/$@h:1/d",
            "host=h PassWord=$",
            "postgresql://u@server:$@h:1/d?user=a@b",
        ] {
            for password in ["p", "p@q/r", "p?q", "p=q"] {
                assert_eq!(mask("connection.url", &url.replace('$', password)), url.replace('$', HIDDEN));
            }
        }
        let query = "SELECT * FROM t WHERE token = 1";
        assert_eq!(mask("query", query), query);
    }
}

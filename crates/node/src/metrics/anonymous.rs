//! Removes the series that name topics, groups, users or clients from a scrape.
//!
//! A series stays only if all of its labels are listed here, so a new label is withheld until someone has judged it.

/// A gauge without labels, which is 0 in a complete scrape.
pub(super) const WITHHELD: &str = "vltava_metrics_withheld";

/// Their values come from the code or from the node's settings.
const SAFE_LABELS: [&str; 25] = [
    "api",
    "cause",
    "commit",
    "condition",
    "current_state",
    "error",
    "kind",
    "lasting",
    "le",
    "listener",
    "log",
    "log_dir",
    "mechanism",
    "name",
    "operation",
    "outcome",
    "pool",
    "quantile",
    "quota",
    "reason",
    "request",
    "state",
    "status",
    "store",
    "version",
];

/// Takes and returns OpenMetrics text.
#[must_use]
pub fn without_names(text: &str) -> String {
    let mut kept = String::new();
    for line in text.split_inclusive('\n') {
        if line.split(' ').next() == Some(WITHHELD) {
            kept.extend([WITHHELD, " 1\n"]);
        } else if line.starts_with('#') || has_only_safe_labels(line) {
            kept.push_str(line);
        }
    }
    kept
}

/// A value with an escaped quotation mark is not parsed, so its series is withheld.
fn has_only_safe_labels(series: &str) -> bool {
    let Some((_, mut rest)) = series.split_once('{') else { return true };
    // A listener shows its own certificate to everyone. A trust store may have those of users.
    let is_own_certificate = series.contains(r#",store="keystore","#);
    while !rest.starts_with('}') {
        let Some((label, after_label)) = rest.split_once("=\"") else { return false };
        let Some((value, after_value)) = after_label.split_once('"') else { return false };
        let is_safe = SAFE_LABELS.contains(&label) || (label == "subject" && is_own_certificate);
        if !is_safe || value.ends_with('\\') {
            return false;
        }
        rest = after_value.trim_start_matches(',');
    }
    true
}

#[cfg(test)]
mod tests {
    use super::without_names;

    #[test]
    fn a_series_stays_only_if_all_its_labels_are_safe() {
        for (series, stays) in [
            ("a 1", true),
            ("a{} 1", true),
            (r#"a{api="Fetch",le="+Inf"} 1"#, true),
            (r#"a{listener="A",store="keystore",subject="CN=node,O=shop"} 1"#, true),
            (r#"a{listener="A",store="truststore",subject="CN=alice"} 1"#, false),
            (r#"a{topic="orders"} 1"#, false),
            (r#"a{state="Stable",group="shop"} 1"#, false),
            (r#"a{new_label="x"} 1"#, false),
            (r#"a{log_dir="/a\"}",topic="orders"} 1"#, false),
        ] {
            let line = format!("{series}\n");
            assert_eq!(without_names(&line), if stays { &line } else { "" });
        }
        assert_eq!(without_names("vltava_metrics_withheld 0\n# EOF\n"), "vltava_metrics_withheld 1\n# EOF\n");
    }
}

//! Answers a scrape of `/metrics` in the format that the scraper accepts.

use http::HeaderMap;
use http::header::ACCEPT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    OpenMetrics,
    /// Prometheus' older text format.
    Text,
}

impl Format {
    /// OpenMetrics, unless the request names only the text format.
    #[must_use]
    pub fn accepted_by(headers: &HeaderMap) -> Self {
        let accepts =
            |name| headers.get_all(ACCEPT).iter().any(|value| value.to_str().is_ok_and(|it| it.contains(name)));
        if accepts("text/plain") && !accepts("application/openmetrics-text") { Self::Text } else { Self::OpenMetrics }
    }

    #[must_use]
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Text => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    /// `page` is OpenMetrics. The text format has the same samples, but fewer types, and names a family as its samples.
    #[must_use]
    pub fn convert(self, page: String) -> String {
        if self == Self::OpenMetrics {
            return page;
        }
        let mut text = String::with_capacity(page.len());
        let mut help = "";
        for line in page.split_inclusive('\n') {
            let Some(comment) = line.strip_prefix("# ") else {
                text.push_str(line);
                continue;
            };
            match comment.trim_end().splitn(3, ' ').collect::<Vec<_>>()[..] {
                ["HELP", _, description] => help = description,
                ["TYPE", name, kind] => text.push_str(&family(name, kind, std::mem::take(&mut help))),
                _ => {}
            }
        }
        text
    }
}

fn family(name: &str, kind: &str, help: &str) -> String {
    let (suffix, kind) = match kind {
        "counter" => ("_total", kind),
        "info" => ("_info", "gauge"),
        "gauge" | "histogram" | "summary" => ("", kind),
        _ => ("", "untyped"),
    };
    format!("# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}\n")
}

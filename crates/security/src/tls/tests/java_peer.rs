//! Compares patterns and host names with Java's results for random inputs. `just test-long` runs this.

use std::process::Command;

use serde_json::Value;
use vltava_pattern::{Pattern, Re2Pattern};

use super::*;

#[test]
#[ignore = "needs a JDK, and Kafka's jars in the file that TOOLS_CLASS_PATH names"]
fn patterns_and_host_names_match_as_in_java() {
    let class_path = fs::read_to_string(std::env::var("TOOLS_CLASS_PATH").unwrap()).unwrap();
    let output = Command::new("java")
        .args([
            "-Dfile.encoding=UTF-8",
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "--add-opens=java.base/sun.security.util=ALL-UNNAMED",
        ])
        .args([
            "-cp",
            class_path.trim(),
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/security/RandomMatches.java"),
        ])
        .arg(std::env::var("CASES").as_deref().unwrap_or("5000"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let cases: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    let differences: Vec<_> = (cases.iter().map(|case| (case, ours(case))))
        .filter(|(case, ours)| case["results"] != *ours)
        .map(|(case, ours)| format!("{case}\n  ours: {ours}"))
        .collect();
    assert!(cases.iter().filter(|case| case["results"].to_string().contains("true")).count() > cases.len() / 5);
    assert!(
        differences.is_empty(),
        "{} differ:\n{}",
        differences.len(),
        differences[..differences.len().min(30)].join("\n")
    );
}

/// One result for each text, or null if the pattern is invalid.
fn ours(case: &Value) -> Value {
    let pattern = case["pattern"].as_str().unwrap();
    let texts = case["texts"].as_array().unwrap().iter().map(|text| text.as_str().unwrap());
    match case["kind"].as_str().unwrap() {
        "host" => texts.map(|host| host_name::matches(pattern, host)).collect(),
        "re2" => Re2Pattern::new(pattern, 1 << 24).map_or(Value::Null, |whole| {
            let ascii = Re2Pattern::ascii(pattern, 1 << 24).unwrap();
            texts.map(|text| if text.is_ascii() { ascii.is_match(text) } else { whole.is_match(text) }).collect()
        }),
        "java" => {
            Pattern::new(pattern).map_or(Value::Null, |pattern| texts.map(|text| pattern.is_match(text)).collect())
        }
        _ => Pattern::new(pattern).map_or(Value::Null, |pattern| {
            let replacement = pattern.replacement(case["replacement"].as_str().unwrap());
            texts.map(|text| pattern.replace_all(text, &replacement).unwrap()).collect()
        }),
    }
}

use serde_json::{Value, json};

use super::{decode, encode};

#[test]
fn a_document_is_json_that_is_valid_only_under_its_key() {
    let content = json!({"name": "ř}\n", "offset": i64::MAX});
    let bytes = encode("a.json", &content);
    assert_eq!(vltava_json::from_slice::<Value>(&bytes).unwrap()["content"], content);
    assert_eq!(decode("a.json", &bytes), Some(content));
    assert_eq!(decode::<Value>("b.json", &bytes), None);
}

#[test]
fn any_flipped_bit_or_truncation_is_detected() {
    let bytes = encode("a.json", &json!({"blocks": [{"size": 12}]}));
    for position in 0..bytes.trim_ascii_end().len() {
        assert_eq!(decode::<Value>("a.json", &bytes[..position]), None);
        for bit in 0..8 {
            let mut flipped = bytes.to_vec();
            flipped[position] ^= 1 << bit;
            assert_eq!(decode::<Value>("a.json", &flipped), None);
        }
    }
}

//! Accepts the cluster id that an imported node was formatted with.
//!
//! Before 3.7, Kafka decoded the id and stored it encoded again. That changes the last character of most ids that were
//! made up: the tutorials' `MkU3OEVBNTcwNTJENDM2Qk` is stored as `MkU3OEVBNTcwNTJENDM2Qg`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use vltava_properties::formatted;

const AS_IN_JAVA: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// An interrupted import may have moved Kafka's file without writing its own.
const FILES: [&str; 2] = ["meta.properties", "vltava-kafka/meta.properties"];

/// Replaces `cluster.id` with Kafka's spelling of it, if the node's directories have that.
pub fn keep_stored_spelling(properties: &mut BTreeMap<String, String>) {
    let Some(configured) = properties.get("cluster.id").map(|id| id.trim()) else { return };
    let respelled = AS_IN_JAVA.decode(configured).ok().and_then(|bytes| Some(AS_IN_JAVA.encode(bytes.get(..16)?)));
    let Some(respelled) = respelled.filter(|respelled| respelled != configured) else { return };
    let directories = formatted::directories(properties);
    let files = directories.iter().flat_map(|directory| FILES.map(|file| directory.join(file)));
    let mut stored = files.filter_map(|file| super::read_file(&file).ok()?.remove("cluster.id"));
    if stored.any(|id| id == respelled) {
        properties.insert("cluster.id".to_owned(), respelled);
    }
}

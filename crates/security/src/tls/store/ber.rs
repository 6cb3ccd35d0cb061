//! Rewrites BER as DER. Bouncy Castle writes PKCS12 stores with indefinite lengths and segmented strings, which Java
//! reads and the PKCS12 library does not.

const OCTET_STRING: u8 = 0x04;
const CONSTRUCTED: u8 = 0x20;
const CONTEXT_0: u8 = 0x80;
const MAX_DEPTH: usize = 32;

/// The first value in `ber` with definite lengths and whole strings. `None` if it is malformed.
pub(super) fn to_der(mut ber: &[u8]) -> Option<Vec<u8>> {
    read(&mut ber, 0).map(|(tag, content)| encode(tag, &content))
}

pub(super) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let length = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    match u8::try_from(content.len()) {
        Ok(short @ ..0x80) => [&[tag, short], content].concat(),
        _ => [&[tag, 0x80 | length.len() as u8], length, content].concat(),
    }
}

/// Takes one value, and returns its tag and its content in DER.
fn read(input: &mut &[u8], depth: usize) -> Option<(u8, Vec<u8>)> {
    let &[tag, first] = input.split_off(..2)? else { return None };
    let length = match first {
        ..0x80 => Some(usize::from(first)),
        0x80 => None,
        0x81..=0x84 => {
            Some(input.split_off(..usize::from(first - 0x80))?.iter().fold(0, |n, b| n << 8 | usize::from(*b)))
        }
        _ => return None,
    };
    if tag & CONSTRUCTED == 0 || depth == MAX_DEPTH {
        return Some((tag, input.split_off(..length?)?.to_vec()));
    }
    let mut children = Vec::new();
    if let Some(length) = length {
        let mut content = input.split_off(..length)?;
        while !content.is_empty() {
            children.push(read(&mut content, depth + 1)?);
        }
    } else {
        while !input.starts_with(&[0, 0]) {
            children.push(read(input, depth + 1)?);
        }
        *input = &input[2..];
    }
    // An implicitly tagged string looks like an explicit tag. In PKCS12 it is the third field of a sequence.
    if let [_, _, (third_tag, content)] = &mut children[..]
        && *third_tag == CONTEXT_0 | CONSTRUCTED
        && let Some(joined) = join_segments(content)
    {
        (*third_tag, *content) = (CONTEXT_0, joined);
    }
    let content: Vec<u8> = children.iter().flat_map(|(tag, content)| encode(*tag, content)).collect();
    if tag == OCTET_STRING | CONSTRUCTED {
        Some((OCTET_STRING, join_segments(&content)?))
    } else {
        Some((tag, content))
    }
}

fn join_segments(mut segments: &[u8]) -> Option<Vec<u8>> {
    let mut joined = Vec::new();
    while !segments.is_empty() {
        joined.extend(read(&mut segments, MAX_DEPTH).filter(|(tag, _)| *tag == OCTET_STRING)?.1);
    }
    Some(joined)
}

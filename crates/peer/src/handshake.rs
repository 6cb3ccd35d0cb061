//! The login of a node on a secured listener, after TLS and before the first bytes of its plane.
//!
//! ```text
//! client: PREAMBLE, Hello(SASL mechanism, or empty)
//! with SASL, alternating: client Token, server Token
//! server: Accepted, or at any point Refused(reason)
//! ```
//!
//! A message is one byte for its kind, a 32-bit big-endian length, and that many bytes.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// As the length of a Kafka frame, the first four bytes would be 1.4 GB.
pub(crate) const PREAMBLE: &[u8; 8] = b"VLTAVA-S";

/// Enough for a large OAUTHBEARER token.
const MAX_MESSAGE_BYTES: usize = 64 * 1024;

/// No `Debug`, because a token may be a password.
#[derive(PartialEq, Eq)]
pub(crate) enum Message {
    Hello(String),
    Token(Vec<u8>),
    Accepted,
    Refused(String),
}

impl Message {
    pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let invalid = |problem| io::Error::new(io::ErrorKind::InvalidData, problem);
        let kind = stream.read_u8().await?;
        let length = stream.read_u32().await? as usize;
        if length > MAX_MESSAGE_BYTES {
            return Err(invalid("a handshake message is longer than 64 KiB"));
        }
        let mut bytes = vec![0; length];
        stream.read_exact(&mut bytes).await?;
        // The text is logged, so strip control characters and limit its length.
        let text = || String::from_utf8_lossy(&bytes).chars().filter(|char| !char.is_control()).take(1000).collect();
        match kind {
            b'H' => Ok(Self::Hello(text())),
            b'T' => Ok(Self::Token(bytes)),
            b'A' => Ok(Self::Accepted),
            b'R' => Ok(Self::Refused(text())),
            _ => Err(invalid("a handshake message is of an unknown kind")),
        }
    }

    pub(crate) async fn write(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let (kind, bytes) = match self {
            Self::Hello(text) => (b'H', text.as_bytes()),
            Self::Token(token) => (b'T', token.as_slice()),
            Self::Accepted => (b'A', &[][..]),
            Self::Refused(reason) => (b'R', reason.as_bytes()),
        };
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        stream.write_all(&[&[kind][..], &length.to_be_bytes(), bytes].concat()).await?;
        stream.flush().await
    }
}

#[cfg(test)]
mod tests {
    use super::Message;

    #[tokio::test]
    async fn messages_survive_the_wire() {
        let refused = Message::Refused("no".to_owned());
        for message in [Message::Hello("PLAIN".to_owned()), Message::Token(vec![0, 255]), Message::Accepted, refused] {
            let mut bytes = Vec::new();
            message.write(&mut bytes).await.unwrap();
            assert!(Message::read(&mut bytes.as_slice()).await.unwrap() == message);
        }
    }

    #[tokio::test]
    async fn malformed_messages_are_errors() {
        for (mut bytes, expected) in [
            (&b"T\xff\xff\xff\xff"[..], "longer than 64 KiB"),
            (b"?\0\0\0\0", "unknown kind"),
            (b"T\0\0\0\x02x", "eof"),
        ] {
            let error = Message::read(&mut bytes).await.err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}

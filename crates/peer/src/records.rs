//! Connections that carry records to or from a broker whose peer listener protects less than its inter-broker listener.
//!
//! Such a connection has the inter-broker listener's TLS and SASL. Clients may have those too, so both brokers also prove
//! that they hold a key from their registrations ([`vltava_metadata::record_access`]). It reaches only the data plane and the
//! schema registry. In the messages of [`crate::handshake`]:
//!
//! ```text
//! client: PREAMBLE, then the TLS handshake if the listener has TLS
//! both:   Token(nonce)
//! server: Token(signature)
//! client: Hello(public key), Token(signature)
//! server: Accepted, Refused(reason), or Hello() to ask for the SASL login of `handshake`
//! ```

pub(crate) mod dialer;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use vltava_host::random;
use vltava_metadata::ClusterImage;
use vltava_security::NodeKey;
use vltava_types::BrokerId;

use crate::handshake::Message;
use crate::transport::Transport;

pub use dialer::{ListenerCredentials, install};

/// It precedes TLS. Its first byte begins no TLS record, no Kafka frame below 1.3 GB, and no other preamble.
pub(crate) const PREAMBLE: &[u8; 8] = b"RECORDS1";

/// This broker's key, and where it finds those of the others.
#[derive(Clone)]
pub struct Keys {
    pub own: Arc<NodeKey>,
    pub images: watch::Receiver<Arc<ClusterImage>>,
}

/// The brokers that were admitted by their key although they failed the listener's authentication, with that key.
pub type Tolerated = Arc<Mutex<BTreeMap<BrokerId, String>>>;

/// Which side signs.
#[derive(Clone, Copy)]
pub(crate) enum Side {
    Client,
    Server,
}

/// What both sides sign. It is unique to one connection and one server, so a signature is of no use anywhere else.
pub(crate) struct Challenge(Vec<u8>);

impl Challenge {
    /// Exchanges the nonces.
    pub(crate) async fn agree(connection: &mut Transport, side: Side, server_key: &str) -> io::Result<Self> {
        let own = random::bytes::<32>().to_vec();
        Message::Token(own.clone()).write(connection).await?;
        let other = read_token(connection).await?;
        if other.len() != own.len() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a nonce has the wrong length"));
        }
        let nonces = match side {
            Side::Client => [own, other],
            Side::Server => [other, own],
        };
        Ok(Self([&nonces.concat()[..], &connection.channel_binding()?[..], server_key.as_bytes()].concat()))
    }

    pub(crate) async fn answer(&self, connection: &mut Transport, side: Side, key: &NodeKey) -> io::Result<()> {
        Message::Token(key.sign(&self.signed_by(side))).write(connection).await
    }

    /// Reads the answer of `side`, and fails unless it holds `public_key`.
    pub(crate) async fn check(&self, connection: &mut Transport, side: Side, public_key: &str) -> io::Result<()> {
        if NodeKey::verify(public_key, &self.signed_by(side), &read_token(connection).await?) {
            Ok(())
        } else {
            Err(io::Error::other("the peer is not the registered broker"))
        }
    }

    fn signed_by(&self, side: Side) -> Vec<u8> {
        [&[side as u8][..], &self.0[..]].concat()
    }
}

async fn read_token(connection: &mut Transport) -> io::Result<Vec<u8>> {
    match Message::read(connection).await? {
        Message::Token(token) => Ok(token),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the peer sent an unexpected handshake message")),
    }
}

//! Accounts for what each client does, for `vltava clients`, and notices trouble that goes on.
//!
//! A request touches only its connection's [`Tally`]. The shared [`Table`] is locked when a connection opens or closes,
//! for a report, and once in each [`INTERVAL`], when it collects all tallies. [`Troubles`] are locked only for a failure.

mod fetches;
mod table;
mod tally;
mod troubles;

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_acl::{Operation, Resource, ResourceType};
use vltava_admin_messages::clients::Report;
use vltava_admin_messages::reports::Problem;
use vltava_history::Samples;
use vltava_host::{clock, events, net};
use vltava_metadata::ClusterImage;
use vltava_protocol::versions::ApiKey;
use vltava_security::Principal;
use vltava_types::ErrorCode;

use crate::Broker;
use crate::api::ConnectionInfo;
use crate::api::request::access::AccessContext;
pub(crate) use fetches::Fetches;
pub(crate) use table::Selection;
use table::{Key, Stranded, Table};
pub(crate) use tally::Tally;
use troubles::Troubles;
pub(crate) use troubles::{Closure, Kind, Trouble};

/// Rates and peaks are averages over this time.
const INTERVAL: Duration = Duration::from_secs(10);

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A longer string of a client is cut.
const MAX_TEXT_BYTES: usize = 255;

/// The clients of one broker, since its start.
#[derive(Debug)]
pub(crate) struct Clients {
    table: Mutex<Table>,
    troubles: Mutex<Troubles>,
}

/// Counts as an open connection of its client until it is dropped.
pub(crate) struct Attached<'a> {
    clients: &'a Clients,
    key: Key,
    ticket: u64,
}

impl Clients {
    pub(crate) fn new() -> Self {
        Self { table: Mutex::new(Table::new(Instant::now())), troubles: Mutex::default() }
    }

    /// All requests of a connection count for its first client id.
    pub(crate) fn attach(
        &self,
        info: &ConnectionInfo,
        principal: &Principal,
        client_id: &str,
        tally: &Arc<Tally>,
    ) -> Attached<'_> {
        let key = Key::new(principal.clone(), info.peer.ip(), client_id);
        let (key, ticket) = self.table.lock().attach(key, &info.listener, Arc::clone(tally), Instant::now());
        Attached { clients: self, key, ticket }
    }

    pub(crate) fn on_trouble(&self, trouble: Trouble, cause: &str) {
        self.note(trouble, 1, cause);
    }

    /// A client that has sent its id is listed too. It is anonymous, because `user` is only its claim.
    pub(crate) fn on_failed_login(&self, info: &ConnectionInfo, tally: &Arc<Tally>, user: Option<&str>, reason: &str) {
        let anonymous = Principal::anonymous();
        let client_id = tally.take_client_id();
        if let Some(client_id) = &client_id {
            tally.on_errors(ErrorCode::SaslAuthenticationFailed.code(), 1);
            drop(self.attach(info, &anonymous, client_id, tally));
        }
        let trouble = Trouble::new(Kind::FailedLogin, info.peer.ip()).of(&anonymous, client_id.as_deref());
        self.on_trouble(trouble.of_user(user), &format!("{reason} (listener {})", info.listener));
    }

    pub(crate) fn on_denial(&self, context: &AccessContext<'_>, operation: Operation, resource: Resource<'_>) {
        if stops_work(context.api, context.client_id.unwrap_or_default(), resource) {
            let trouble = Trouble::new(Kind::Denied, context.connection.peer.ip());
            let cause = format!("{} in {}", operation.name(), context.api.name());
            self.on_trouble(trouble.of(context.principal, context.client_id).with_resource(resource), &cause);
        }
    }

    pub(crate) fn report(&self, selection: &Selection<'_>) -> Report {
        let now = (Instant::now(), clock::now().value());
        let snapshot = self.table.lock().snapshot(selection, now);
        snapshot.into_report(selection)
    }

    pub(crate) fn sample(&self, image: &ClusterImage, samples: &mut Samples) {
        self.table.lock().sample(image, Instant::now(), samples);
    }

    pub(crate) fn notes(&self) -> Vec<Problem> {
        self.troubles.lock().notes(Instant::now())
    }

    fn note(&self, trouble: Trouble, count: u64, cause: &str) {
        let begun = self.troubles.lock().note(trouble, count, cause, Instant::now());
        begun.into_iter().for_each(events::emit);
    }
}

impl Drop for Attached<'_> {
    fn drop(&mut self) {
        self.clients.table.lock().detach(&self.key, self.ticket, Instant::now());
    }
}

/// Runs until the broker is dropped.
pub(crate) async fn sample_periodically(broker: Weak<Broker>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(broker) = broker.upgrade() else { return };
        let clients = &broker.counters.clients;
        let image = broker.image();
        clients.table.lock().forget_deleted_topics(|topic_id| image.topic(topic_id).is_some());
        let brokers = image.brokers.keys().filter(|id| image.is_live(**id)).count();
        let signs = clients.table.lock().end_interval(Instant::now(), brokers);
        for (trouble, count, cause) in signs.troubles {
            clients.note(trouble, count, &cause);
        }
        let ended = clients.troubles.lock().expire(Instant::now(), |topic| image.topic_id(topic).is_some());
        ended.into_iter().for_each(events::emit);
        for listener in &broker.config.listeners {
            let stranded = Vec::from_iter(signs.stranded.iter().filter(|it| it.listener == listener.name));
            if stranded.is_empty() {
                continue;
            }
            let advertised = &listener.advertised;
            let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, net::look_up(&advertised.host, advertised.port)).await;
            let Ok(found) = lookup else { continue };
            let found = Vec::from_iter(found.iter().flatten().map(std::net::SocketAddr::ip));
            for Stranded { trouble, lookups, .. } in stranded {
                if let Some(why) = why_unreachable(&found, trouble.address) {
                    let cause = format!("listener {} advertises {advertised}, which {why}", listener.name);
                    clients.note(trouble.clone(), *lookups, &cause);
                }
            }
        }
    }
}

/// Whether a denial keeps a producer or a consumer from its work. Tools ask for what they may not see, and go on.
fn stops_work(api: ApiKey, client_id: &str, resource: Resource<'_>) -> bool {
    use ApiKey::*;
    match api {
        Produce
        | InitProducerId
        | AddPartitionsToTxn
        | AddOffsetsToTxn
        | TxnOffsetCommit
        | Fetch
        | ShareFetch
        | OffsetCommit
        | JoinGroup
        | ConsumerGroupHeartbeat
        | ShareGroupHeartbeat
        | StreamsGroupHeartbeat => true,
        // A client without any ACL gets no further than these.
        Metadata | FindCoordinator => {
            let is_tool = client_id.starts_with("vltava") || client_id.to_ascii_lowercase().contains("admin");
            !is_tool && resource.resource_type != ResourceType::Cluster && !resource.name.starts_with('_')
        }
        _ => false,
    }
}

/// Neither cause is a fault by itself: a port may be forwarded, and clients may have another DNS server.
fn why_unreachable(advertised: &[IpAddr], client: IpAddr) -> Option<&'static str> {
    if advertised.is_empty() {
        return Some("does not resolve on this node");
    }
    (advertised.iter().all(IpAddr::is_loopback) && !client.is_loopback()).then_some("leads a client to its own host")
}

/// Cuts a client's string, and escapes what a terminal would not show as text.
pub(crate) fn printable(text: &str) -> String {
    let mut shown = String::new();
    for character in text.chars() {
        if shown.len() >= MAX_TEXT_BYTES {
            return shown + "...";
        }
        match character {
            ' '..='~' => shown.push(character),
            _ => shown.extend(character.escape_debug()),
        }
    }
    shown
}

/// A client id with `*` for all from its first digit on, because libraries number their instances: `producer-*`.
pub(crate) fn client_name(client_id: &str) -> String {
    const MAX_NAME_CHARS: usize = 64;
    let mut name: String = client_id.chars().take_while(|it| !it.is_ascii_digit()).take(MAX_NAME_CHARS).collect();
    if name.len() < client_id.len() {
        name.push('*');
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_of_clients_are_short_and_stay_text() {
        assert_eq!(printable("\u{1b}[2J\n\u{202e}\"žluť\""), r#"\u{1b}[2J\n\u{202e}"žluť""#);
        assert_eq!(printable(&"x".repeat(30_000)).len(), MAX_TEXT_BYTES + 3);
    }

    #[test]
    fn a_loopback_address_is_unreachable_only_from_another_host() {
        let loopback = IpAddr::from([127, 0, 0, 1]);
        let remote = IpAddr::from([10, 0, 0, 1]);
        assert!(why_unreachable(&[loopback], remote).is_some());
        assert!(why_unreachable(&[], loopback).is_some());
        assert_eq!(why_unreachable(&[loopback], loopback).or(why_unreachable(&[remote], remote)), None);
    }
}

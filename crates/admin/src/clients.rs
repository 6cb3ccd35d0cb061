//! Who uses the cluster: the reports of all brokers on their clients, merged.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use tokio::time::timeout;
use vltava_admin_messages::clients::MAX_REPORTED;
pub use vltava_admin_messages::clients::{CLIENTS, Client, Counts, Report, Request};
use vltava_client::{Admin, ClientError};

use crate::failures::{brokers, some_of};
use crate::rpc::{Failure, LOCAL_TIMEOUT, VERSION};

/// The most clients that get a note of their own.
const MAX_NOTED: usize = 5;

/// A client that left longer ago gets no note that it has only bootstrapped.
const RECENT_MS: i64 = 600_000;

/// The clients of a cluster.
#[derive(Debug, Default)]
pub struct Clients {
    /// The noisiest first.
    pub clients: Vec<Client>,
    /// What the list lacks or sums up, and which clients seem unable to reach the brokers.
    pub notes: Vec<String>,
    /// Why brokers are missing from it.
    pub gaps: Vec<String>,
}

/// Asks every broker once. If one cannot be reached at its advertised address, a bootstrap address may lead to it.
pub async fn list(admin: &mut Admin, topic: Option<String>) -> Result<Clients, Failure> {
    let request = &CLIENTS.request(&Request { topic });
    let listed = timeout(LOCAL_TIMEOUT, admin.client().metadata(Some(&[]), false)).await;
    let calls = listed.unwrap_or(Err(ClientError::TimedOut))?.brokers.into_iter().map(|broker| {
        let mut admin = admin.fork();
        async move {
            let response = timeout(LOCAL_TIMEOUT, admin.client().call_broker(broker.node_id, VERSION, request)).await;
            let report = match response.unwrap_or(Err(ClientError::TimedOut)) {
                Ok(response) => CLIENTS.decode::<Result<Report, Failure>>(&response.unknown_tagged_fields).flatten(),
                Err(error) => Err(Failure::retriable(format!("no answer at {}:{}: {error}", broker.host, broker.port))),
            };
            (broker.node_id, report)
        }
    });
    let mut answers = BTreeMap::from_iter(join_all(Vec::from_iter(calls)).await);
    let has_reached_all = !answers.values().any(is_unreached);
    if !has_reached_all
        && let Ok(Ok(response)) = timeout(LOCAL_TIMEOUT, admin.client().call_any(VERSION, request)).await
        && let Ok(Ok(report)) = CLIENTS.decode::<Result<Report, Failure>>(&response.unknown_tagged_fields)
    {
        answers.insert(report.node_id, Ok(report));
    }
    merge_reports(answers, has_reached_all)
}

/// Fails if no broker has a report.
pub fn merge(answers: BTreeMap<i32, Result<Report, Failure>>) -> Result<Clients, Failure> {
    let has_reached_all = !answers.values().any(is_unreached);
    merge_reports(answers, has_reached_all)
}

fn is_unreached(answer: &Result<Report, Failure>) -> bool {
    answer.as_ref().is_err_and(|failure| failure.is_retriable)
}

/// `has_reached_all` says that every broker has answered at its advertised address.
fn merge_reports(answers: BTreeMap<i32, Result<Report, Failure>>, has_reached_all: bool) -> Result<Clients, Failure> {
    let mut reports = vec![];
    let mut failures = BTreeMap::<String, Vec<i32>>::new();
    for (broker, answer) in answers {
        match answer {
            Ok(report) => reports.push(report),
            Err(failure) => failures.entry(failure.message).or_default().push(broker),
        }
    }
    let gaps = failures.iter().map(|(cause, ids)| format!("cannot list the clients of {}: {cause}", brokers(ids)));
    let gaps = Vec::from_iter(gaps);
    if reports.is_empty() {
        return Err(Failure::new(gaps.join("\n")));
    }
    let mut notes = limit_notes(&reports);
    let mut merged = BTreeMap::new();
    for client in reports.into_iter().flat_map(|report| report.clients) {
        let key = (client.user.clone(), client.address.clone(), client.client_id.clone());
        let sum = match merged.remove(&key) {
            Some(known) => add(known, client),
            None => client,
        };
        merged.insert(key, sum);
    }
    let mut clients = Vec::from_iter(merged.into_values());
    clients.sort_by(Client::by_noise);
    notes.extend(client_notes(&clients, has_reached_all));
    Ok(Clients { clients, notes, gaps })
}

/// Peaks are added too, although they may have been at different times.
fn add(mut sum: Client, client: Client) -> Client {
    if client.peak_bytes_per_second > sum.peak_bytes_per_second {
        sum.peak_at_ms = client.peak_at_ms;
    }
    sum.folded_ids = sum.folded_ids.max(client.folded_ids);
    sum.software = sum.software.or(client.software);
    sum.racks.extend(client.racks);
    sum.connections += client.connections;
    sum.total = sum.total + client.total;
    sum.per_second = sum.per_second + client.per_second;
    sum.peak_bytes_per_second += client.peak_bytes_per_second;
    sum.peak_requests_per_second += client.peak_requests_per_second;
    sum.last_seen_ms = sum.last_seen_ms.max(client.last_seen_ms);
    for (name, count) in client.errors {
        *sum.errors.entry(name).or_default() += count;
    }
    sum.writes.extend(client.writes);
    sum.reads.extend(client.reads);
    sum.has_more_topics |= client.has_more_topics;
    sum.has_looked_up |= client.has_looked_up;
    sum.is_past_bootstrap |= client.is_past_bootstrap;
    sum.advertised.extend(client.advertised);
    sum
}

fn limit_notes(reports: &[Report]) -> Vec<String> {
    let mut notes = vec![];
    if reports.iter().any(|report| report.is_restricted) {
        notes.push("only your own user's clients are shown; the others need Describe on the cluster".to_owned());
    }
    for Report { node_id, omitted, forgotten, lacks_topics, .. } in reports {
        if *omitted > 0 {
            notes.push(format!("broker {node_id} lists its {MAX_REPORTED} noisiest clients, and omits {omitted}"));
        }
        if *forgotten > 0 {
            notes.push(format!("broker {node_id} has forgotten the {forgotten} clients that disconnected first"));
        }
        if *lacks_topics {
            notes.push(format!("broker {node_id} has reached its limit of clients' topics, so some are missing"));
        }
    }
    notes
}

fn client_notes(clients: &[Client], has_reached_all: bool) -> Vec<String> {
    let name = |client: &Client| format!("\"{}\" at {}", client.client_id, client.address);
    let folded = Vec::from_iter(clients.iter().filter(|client| client.folded_ids > 0));
    let folded = (!folded.is_empty()).then(|| {
        let rows = folded.iter().map(|client| format!("{} ({} ids)", name(client), client.folded_ids));
        format!("many client ids are summed up as {}", some_of(rows))
    });
    let is_asking = |client: &Client| has_reached_all && client.is_own_tool() && client.connections > 0;
    let working = clients.iter().filter(|it| it.total.bytes_in > 0 || it.total.bytes_out > 0 || is_asking(it));
    let reached = BTreeSet::from_iter(working.flat_map(|it| it.advertised.iter().map(|to| (&it.address, to))));
    let is_reached = |it: &Client| it.advertised.iter().any(|to| reached.contains(&(&it.address, to)));
    let now_ms = clients.iter().map(|client| client.last_seen_ms).max().unwrap_or(0);
    let is_recent = |it: &Client| it.connections > 0 || now_ms.saturating_sub(it.last_seen_ms) < RECENT_MS;
    // A probe has no name, and an error is a better explanation.
    let is_suspect = |it: &Client| !it.client_id.is_empty() && !it.is_own_tool() && it.errors.is_empty();
    let mut stranded = clients
        .iter()
        .filter(|it| it.has_looked_up && !it.is_past_bootstrap && is_suspect(it) && is_recent(it) && !is_reached(it));
    let mut notes = Vec::from_iter(folded.into_iter().chain(stranded.by_ref().take(MAX_NOTED).map(|client| {
        format!(
            "client {} has only bootstrapped. If it should write or read a topic that exists, it probably cannot reach \
             {}: check advertised.listeners",
            name(client),
            some_of(&client.advertised)
        )
    })));
    let more = stranded.count();
    notes.extend((more > 0).then(|| format!("{more} more clients have only bootstrapped")));
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(clients: &[(&str, f64, bool)]) -> Result<Report, Failure> {
        let clients = clients.iter().map(|&(id, bytes_in, is_past_bootstrap)| Client {
            client_id: id.to_owned(),
            per_second: Counts { bytes_in, ..Counts::default() },
            has_looked_up: true,
            is_past_bootstrap,
            ..Client::default()
        });
        Ok(Report { clients: clients.collect(), ..Report::default() })
    }

    #[test]
    fn brokers_add_up_and_a_missing_one_is_named() {
        let first = report(&[("a", 3.0, true), ("b", 2.0, false), ("c", 0.0, false)]);
        let answers = [(1, first), (2, report(&[("b", 2.0, true)])), (3, Err(Failure::new("down")))];
        let Clients { clients, notes, gaps } = merge(answers.into()).unwrap();
        assert_eq!(Vec::from_iter(clients.iter().map(|it| it.client_id.as_str())), ["b", "a", "c"]);
        assert!(matches!(&notes[..], [note] if note.starts_with("client \"c\"")), "{notes:?}");
        assert_eq!(gaps, ["cannot list the clients of broker 3: down"]);
    }

    #[test]
    fn kafka_is_said_to_have_no_such_request() {
        let failure = merge([1, 2].map(|id| (id, Err(CLIENTS.unsupported()))).into()).unwrap_err();
        assert!(failure.message.contains("brokers 1, 2") && failure.message.contains("Apache Kafka"));
    }
}

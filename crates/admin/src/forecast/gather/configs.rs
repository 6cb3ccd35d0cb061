//! Reads the few configs that a forecast judges, and those that change.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use vltava_acl::Operation;
use vltava_client::ApiError;
use vltava_client::admin::ConfigResourceType;
use vltava_protocol::make;
use vltava_protocol::messages::DescribeConfigsRequest;
use vltava_protocol::messages::describe_configs_request::DescribeConfigsResource;

use super::{Found, Round};
use crate::failures::some_of;
use crate::forecast::facts::Facts;
use crate::forecast::levels::NAMES;
use crate::forecast::{Change, Levels};

const DESCRIBE_CONFIGS_VERSION: i16 = 4;
const TOPICS_PER_REQUEST: usize = 200;

pub async fn read(round: &Round<'_>, changes: &[Change], facts: &mut Facts) {
    let mut keys = NAMES.clone();
    let mut has_configs = false;
    for change in changes {
        if let Change::Configs { changes, .. } = change {
            keys.extend(changes.iter().map(|change| change.name.as_str()));
            has_configs = true;
        }
    }
    let keys = &keys;
    let brokers =
        if has_configs && round.rights.allow(Operation::DescribeConfigs) { facts.brokers.clone() } else { vec![] };
    let mut of_brokers = vec![];
    for id in brokers {
        of_brokers.push(async move {
            (id, describe(round, Some(id), ConfigResourceType::Broker, vec![id.to_string()], keys).await)
        });
    }
    let is_purge = changes.iter().all(|change| matches!(change, Change::Purge { .. }));
    let (topics, hidden): (Vec<_>, Vec<_>) = (facts.topics.keys().filter(|_| !is_purge).cloned())
        .partition(|name| facts.topics[name].rights.allow(Operation::DescribeConfigs));
    if !hidden.is_empty() {
        facts.gaps.push(format!("cannot read the configs of {} without DESCRIBE_CONFIGS", some_of(&hidden)));
    }
    let (of_brokers, (of_topics, gap)) =
        tokio::join!(join_all(of_brokers), describe(round, None, ConfigResourceType::Topic, topics, keys));
    facts.configs.topics = of_topics;
    facts.note(gap);
    for (id, (levels, gap)) in of_brokers {
        facts.configs.brokers.extend(levels.into_values().map(|levels| (id, levels)));
        facts.note(gap);
    }
}

/// Returns what was described, and the last failure.
async fn describe(
    round: &Round<'_>,
    broker: Option<i32>,
    kind: ConfigResourceType,
    names: Vec<String>,
    keys: &BTreeSet<&str>,
) -> (BTreeMap<String, Levels>, Found<()>) {
    let what = broker.map_or("the configs of topics".to_owned(), |id| format!("the configs of broker {id}"));
    let mut admin = round.admin.fork();
    let mut found = BTreeMap::new();
    let mut outcome = Ok(());
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let request = request(kind, names, keys);
        let response = match broker {
            Some(id) => round.within(&what, admin.client().call_broker(id, DESCRIBE_CONFIGS_VERSION, &request)).await,
            None => round.within(&what, admin.client().call_any(DESCRIBE_CONFIGS_VERSION, &request)).await,
        };
        let results = match response {
            Ok(response) => response.results,
            Err(gap) => return (found, Err(gap)),
        };
        for result in results {
            match ApiError::check(result.error_code, result.error_message.as_ref()) {
                Ok(()) => _ = found.insert(result.resource_name.to_string(), Levels::of(&result.configs)),
                Err(error) => outcome = Err(format!("cannot read {what}: {error}")),
            }
        }
    }
    (found, outcome)
}

fn request(kind: ConfigResourceType, names: &[String], keys: &BTreeSet<&str>) -> DescribeConfigsRequest {
    let resources = names.iter().map(|name| {
        make!(DescribeConfigsResource {
            resource_type: kind as i8,
            resource_name: name.as_str().into(),
            configuration_keys: Some(keys.iter().map(|key| (*key).into()).collect()),
        })
    });
    make!(DescribeConfigsRequest { resources: resources.collect(), include_synonyms: true })
}

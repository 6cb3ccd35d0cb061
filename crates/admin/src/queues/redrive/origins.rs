//! Notices that the source topic of Apache Kafka's dead letters was recreated between two runs. They name no topic id.

use std::collections::BTreeMap;

use vltava_types::TopicId;

/// Of one partition of the dead-letter topic.
pub struct Origins {
    /// Where the earlier runs have ended.
    position: i64,
    /// By name, the id that a run saw last, and the offset below which the dead letters are those of earlier topics.
    topics: BTreeMap<String, (String, i64)>,
}

impl Origins {
    /// `stored` is from [`Self::encode`].
    pub fn new(position: i64, stored: &str) -> Self {
        let entry = |word: &str| {
            let mut parts = word.split(':');
            Some((parts.next()?.to_owned(), (parts.next()?.to_owned(), parts.next()?.parse().ok()?)))
        };
        Self { position, topics: stored.split(' ').filter_map(entry).collect() }
    }

    /// The dead letters below this offset are those of an earlier topic. `id` is `None` if the topic
    /// is missing or hidden.
    pub fn recreated_at(&mut self, topic: &str, id: Option<TopicId>) -> i64 {
        let id = id.map(|id| id.to_string());
        let offset = match self.topics.get(topic) {
            Some((known, offset)) if Some(known) == id.as_ref() => return *offset,
            Some(_) => self.position,
            None => 0,
        };
        self.topics.extend(id.map(|id| (topic.to_owned(), (id, offset))));
        offset
    }

    pub fn encode(&self) -> String {
        Vec::from_iter(self.topics.iter().map(|(topic, (id, offset))| format!("{topic}:{id}:{offset}"))).join(" ")
    }
}

//! Remembers the source topics of Apache Kafka's dead letters, which name no topic id.
//!
//! A recreated topic has other records at the same offsets. So such a dead letter repeats one of an earlier run only if
//! that run has seen the same topic id.

use std::collections::BTreeMap;

use vltava_types::TopicId;

/// Of one partition of the dead-letter topic.
pub struct Origins {
    /// Where the earlier runs have ended.
    position: i64,
    /// By topic id, the offset from which the earlier runs have seen it.
    stored: BTreeMap<String, i64>,
    /// Those that this run has needed. `None` once it has forgotten them.
    kept: Option<BTreeMap<String, i64>>,
}

impl Origins {
    /// `stored` is from [`Self::encode`].
    pub fn new(position: i64, stored: &str) -> Self {
        let entry =
            |word: &str| word.split_once(':').and_then(|(id, since)| Some((id.to_owned(), since.parse().ok()?)));
        Self { position, stored: stored.split(' ').filter_map(entry).collect(), kept: Some(BTreeMap::new()) }
    }

    /// The offset from which the dead letters are handled while their topic has this id.
    pub fn since(&mut self, topic_id: TopicId) -> i64 {
        let id = topic_id.to_string();
        let since = self.stored.get(&id).copied().unwrap_or(self.position);
        if let Some(kept) = &mut self.kept {
            kept.insert(id, since);
        }
        since
    }

    /// For a dead letter that is skipped: its offset may get a record only later.
    pub fn forget(&mut self) {
        self.kept = None;
    }

    pub fn encode(&self) -> String {
        Vec::from_iter(self.kept.iter().flatten().map(|(id, since)| format!("{id}:{since}"))).join(" ")
    }
}

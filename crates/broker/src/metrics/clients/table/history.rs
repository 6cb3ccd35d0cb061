//! Samples the rates of the busiest clients, writers and readers for the history.

use tokio::time::Instant;
use vltava_admin_messages::clients::Counts;
use vltava_history::metrics::{CLIENT_BYTES_IN, CLIENT_BYTES_OUT, CLIENT_REQUESTS, READER_BYTES, WRITER_RECORDS};
use vltava_history::{Client, Samples, Subject};
use vltava_metadata::ClusterImage;

use super::{Key, Table};

impl Table {
    pub fn sample(&mut self, image: &ClusterImage, now: Instant, samples: &mut Samples) {
        self.collect(now);
        for (key, entry) in &mut self.entries {
            let Counts { bytes_in, bytes_out, requests, .. } = std::mem::take(&mut entry.usage.unsampled);
            for (metric, count) in
                [(CLIENT_BYTES_IN, bytes_in), (CLIENT_BYTES_OUT, bytes_out), (CLIENT_REQUESTS, requests)]
            {
                if count > 0 {
                    samples.push_with(metric, samples.rate(count), || Subject::client(client(key)));
                }
            }
            for (topic_id, topic) in &mut entry.topics {
                let Counts { records_in, bytes_out, .. } = std::mem::take(&mut topic.usage.unsampled);
                for (metric, count) in [(WRITER_RECORDS, records_in), (READER_BYTES, bytes_out)] {
                    if count > 0
                        && let Some(name) = image.topic_name(*topic_id)
                    {
                        samples
                            .push_with(metric, samples.rate(count), || Subject::topic(name).with_client(client(key)));
                    }
                }
            }
        }
    }
}

fn client(key: &Key) -> Client {
    Client {
        user: super::printable(key.principal.as_str()),
        address: key.address.to_string(),
        client_id: key.client_id.clone(),
    }
}

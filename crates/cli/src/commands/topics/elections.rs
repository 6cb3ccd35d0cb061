//! The part of `topics describe` about partitions without a leader.

use serde_json::json;
use vltava_admin::elections::{self, Elections, Replica};
use vltava_client::Admin;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::commands::report::{Format, Report};
use crate::console::Console;

/// Asks only if a partition has no leader. The description goes on without an answer.
pub async fn look_up(
    admin: &Admin,
    topics: &[MetadataResponseTopic],
    console: &mut Console<'_>,
) -> anyhow::Result<Elections> {
    let leaderless = elections::leaderless(topics);
    if leaderless.is_empty() {
        return Ok(Elections::new());
    }
    elections::look_up(admin.fork(), &leaderless).await.or_else(|failure| {
        console.complain(format_args!("warning: cannot ask the controller why there is no leader: {failure}"))?;
        Ok(Elections::new())
    })
}

/// What follows the table of partitions: the waits, and a table of their replicas.
pub fn sections(elections: &Elections, colours: bool) -> String {
    if elections.is_empty() {
        return String::new();
    }
    let columns = ["topic", "partition", "replica", "candidate", "verdict", "log_end_offset", "last_epoch"];
    let mut report = Report::new(&columns).with_alarm(|name, value| name == "verdict" && value != "complete");
    for ((topic, partition), election) in elections {
        for Replica { broker, candidate, verdict, log_end_offset, last_epoch, .. } in &election.replicas {
            report.push(vec![
                json!(topic),
                json!(partition),
                json!(broker),
                json!(candidate),
                json!(verdict),
                json!(log_end_offset),
                json!(last_epoch),
            ]);
        }
    }
    format!("\n{}\n\n{}", elections::summary(elections).join("\n"), report.show(Format::Table, colours))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::{Elections, json, sections};

    #[test]
    fn a_wait_with_a_limit_reads_differently_from_one_without() {
        let replicas = |verdict| {
            json!([
                {"broker": 1, "candidate": true, "verdict": verdict, "log_end_offset": 30, "last_epoch": 4},
                {"broker": 2, "candidate": true, "verdict": "not-reported"},
            ])
        };
        let elections = [
            json!({"reason": "absent-replicas", "remaining_ms": 41_200, "replicas": replicas("complete")}),
            json!({"reason": "no-complete-log", "replicas": replicas("possibly-incomplete")}),
        ];
        let elections =
            (0..).zip(elections).map(|(index, it)| (("t".to_owned(), index), serde_json::from_value(it).unwrap()));
        expect![[r#"

            no leader for t-0: a running replica is elected in 42 s, or once the absent ones return
            no leader for t-1: the election waits without a time limit, because no running replica is known to have a complete log; see `vltava doctor`

            TOPIC  PARTITION  REPLICA  CANDIDATE  VERDICT              LOG END OFFSET  LAST EPOCH
            t              0        1  yes        complete                         30           4
            t              0        2  yes        not-reported                      -           -
            t              1        1  yes        possibly-incomplete              30           4
            t              1        2  yes        not-reported                      -           -
        "#]]
        .assert_eq(&sections(&Elections::from_iter(elections), false));
    }
}

//! Applications at work on a faked cluster, and what their coordinator finds.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const PARTITIONS: usize = 2;

/// What an application and its writer do in one step.
type Behaviour = Box<dyn FnMut(&mut App, Clock)>;

#[derive(Clone, Copy)]
struct Clock {
    /// Since the application started.
    ms: i64,
    step_ms: i64,
}

/// A group with one consumer, and its topic.
#[derive(Default)]
struct App {
    group_id: String,
    client_id: String,
    is_member: bool,
    has_had_members: bool,
    is_streams: bool,
    is_inherited: bool,
    generation: u32,
    /// How old records are when they are written.
    age_ms: i64,
    logs: [Log; PARTITIONS],
    visits: Vec<Visit>,
    now_ms: i64,
}

#[derive(Default)]
struct Log {
    end: i64,
    /// The aborted or open records at the end.
    hidden: i64,
    committed: Option<i64>,
    /// The consumer's connection is the last one.
    readers: Vec<Reader>,
    /// The offsets that the log of commits has, each with the time of its first commit.
    moves: Vec<(Option<i64>, i64)>,
    is_offline: bool,
}

#[derive(Default)]
struct Cluster {
    watch: Watch,
    apps: Vec<(App, Behaviour, i64)>,
    now_ms: i64,
}

impl Clock {
    const fn is_first(self) -> bool {
        self.ms == 0
    }

    const fn every(self, period_ms: i64) -> bool {
        self.ms > 0 && self.ms / period_ms != (self.ms - self.step_ms) / period_ms
    }

    const fn records(self, per_second: i64) -> i64 {
        per_second * self.step_ms / SECOND
    }
}

impl App {
    fn consumer(&self, is_member: bool) -> Arc<Consumer> {
        let client = Client { user: String::new(), address: "10.0.0.1".to_owned(), client_id: self.client_id.clone() };
        Arc::new(Consumer { member_id: is_member.then(|| format!("m{}", self.generation)), client })
    }

    fn visit(&mut self, kind: VisitKind, index: usize) {
        let visit = Visit { kind, consumer: self.consumer(false), partition: partition(index), at_ms: self.now_ms };
        self.visits.push(visit);
    }

    /// A lag exporter asks for the offsets of this topic, and of another one with `others` partitions.
    fn export(&mut self, others: i32) {
        let client = Client { user: String::new(), address: "10.0.0.9".to_owned(), client_id: "exporter".to_owned() };
        let consumer = Arc::new(Consumer { member_id: None, client });
        let own = self.logs.iter().enumerate().map(|(index, log)| (partition(index), log.committed));
        for (partition, committed) in
            own.chain((0..others).map(|index| (Partition { topic: "wide".into(), index }, None)))
        {
            let kind = if committed.is_some() { VisitKind::FoundOffset } else { VisitKind::FoundNoOffset };
            self.visits.push(Visit { kind, consumer: Arc::clone(&consumer), partition, at_ms: self.now_ms });
        }
    }

    /// Begins at the committed offsets, or else at `reset`.
    fn connect(&mut self, reset: i64) {
        self.leave();
        for index in 0..PARTITIONS {
            let log = &mut self.logs[index];
            let offset = log.committed.unwrap_or(reset);
            let reader = Reader { is_connected: true, first_offset: offset, ..Reader::default() };
            log.readers.drain(..log.readers.len().saturating_sub(1));
            log.readers.push(Reader { run_start: offset, run_end: offset, run_started_ms: self.now_ms, ..reader });
            let kind = if log.committed.is_some() { VisitKind::FoundOffset } else { VisitKind::FoundNoOffset };
            self.visit(kind, index);
        }
    }

    fn join(&mut self, reset: i64) {
        self.connect(reset);
        self.is_member = true;
        self.has_had_members = true;
        self.generation += 1;
    }

    fn leave(&mut self) {
        self.is_member = false;
        self.logs.iter_mut().flat_map(|log| &mut log.readers).for_each(|reader| reader.is_connected = false);
    }

    fn write(&mut self, records: i64) {
        self.logs.iter_mut().for_each(|log| log.end += records);
    }

    fn reader(&mut self, index: usize) -> &mut Reader {
        self.logs[index].readers.last_mut().unwrap()
    }

    fn fetch(&mut self, index: usize) {
        self.reader(index).run_end = self.logs[index].end;
    }

    fn seek(&mut self, index: usize, offset: i64) {
        let run_started_ms = self.now_ms;
        let reader = self.reader(index);
        *reader = Reader { run_start: offset, run_end: offset, run_started_ms, is_rewind: true, ..*reader };
    }

    /// Fetches everything, and commits up to `records` more.
    fn consume(&mut self, index: usize, records: i64) {
        self.fetch(index);
        let start = self.logs[index].committed.unwrap_or(self.reader(index).first_offset);
        let log = &mut self.logs[index];
        log.committed = Some(start.saturating_add(records).min(log.end - log.hidden).max(start));
        if !self.has_had_members {
            self.visit(VisitKind::Committed, index);
        }
    }

    fn fetch_all(&mut self) {
        (0..PARTITIONS).for_each(|index| self.fetch(index));
    }

    fn consume_all(&mut self, records: i64) {
        (0..PARTITIONS).for_each(|index| self.consume(index, records));
    }

    fn observation(&mut self) -> Observation {
        let member = self.is_member.then(|| self.consumer(true));
        for log in &mut self.logs {
            if log.committed != log.moves.last().and_then(|(offset, _)| *offset) {
                log.moves.push((log.committed, self.now_ms));
            }
        }
        let known = self.logs.iter().enumerate().filter(|(_, log)| log.committed.is_some() || member.is_some());
        let partitions = known.map(|(index, log)| {
            let committed = log.committed;
            let end = log.committed.and(Some(log.end));
            let pace = log.pace(self.now_ms).filter(|_| self.is_inherited);
            (partition(index), Position { committed, end, age_ms: Some(self.age_ms), member: member.clone(), pace })
        });
        Observation {
            group_id: self.group_id.clone(),
            has_members: self.is_member,
            has_had_members: self.has_had_members,
            is_streams: self.is_streams,
            is_inherited: self.is_inherited,
            partitions: partitions.collect(),
            visits: std::mem::take(&mut self.visits),
        }
    }
}

impl Log {
    fn pace(&self, now_ms: i64) -> Option<Pace> {
        let intervals = self.moves.windows(2).rev().take(8).map(|pair| pair[1].1 - pair[0].1);
        let interval_ms = intervals.max().filter(|_| self.moves.len() > 2);
        Some(Pace { still_ms: now_ms - self.moves.last()?.1, interval_ms })
    }
}

fn partition(index: usize) -> Partition {
    Partition { topic: "t".into(), index: index as i32 }
}

impl Cluster {
    fn start(&mut self, group_id: &str, client_id: &str, behaviour: impl FnMut(&mut App, Clock) + 'static) {
        let app = App { group_id: group_id.to_owned(), client_id: client_id.to_owned(), ..App::default() };
        self.apps.push((app, Box::new(behaviour), self.now_ms));
    }

    fn move_coordinator(&mut self) {
        self.watch = Watch::default();
        self.apps.iter_mut().for_each(|(app, ..)| app.is_inherited = app.logs[0].committed.is_some());
    }

    fn step(&mut self, step_ms: i64) -> Vec<Finding> {
        for (app, behaviour, started_ms) in &mut self.apps {
            app.now_ms = self.now_ms;
            behaviour(app, Clock { ms: self.now_ms - *started_ms, step_ms });
        }
        self.now_ms += step_ms;
        let observations = self.apps.iter_mut().map(|(app, ..)| app.observation()).collect();
        let questions = self.watch.observe(observations, self.now_ms);
        let answers = self.answer(&questions);
        self.watch.learn(&questions, &answers, self.now_ms);
        self.watch.findings(self.now_ms, self.now_ms)
    }

    fn answer(&self, questions: &Questions) -> Answers {
        let partitions = questions.partitions.iter().map(|question| {
            let (app, ..) = self.apps.iter().find(|(app, ..)| app.group_id == question.group_id).unwrap();
            let log = &app.logs[question.partition.index as usize];
            let readers =
                if question.consumer.client.client_id == app.client_id { log.readers.clone() } else { vec![] };
            (!log.is_offline).then(|| Reads { readable_end: log.end - log.hidden, readers, ..Reads::default() })
        });
        let writers = questions.written_topics.iter().flat_map(|topic| {
            [("shop", 30.0), ("cron", 40.0), ("shop", 30.0)].map(|(id, records_per_second)| {
                let client = Client { user: String::new(), address: "10.0.0.2".to_owned(), client_id: id.to_owned() };
                Writer { topic: topic.to_string(), client, records_per_second }
            })
        });
        let topics = Vec::from_iter(questions.abandoned_topics.iter().map(ToString::to_string));
        Answers {
            partitions: BTreeMap::from_iter(partitions.enumerate().filter_map(|(index, reads)| Some((index, reads?)))),
            writers: writers.collect(),
            stopped_groups: self.watch.stopped_groups(&topics, self.now_ms),
            is_partial: false,
        }
    }

    /// The findings after each step of five seconds, up to a time.
    fn run(&mut self, until_ms: i64) -> Vec<Vec<Finding>> {
        Vec::from_iter((0..(until_ms - self.now_ms) / 5000).map(|_| self.step(5000)))
    }
}

/// The trouble begins at five minutes and ends at twenty. It must be the only finding, from within 160 s, which leaves
/// time for the node's round, until its end. Returns the first finding.
fn incident(mut behaviour: impl FnMut(&mut App, Clock, bool) + 'static) -> Finding {
    let mut cluster = Cluster::default();
    cluster.start("g", "app", move |app, clock| behaviour(app, clock, (5 * MINUTE..20 * MINUTE).contains(&clock.ms)));
    assert_eq!(cluster.run(5 * MINUTE).concat(), []);
    let first = cluster.run(5 * MINUTE + 160 * SECOND).concat().into_iter().next().expect("a finding in time");
    for findings in cluster.run(20 * MINUTE) {
        assert_eq!(Vec::from_iter(findings.iter().map(|it| (it.kind, &it.subject))), [(first.kind, &first.subject)]);
    }
    cluster.run(22 * MINUTE);
    assert_eq!(cluster.run(30 * MINUTE).concat(), []);
    first
}

#[track_caller]
fn assert_names(finding: &Finding, parts: &[&str]) {
    assert!(parts.iter().all(|part| finding.text.contains(part)), "{}", finding.text);
}

fn join_and_write(app: &mut App, clock: Clock) {
    if clock.is_first() {
        app.join(0);
    }
    app.write(clock.records(10));
}

#[test]
fn a_consumer_that_retries_one_record_is_stuck() {
    let finding = incident(|app, clock, is_bad| {
        join_and_write(app, clock);
        if is_bad {
            app.seek(1, 3007);
            app.fetch(1);
        } else {
            app.consume_all(i64::MAX);
        }
    });
    assert_names(
        &finding,
        &["offset 3007 of t-1", r#"member m1 (client "app" at 10.0.0.1) fetches that record again"#],
    );
    assert_eq!(
        Vec::from_iter(finding.commands.iter().map(|words| words.join(" "))),
        ["consume --partition=1 --from=3007 --max=1 t", "groups reset --topic=t:1 --to=3008 g"]
    );
    assert!(finding.fix.contains("only if the application's log names this offset"));
}

#[test]
fn a_consumer_that_keeps_crashing_between_two_polls_is_stuck() {
    for is_exported in [false, true] {
        let finding = incident(move |app, clock, is_bad| {
            join_and_write(app, clock);
            if !is_bad {
                app.is_member = true;
                app.consume_all(i64::MAX);
            } else if clock.every(30 * SECOND) {
                app.join(0);
                app.fetch_all();
                app.leave();
            }
            if is_exported && clock.every(15 * SECOND) {
                app.export(0);
            }
        });
        assert_names(
            &finding,
            &["offset 3000 of t-0", r#"client "app""#, "again and again; also stuck: t-1 at offset 3000"],
        );
    }
}

#[test]
fn a_lag_exporter_takes_no_room() {
    let mut cluster = Cluster::default();
    for index in 0..46 {
        cluster.start(&format!("g{index}"), "app", |app, clock| {
            join_and_write(app, clock);
            app.consume_all(i64::MAX);
            app.export(500);
        });
    }
    assert_eq!(cluster.run(15 * SECOND).concat(), []);
    assert_eq!(cluster.watch.groups.values().map(|group| group.partitions.len()).sum::<usize>(), 46 * PARTITIONS);
    let workers = cluster.watch.workers();
    let member = cluster.apps[0].0.consumer(false).client.clone();
    let exporter = Client { client_id: "exporter".to_owned(), ..member.clone() };
    assert!(!workers.is_relevant("g0", &exporter, VisitKind::FoundNoOffset));
    assert!(workers.is_relevant("g0", &exporter, VisitKind::FoundOffset));
    assert!(workers.is_relevant("g0", &member, VisitKind::FoundNoOffset));
    assert!(workers.is_relevant("new", &member, VisitKind::FoundNoOffset));
}

#[test]
fn groups_beyond_the_limit_are_counted() {
    let group = |group_id: &str| Observation {
        group_id: group_id.to_owned(),
        partitions: (0..MAX_PARTITIONS).map(|index| (partition(index), Position::default())).collect(),
        ..Observation::default()
    };
    let mut watch = Watch::default();
    watch.observe(vec![group("a"), group("b"), group("c")], 0);
    assert_names(&watch.findings(0, 0)[0], &["2 of its groups get no findings"]);
    watch.observe(vec![group("b")], 5000);
    assert_eq!(watch.findings(5000, 5000), []);
}

#[test]
fn a_consumer_without_offsets_that_never_gets_to_the_end_is_stuck() {
    let finding = incident(|app, clock, is_bad| {
        if clock.ms == 5 * MINUTE {
            app.write(1000);
            app.join(0);
        }
        if is_bad {
            for index in 0..PARTITIONS {
                app.seek(index, 0);
                app.reader(index).run_end = 100;
            }
        } else if app.is_member {
            app.consume_all(i64::MAX);
        }
    });
    assert_names(&finding, &["offset 0 of t-0", "again and again"]);
}

#[test]
fn a_client_that_commits_only_its_starting_point_is_named() {
    let finding = incident(|app, clock, is_bad| {
        if clock.ms == 5 * MINUTE {
            app.connect(0);
            app.consume_all(0);
        }
        if clock.ms >= 5 * MINUTE {
            app.write(clock.records(10));
            if is_bad { app.fetch_all() } else { app.consume_all(i64::MAX) }
        }
    });
    assert_eq!(finding.kind.name, "consumer-not-committing");
    assert!(finding.fix.contains("long intervals"));
}

#[test]
fn rereads_and_resumed_batch_sinks_raise_nothing() {
    for kind in REREADS_OR_RESUMES {
        for seed in 0..6 {
            let mut cluster = Cluster::default();
            cluster.start("g", "app", rereads_or_resumes(kind, Random(seed)));
            assert_eq!(cluster.run(HOUR).concat(), [], "{kind} {seed}");
        }
    }
}

#[test]
fn a_member_that_serves_only_its_other_partitions_is_stuck() {
    for goes_on_fetching in [false, true] {
        let finding = incident(move |app, clock, is_bad| {
            join_and_write(app, clock);
            app.consume(0, i64::MAX);
            if !is_bad {
                app.consume(1, i64::MAX);
            } else if goes_on_fetching {
                app.fetch(1);
            }
        });
        assert_names(&finding, &["offset 3000 of t-1", "member m1", "serves its other partitions"]);
    }
}

#[test]
fn a_member_may_be_stuck_on_its_first_record() {
    for (retries, sign) in [(true, "again and again"), (false, "serves its other partitions")] {
        let finding = incident(move |app, clock, is_bad| {
            if clock.ms == 5 * MINUTE {
                app.join(0);
                app.write(1);
                app.fetch_all();
            }
            if clock.ms >= 5 * MINUTE {
                app.write(clock.records(1));
            }
            if is_bad && retries {
                app.seek(1, 0);
                app.fetch(1);
            } else if is_bad {
                app.consume(0, i64::MAX);
            } else if app.is_member {
                app.consume_all(i64::MAX);
            }
        });
        assert_names(&finding, &["offset 0 of t-1", sign]);
    }
}

#[test]
fn a_consumer_without_offsets_that_retries_a_small_topic_at_once_is_stuck_and_lags() {
    let mut cluster = Cluster::default();
    cluster.start("g", "app", |app, clock| {
        if clock.is_first() {
            app.write(20);
            app.join(0);
        }
        (0..PARTITIONS).for_each(|index| app.seek(index, 0));
        app.fetch_all();
    });
    cluster.start("never-commits", "reader", |app, clock| {
        join_and_write(app, clock);
        app.fetch_all();
    });
    let findings = cluster.run(160 * SECOND).pop().unwrap();
    assert_eq!(findings.len(), 1);
    assert_names(&findings[0], &["group g", "offset 0 of t-0"]);
    assert_eq!(Vec::from_iter(cluster.watch.lags_without_offsets().into_values()), [40, 0]);
}

#[test]
fn a_member_is_stuck_on_its_first_record_even_if_the_leader_has_not_seen_it_fetch() {
    let mut cluster = Cluster::default();
    cluster.start("g", "app", |app, clock| {
        join_and_write(app, clock);
        app.logs[1].readers.clear();
        app.consume(0, i64::MAX);
    });
    let findings = cluster.run(160 * SECOND).pop().unwrap();
    assert_names(&findings[0], &["stuck at its first record of t-1"]);
    assert!(findings[0].commands.is_empty());
}

/// Three kinds of trouble that begin at five minutes, each with a part of its finding's text.
fn troubles() -> [(&'static str, Cluster); 3] {
    ["again and again", "serves its other partitions", "goes on reading"].map(|sign| {
        let mut cluster = Cluster::default();
        cluster.start("g", "app", move |app, clock| {
            join_and_write(app, clock);
            if app.logs[1].readers.is_empty() || app.logs[1].is_offline {
                return;
            }
            match sign {
                _ if clock.ms < 5 * MINUTE => app.consume_all(i64::MAX),
                "again and again" => {
                    if clock.every(20 * SECOND) {
                        app.seek(1, 3007);
                    }
                    app.fetch(1);
                }
                "serves its other partitions" => app.consume(0, i64::MAX),
                _ => app.fetch_all(),
            }
        });
        cluster.run(10 * MINUTE);
        (sign, cluster)
    })
}

#[track_caller]
fn assert_only(sign: &str, rounds: &[Vec<Finding>]) {
    for (round, found) in rounds.iter().enumerate() {
        assert!(found.len() == 1 && found[0].text.contains(sign), "{sign}, round {round}: {found:?}");
    }
}

#[test]
fn a_new_coordinator_names_the_same_trouble_within_two_and_a_half_minutes() {
    for (sign, mut cluster) in troubles() {
        cluster.move_coordinator();
        let mut rounds = cluster.run(10 * MINUTE + 140 * SECOND);
        rounds.retain(|found| !found.is_empty());
        rounds.extend(cluster.run(20 * MINUTE));
        assert_only(sign, &rounds);
    }
}

#[test]
fn a_finding_outlasts_the_loss_of_the_leader() {
    for (sign, mut cluster) in troubles() {
        cluster.apps[0].0.logs.iter_mut().for_each(|log| log.is_offline = true);
        assert_only(sign, &cluster.run(14 * MINUTE));
        let mut ends = vec![];
        for log in &mut cluster.apps[0].0.logs {
            log.is_offline = false;
            ends.push(std::mem::take(&mut log.readers)[0].run_end);
        }
        assert_only(sign, &cluster.run(14 * MINUTE + 20 * SECOND));
        for (log, end) in cluster.apps[0].0.logs.iter_mut().zip(ends) {
            let reader = Reader { is_connected: true, first_offset: end, run_start: end, ..Reader::default() };
            log.readers.push(Reader { run_end: end, run_started_ms: cluster.now_ms, ..reader });
        }
        assert_only(sign, &cluster.run(20 * MINUTE));
    }
}

#[test]
fn a_group_that_is_slower_than_its_writer_falls_behind() {
    for per_second in [1, 4, 8] {
        let finding = incident(move |app, clock, is_bad| {
            join_and_write(app, clock);
            app.consume_all(clock.records(if is_bad { per_second } else { 30 }));
        });
        assert_eq!(finding.kind.name, "group-falling-behind");
        assert_names(&finding, &["on t since 00:05:", r#"client "shop" at 10.0.0.2 writes 60 %"#]);
    }
}

#[test]
fn a_new_coordinator_does_not_claim_to_know_when_a_group_began_to_fall_behind() {
    let mut cluster = Cluster::default();
    cluster.start("g", "app", |app, clock| {
        join_and_write(app, clock);
        app.consume_all(clock.records(if clock.ms < 5 * MINUTE { 30 } else { 8 }));
    });
    assert!(!cluster.run(10 * MINUTE).concat()[0].text.contains("or earlier"));
    cluster.move_coordinator();
    let finding = cluster.run(15 * MINUTE).concat().remove(0);
    assert_names(&finding, &["since 00:10:", "UTC or earlier"]);
    assert!(finding.details.contains(&("writer", r#"client "shop" at 10.0.0.2"#.to_owned())));
}

#[test]
fn an_inherited_hold_outlasts_prompt_commits_and_is_then_forgotten() {
    for moved_s in [100, 120] {
        let mut cluster = Cluster::default();
        cluster.start("g", "app", |app, clock| {
            join_and_write(app, clock);
            let is_held = matches!(clock.ms / SECOND, 30..90 | 235..385 | 1800..);
            if is_held { app.fetch_all() } else { app.consume_all(i64::MAX) }
        });
        assert_eq!(cluster.run(moved_s * SECOND).concat(), []);
        cluster.move_coordinator();
        assert_eq!(cluster.run(30 * MINUTE).concat(), [], "{moved_s}");
        assert_names(&cluster.run(30 * MINUTE + 160 * SECOND).concat()[0], &["no progress for at least"]);
    }
}

#[test]
fn a_client_that_stops_committing_is_named_with_or_without_membership() {
    for is_member in [true, false] {
        let finding = incident(move |app, clock, is_bad| {
            match clock.ms {
                0 if is_member => app.join(0),
                0 => app.connect(0),
                _ => app.write(clock.records(10)),
            }
            if is_bad { app.fetch_all() } else { app.consume_all(i64::MAX) }
        });
        assert_eq!(finding.kind.name, "consumer-not-committing");
        assert_names(&finding, &[r#"client "app" at 10.0.0.1"#, "of group g goes on reading t"]);
    }
}

#[test]
fn a_client_that_has_left_is_not_blamed_for_another_with_its_id() {
    let mut cluster = Cluster::default();
    cluster.start("g", "rdkafka", |app, clock| {
        app.write(clock.records(10));
        match clock.ms / MINUTE {
            0 if clock.is_first() => app.connect(0),
            0 => app.consume_all(i64::MAX),
            // The leader forgets the closed connection, and still sees the other application's.
            minute => {
                for log in &mut app.logs {
                    let closed = Reader { run_end: log.committed.unwrap(), ..Reader::default() };
                    log.readers = vec![Reader { is_connected: true, run_end: log.end, ..Reader::default() }];
                    log.readers.extend((minute == 1).then_some(closed));
                }
            }
        }
    });
    assert_eq!(cluster.run(HOUR).concat(), []);
}

/// The former group reads 600 records of each partition. The new one begins at `start`, ten minutes later. A lag exporter
/// watches both.
fn rename(former: (&str, &str), new: (&str, &str), start: i64) -> (Cluster, Vec<Finding>) {
    let mut cluster = Cluster::default();
    cluster.start(former.0, former.1, |app, clock| {
        join_and_write(app, clock);
        if clock.ms < MINUTE {
            app.consume_all(i64::MAX)
        } else {
            app.leave()
        }
        app.export(0);
    });
    cluster.run(10 * MINUTE);
    cluster.start(new.0, new.1, move |app, clock| {
        if clock.is_first() {
            app.write(6000);
            app.join(start);
        }
        app.consume_all(i64::MAX);
        app.export(0);
    });
    let findings = cluster.run(12 * MINUTE).pop().unwrap();
    (cluster, findings)
}

#[test]
fn a_renamed_group_names_what_the_former_one_had_not_read_until_it_is_reset() {
    let (mut cluster, findings) = rename(("billing", "biller"), ("invoices", "biller"), 6000);
    assert_names(&findings[0], &["new group invoices", "10800 records", "group billing", "t-0 from 600 to 5999"]);
    assert!(!findings[0].event_text.as_ref().unwrap().contains("billing"));
    assert!(cluster.run(30 * MINUTE).iter().all(|findings| findings.len() == 1));
    cluster.apps[1].1 = Box::new(|app, _| app.logs.iter_mut().for_each(|log| log.committed = Some(600)));
    assert_eq!(cluster.run(31 * MINUTE).concat(), []);
}

#[test]
fn a_rename_needs_the_same_application_and_a_gap() {
    for (former, new, start, is_found) in [
        (("billing", "consumer-billing-1"), ("billing-v2", "consumer-billing-v2-1"), 6000, true),
        (("orders-v1", "rdkafka"), ("orders-v2", "rdkafka"), 6000, true),
        (("billing", "rdkafka"), ("search", "rdkafka"), 6000, false),
        (("billing", "biller"), ("billing-v2", "auditor"), 6000, false),
        (("billing", "biller"), ("billing-v2", "biller"), 0, false),
        (("cache-7d9f8c6b5", "cache"), ("cache-5c4b7f9d1", "cache"), 6000, false),
    ] {
        assert_eq!(rename(former, new, start).1.len(), usize::from(is_found), "{former:?} {new:?}");
    }
}

struct Random(u64);

impl Random {
    fn within(&mut self, range: std::ops::Range<i64>) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        range.start + (self.0 >> 33) as i64 % (range.end - range.start)
    }
}

const HEALTHY: [&str; 16] = [
    "steady",
    "bursts",
    "flusher",
    "sleeper",
    "cron",
    "paused",
    "backfill",
    "bulk-load",
    "replay",
    "idle",
    "aborts",
    "gaps",
    "streams",
    "connect-sink",
    "no-commits",
    "off-by-one",
];

const REREADS_OR_RESUMES: [&str; 5] = ["snapshot", "cache", "cron-off-by-one", "resumed-sink", "resumed-assigner"];

fn rereads_or_resumes(kind: &'static str, mut random: Random) -> impl FnMut(&mut App, Clock) {
    let is_sink = kind.starts_with("resumed");
    let write_ms = if is_sink { SECOND } else { [SECOND, 7 * MINUTE, 100 * HOUR][random.within(0..3) as usize] };
    move |app, clock| {
        let start = if kind == "resumed-assigner" { App::connect } else { App::join };
        if clock.is_first() {
            app.write(20);
            start(app, 0);
            if is_sink {
                app.consume_all(i64::MAX);
                start(app, 0);
            }
        }
        app.write(if clock.every(write_ms) { 3 } else { 0 });
        match kind {
            _ if is_sink && clock.every(3 * MINUTE) => app.consume_all(i64::MAX),
            _ if is_sink => app.fetch_all(),
            "cache" => {
                if clock.every(25 * SECOND) {
                    (0..PARTITIONS).for_each(|index| app.seek(index, 0));
                }
                app.fetch_all();
            }
            _ if clock.every(25 * SECOND) => {
                app.join(0);
                app.fetch_all();
                if kind == "cron-off-by-one" {
                    app.logs.iter_mut().for_each(|log| log.committed = Some(log.end - 1));
                }
            }
            _ => app.leave(),
        }
        if clock.every(15 * SECOND) {
            app.export(2);
        }
    }
}

fn healthy(kind: &'static str, mut random: Random) -> impl FnMut(&mut App, Clock) {
    let rate = random.within(1..200);
    let period_ms = random.within(2..25) * MINUTE;
    let commit_ms = random.within(1..13) * 5 * SECOND;
    move |app, clock| {
        if clock.is_first() {
            app.is_streams = kind == "streams";
            app.write(if kind == "backfill" { rate * 3000 } else { 0 });
            app.join(0);
        }
        let is_odd_period = clock.ms / period_ms % 2 == 1;
        let capacity = clock.records(5 * rate);
        if kind != "idle" && (kind != "aborts" || !is_odd_period) {
            app.logs[1].end += random.within(0..2 * clock.records(rate) + 1);
        }
        if kind != "idle" {
            app.logs[0].end += random.within(0..2 * clock.records(rate) + 1);
        }
        match kind {
            "steady" if clock.every(commit_ms) => app.consume_all(i64::MAX),
            "flusher" if clock.every(period_ms) => app.consume_all(i64::MAX),
            "steady" | "flusher" | "no-commits" => app.fetch_all(),
            "bursts" => {
                app.write(if clock.every(period_ms) { rate * 200 } else { 0 });
                app.consume_all(capacity);
            }
            "sleeper" | "cron" if clock.every(period_ms) => {
                app.join(0);
                app.consume_all(i64::MAX);
            }
            "sleeper" => app.fetch_all(),
            "cron" => app.leave(),
            "paused" if is_odd_period => {}
            // It works through one partition at a time.
            "backfill" if app.logs[0].committed < Some(app.logs[0].end - rate * 100) => app.consume(0, 2 * capacity),
            "bulk-load" => {
                let is_loading = (10 * MINUTE..20 * MINUTE).contains(&clock.ms);
                app.write(if is_loading { 2 * capacity } else { 0 });
                app.age_ms = if clock.ms >= 10 * MINUTE { 100 * HOUR } else { 0 };
                app.consume_all(capacity);
            }
            "replay" if clock.every(2 * period_ms) => {
                for index in 0..PARTITIONS {
                    app.seek(index, 0);
                    app.logs[index].committed = Some(0);
                }
            }
            "aborts" => {
                app.logs[1].hidden = if is_odd_period { 50 } else { 0 };
                app.logs[1].end += if is_odd_period && clock.every(period_ms) { 50 } else { 0 };
                app.consume_all(i64::MAX);
            }
            "gaps" => {
                app.logs[1].end += if clock.every(period_ms) { 1_000_000 } else { 0 };
                app.consume_all(i64::MAX);
            }
            "streams" | "connect-sink" if is_odd_period => app.consume(0, i64::MAX),
            "off-by-one" => {
                app.logs[1].end = 10 + clock.ms / period_ms;
                app.fetch_all();
                app.logs.iter_mut().for_each(|log| log.committed = Some((log.end - 1).max(0)));
            }
            "paused" | "replay" | "backfill" => app.consume_all(capacity),
            _ => app.consume_all(i64::MAX),
        }
    }
}

#[test]
fn a_healthy_cluster_stays_quiet_for_a_week() {
    let mut random = Random(110);
    let mut cluster = Cluster::default();
    for episode in 0..84 {
        cluster.apps.clear();
        for index in 0..6 {
            let kind = HEALTHY[(6 * episode + index) % HEALTHY.len()];
            let name = format!("{kind}-{episode}");
            cluster.start(&name, &name, healthy(kind, Random(random.within(0..1 << 30) as u64)));
        }
        let kind = REREADS_OR_RESUMES[episode % REREADS_OR_RESUMES.len()];
        let name = format!("{kind}-{episode}");
        cluster.start(&name, &name, rereads_or_resumes(kind, Random(episode as u64)));
        let step_ms = [5, 5, 10, 30][random.within(0..4) as usize] * SECOND;
        for _ in 0..2 * HOUR / step_ms {
            if random.within(0..HOUR / step_ms) == 0 {
                cluster.move_coordinator();
            }
            assert_eq!(cluster.step(step_ms), [], "in episode {episode}, with steps of {step_ms} ms");
        }
    }
}

//! Seeded histories of changes, migrations, edits of the settings, restores, failovers and kills. Each must end with
//! equal tables, a gap that names the table, or a refusal that no retry clears. One without losses must have no gap, and
//! read a table again only once for each cause. A connector that may not remove rows may end with a warning instead.

mod connector;
mod database;

use std::collections::BTreeSet;

use self::connector::Connector;
use self::database::{Database, Effect, KEYS, part};
use super::Checkpoint;
use super::position::Lsn;
use super::signal::Signal;
use super::start::{Policy, SnapshotMode};
use super::survey::ObservedPart;

const SEEDS: u64 = 2000;
const EVENTS: usize = 60;

/// From here on, each key is the first change after a restore, which even a suspected one must not skip.
const FIRST_AFTER_RESTORE: u32 = 9000;

/// In the gap for a restart of the database that cannot be told from a restore. It concerns all tables.
const UNVERIFIED: &str = "if it was restored";

const NAMES: [&str; 3] = ["orders", "items", "users"];

/// Never captured.
const STAGED: &str = "staged";

struct History {
    random: u64,
    now_ms: i64,
    database: Database,
    connector: Connector,
    /// With the connector's deliveries at that time.
    backup: Option<(Database, u64)>,
    /// Whether events may happen that remove rows without a trace in the log.
    allows_losses: bool,
    /// If a restore or a failover has undone something that was delivered: how many gaps there were before.
    lost_deliveries: Option<usize>,
    /// The table of each event after which it may have to be read again.
    causes: Vec<&'static str>,
    trace: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ending {
    Equal,
    Gap,
    Refusal,
}

#[test]
fn histories_end_with_equal_tables_or_a_named_gap() {
    let (mut usual, mut keeping): (Vec<_>, Vec<_>) = (0..SEEDS).map(History::new).partition(History::removes_rows);
    let endings: Vec<_> = usual.iter_mut().map(History::run).collect();
    let share = |ending| endings.iter().filter(|it| **it == ending).count() as f64 / endings.len() as f64;
    let [equal, gap, refusal] = [Ending::Equal, Ending::Gap, Ending::Refusal].map(share);
    assert!(equal > 0.5 && gap > 0.1 && refusal > 0.01, "{equal}, {gap}, {refusal}");
    for it in usual.iter().filter(|it| !it.allows_losses) {
        assert_eq!(it.needless(), (0, 0), "{:?} after {:?}", it.connector.gaps, it.trace);
    }
    for it in &mut keeping {
        it.run();
        assert!(it.allows_losses || it.needless() == (0, 0), "{:?} after {:?}", it.connector.gaps, it.trace);
    }
}

#[test]
fn a_gap_reaches_the_worker_together_with_its_offset() {
    let mut history = History::new(1);
    history.settle();
    let machine = &mut history.connector.run.as_mut().unwrap().machine;
    machine.checkpoint(true);
    assert_eq!(machine.checkpoint(false), None);
    machine.record_gap(&mut "a TRUNCATE of orders was left out".to_owned());
    assert_eq!([machine.checkpoint(false), machine.checkpoint(false)], [Some(Checkpoint::Cover), None]);
}

impl History {
    fn new(seed: u64) -> Self {
        let policy = Policy {
            snapshot_mode: if seed.is_multiple_of(5) { SnapshotMode::WhenNeeded } else { SnapshotMode::Initial },
            trusts_slot: false,
            is_exactly_once: seed.is_multiple_of(2),
            reports_transactions: false,
            merges_topics: false,
            removes_rows: (seed % 11 >= 3).then_some(true),
        };
        let mut history = Self {
            random: seed,
            now_ms: 0,
            database: Database::default(),
            connector: Connector::new(policy, BTreeSet::from([NAMES[0]])),
            backup: None,
            allows_losses: seed % 4 >= 2,
            lost_deliveries: None,
            causes: vec![],
            trace: vec![format!("seed {seed}")],
        };
        history.database.publication = Some(history.database.new_id());
        history.database.publishes_all = !seed.is_multiple_of(3);
        history.database.has_toast_tables = seed % 7 < 4;
        for name in &NAMES[..2] {
            let table = history.database.create(name);
            (0..4).for_each(|_| history.write(table));
        }
        history.poll(1);
        history
    }

    fn removes_rows(&self) -> bool {
        self.connector.policy.removes_rows == Some(true)
    }

    fn run(&mut self) -> Ending {
        for _ in 0..EVENTS {
            self.event();
            let steps = [0, 0, 1, 2, 4, 12][self.below(6) as usize];
            self.poll(steps);
        }
        self.database.invisible = None;
        if self.database.publication.is_none() {
            self.database.publication = Some(self.database.new_id());
        }
        self.settle();
        self.check()
    }

    /// SplitMix64.
    fn below(&mut self, end: u32) -> u32 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % u64::from(end)) as u32
    }

    fn poll(&mut self, steps: usize) {
        for _ in 0..steps {
            self.now_ms += i64::from(self.below(800));
            self.connector.step(&mut self.database, self.now_ms);
            if self.below(3) == 0 {
                self.connector.commit(&mut self.database);
            }
        }
    }

    /// Until the connector has nothing left to do, also after a survey.
    fn settle(&mut self) {
        let mut idle_since_ms = self.now_ms;
        for _ in 0..5000 {
            self.poll(1);
            let is_idle = self.connector.run.as_ref().map(|run| run.machine.offset()).is_some_and(|offset| {
                offset.progress.end == self.database.end
                    && offset.cursor.is_none()
                    && offset.signals.is_empty()
                    && offset.doubt.is_none()
                    && offset.backfills.queue.is_empty()
            });
            if !is_idle {
                idle_since_ms = self.now_ms;
            }
            if self.connector.refusal.is_some() || self.now_ms - idle_since_ms > 12_000 {
                return self.connector.commit(&mut self.database);
            }
        }
        panic!("the connector does not come to rest: {:?}", self.trace);
    }

    fn event(&mut self) {
        let name = NAMES[self.below(3) as usize];
        let kind = self.below(if self.allows_losses { 112 } else { 100 });
        self.trace.push(format!("{kind} {name}"));
        self.database.invisible = None;
        // Every migration takes room in the log, as do other databases.
        self.database.end.0 += 1;
        let has_cause = self.database.find(name).is_none() || matches!(kind, 58..68 | 70..75);
        let is_captured = self.connector.captured.contains(name);
        self.causes.extend((if is_captured { has_cause } else { matches!(kind, 75..79) }).then_some(name));
        let Some(table) = self.database.find(name) else {
            self.database.create(name);
            return;
        };
        let id = self.database.new_id();
        let Database { publishes_all, has_toast_tables, .. } = &self.database;
        let publishes_all = *publishes_all;
        let has_toast_tables = *has_toast_tables;
        let found = self.database.tables.get_mut(&table).unwrap();
        match kind {
            0..50 => self.write(table),
            50..58 => {
                let before = self.database.tables.clone();
                self.write(table);
                self.database.invisible = self
                    .database
                    .log
                    .last()
                    .filter(|_| self.database.publication.is_some())
                    .map(|it| (it.commit.transaction, before));
            }
            // `VACUUM FULL`.
            58..60 | 67 => found.replace_files(id, false),
            60..62 => self.truncate(table),
            // `ALTER ... USING` for a value.
            62..64 => {
                found.replace_files(id, false);
                found.version = id;
                found.rows.values_mut().for_each(|row| *row = (row.0 + 1, row.1 + 1));
            }
            // A wider key.
            64 => {
                found.replace_files(id, false);
                (found.version, found.key_type) = (id, id);
            }
            65..67 => {
                found.column = id;
                found.rows.values_mut().for_each(|row| row.0 += 1);
            }
            68..70 => {
                found.partitions.push(ObservedPart { link: id, was_attached: true, ..part(id) });
                found.rows.extend((kind == 68).then_some((KEYS + id, (id, id))));
            }
            70..75 => _ = self.commit(0, vec![Effect::Signal(Signal::execute(name.to_owned(), None))]),
            75..79 => {
                self.connector.captured.insert(name);
                self.stop();
            }
            79..86 => self.connector.run = None,
            86..88 => self.restart(kind == 86),
            88..92 => self.backup = Some((self.database.clone(), self.connector.deliveries)),
            92..100 => self.restore(kind.is_multiple_of(2)),
            100 => {
                let staged = self.database.create(STAGED);
                self.write(staged);
                self.poll(2);
                self.database.tables.remove(&table);
                self.database.tables.get_mut(&staged).unwrap().name = name;
                self.database.end.0 += 1;
            }
            101 => _ = self.database.tables.remove(&table),
            102 => {
                if let Some(free) = NAMES.into_iter().find(|name| self.database.find(name).is_none()) {
                    self.database.tables.get_mut(&table).unwrap().name = free;
                    self.write(table);
                }
            }
            103 => {
                self.connector.captured.remove(name);
                self.stop();
            }
            // Unlogged for a moment, perhaps just after a `TRUNCATE`.
            104..108 if publishes_all => {
                if kind == 107 {
                    self.truncate(table);
                    self.write(table);
                }
                let file = self.database.new_id();
                let found = self.database.tables.get_mut(&table).unwrap();
                found.replace_files(file, false);
                found.version = if has_toast_tables { file } else { found.version };
                found.rows.pop_first();
                found.rows.insert(KEYS + file, (id, id));
                self.database.end.0 += 1;
            }
            // A partition is truncated. In the transaction that has truncated its root, it keeps its file.
            104..110 => {
                let Some(partition) = found.partitions.last_mut() else { return };
                (partition.file, partition.was_truncated) = (id, true);
                let key = KEYS + partition.id;
                if kind.is_multiple_of(2) {
                    self.settle();
                    self.truncate(table);
                    self.commit(table, vec![Effect::Row { old: None, new: Some((key, 0, Some(0))) }]);
                }
                self.database.tables.get_mut(&table).unwrap().rows.remove(&key);
            }
            _ => {
                self.database.publication = None;
                self.write(table);
                self.poll(kind as usize % 2 * 20);
                self.database.publication = Some(self.database.new_id());
                self.database.end.0 += 1;
            }
        }
    }

    fn write(&mut self, table: u32) {
        let mut effects = Vec::new();
        for _ in 0..=self.below(4) {
            let id = self.below(KEYS);
            let other = self.below(KEYS);
            let small = self.below(1000);
            let large = self.below(1000);
            let kind = self.below(5);
            let rows = &mut self.database.tables.get_mut(&table).unwrap().rows;
            let earlier = rows.remove(&id);
            let new = match (earlier, kind) {
                (None, _) | (_, 0) => Some((id, small, Some(large))),
                (_, 1) => None,
                (_, 2 | 3) if !rows.contains_key(&other) => Some((other, small, None)),
                _ => Some((id, small, None)),
            };
            rows.extend(new.map(|(id, small, large)| (id, (small, large.unwrap_or_else(|| earlier.unwrap().1)))));
            effects.push(Effect::Row { old: earlier.map(|_| id), new });
        }
        self.commit(table, effects);
    }

    fn truncate(&mut self, table: u32) {
        let transaction = self.commit(table, vec![Effect::Truncate]);
        let found = self.database.tables.get_mut(&table).unwrap();
        found.rows.clear();
        found.replace_files(transaction, true);
    }

    fn commit(&mut self, table: u32, effects: Vec<Effect>) -> u32 {
        self.now_ms += 1;
        self.database.commit(table, effects, self.now_ms * 1000)
    }

    fn stop(&mut self) {
        self.connector.stop(&mut self.database);
    }

    /// Of the database. The worker may die with it.
    fn restart(&mut self, is_killed: bool) {
        if is_killed {
            self.connector.run = None;
        }
        self.stop();
        self.causes.extend(NAMES);
        self.now_ms += 1;
        self.database.start_us = self.now_ms * 1000;
    }

    fn restore(&mut self, is_failover: bool) {
        let Some((mut backup, deliveries)) = self.backup.take() else { return };
        if !self.allows_losses || self.below(3) == 0 {
            self.settle();
        }
        let is_harmless = deliveries == self.connector.deliveries && backup.log.len() == self.database.log.len();
        let has_same_catalog = format!("{:?}", backup.survey(&NAMES.into()).captured)
            == format!("{:?}", self.database.survey(&NAMES.into()).captured);
        if !(self.allows_losses || (is_harmless && has_same_catalog)) {
            return;
        }
        let is_killed = self.below(2) == 0;
        self.restart(is_killed);
        backup.start_us = self.database.start_us;
        self.trace.push(format!("back to {}", backup.end));
        if is_failover {
            backup.forks.push(backup.end);
        }
        self.database = backup;
        if !is_harmless {
            self.lost_deliveries.get_or_insert(self.connector.gaps.len());
        }
        // The application may go on before the connector returns.
        if let Some(table) = self.database.find(NAMES[0]).filter(|_| self.below(2) == 0) {
            let key = FIRST_AFTER_RESTORE + self.trace.len() as u32;
            self.database.tables.get_mut(&table).unwrap().rows.insert(key, (0, 0));
            self.commit(table, vec![Effect::Row { old: None, new: Some((key, 0, Some(0))) }]);
        }
        for _ in 0..self.below(3) * 10 {
            if let Some(table) = self.database.find(NAMES[0]) {
                self.write(table);
            }
        }
    }

    /// How many gaps and complete rereads have no cause, in a history without losses.
    fn needless(&self) -> (usize, usize) {
        let gaps = self
            .connector
            .gaps
            .iter()
            .filter(|gap| !gap.contains(UNVERIFIED) || self.database.start_us == 0 || self.removes_rows());
        let count = |names: &[&str], name| names.iter().filter(|it| **it == name).count();
        let rereads = NAMES.map(|name| count(&self.connector.rereads, name).saturating_sub(count(&self.causes, name)));
        (gaps.count(), rereads.iter().sum())
    }

    fn check(&mut self) -> Ending {
        if self.connector.refusal.is_some() {
            assert!(self.lost_deliveries.is_some(), "{:?} after {:?}", self.connector.refusal, self.trace);
            self.database.end = Lsn(self.database.end.0 + 10_000);
            self.poll(3);
            return Ending::Refusal;
        }
        let may_skip = self.connector.gaps.iter().any(|gap| !gap.contains("may keep undone changes"));
        if let Some(table) = self.database.find(NAMES[0]).filter(|_| !may_skip) {
            let is_captured = self.connector.captured.contains(NAMES[0]);
            for (key, _) in self.database.tables[&table].rows.range(FIRST_AFTER_RESTORE..).filter(|_| is_captured) {
                assert!(self.connector.targets[NAMES[0]].contains_key(key), "skipped {key} after {:?}", self.trace);
            }
        }
        let Self { database, connector: Connector { captured, targets, gaps, stored, .. }, trace, .. } = &*self;
        let is_unverified = |gap: &String| gap.contains(UNVERIFIED) && database.start_us != 0;
        assert_eq!(stored.as_ref().unwrap().gaps.is_some(), !gaps.is_empty(), "{trace:?}");
        if self.lost_deliveries.is_some_and(|at| gaps[at..].iter().any(is_unverified)) {
            return Ending::Gap;
        }
        let mut warnings = self.connector.warnings.clone();
        warnings.retain(|warning| self.allows_losses && warning.contains("targets missed"));
        assert!(warnings.is_empty() || !self.removes_rows(), "{warnings:?} after {trace:?}");
        for name in captured.iter().filter(|name| !warnings.iter().any(|warning| warning.contains(**name))) {
            let rows = database.find(name).into_iter().flat_map(|table| &database.tables[&table].rows);
            let mut target = targets.get(name).cloned().unwrap_or_default();
            for (id, (small, large)) in rows {
                assert_eq!(target.remove(id), Some((*small, Some(*large))), "row {id} of {name} after {trace:?}");
            }
            let is_named = gaps.iter().any(|gap| gap.contains(name) || gap.contains("a new snapshot follows"));
            assert!(target.is_empty() || is_named, "{name} keeps {target:?}, with {gaps:?} after {trace:?}");
        }
        if gaps.iter().all(is_unverified) { Ending::Equal } else { Ending::Gap }
    }
}

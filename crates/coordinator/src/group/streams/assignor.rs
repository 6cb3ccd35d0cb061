//! The sticky assignor. It takes O(n log n) time in the number of members and task copies.
//!
//! - Each task is active on one member, and the members' counts differ by at most one.
//! - Within that balance a task goes where its state is: to its last owner, to a standby, or to a process that reports
//!   state on disk.
//! - A stateful task gets its standbys on other processes, as far as there are any.
//! - The standbys of one process's tasks are spread over the others. When it leaves, balance lets each of them take over
//!   only a few tasks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::StreamsConfig;
use super::members::Member;
use super::partitioning::TaskRange;
use crate::records::streams_group::{Role, Task, Tasks};

/// How many of the least loaded processes are examined for one whose tags differ from those of a task's other copies.
const MAX_TAG_CANDIDATES: usize = 64;

/// How many of those with the best tags are examined for one with room to take the task over.
const MAX_SUCCESSOR_CANDIDATES: usize = 16;

/// A member, and the changelog positions that it has reported.
pub(super) type Assignee<'a> = (&'a Member, Option<&'a BTreeMap<Task, i64>>);

/// Returns the targets in the order of `members`.
pub(super) fn assign(
    members: &[Assignee<'_>],
    subtopologies: &BTreeMap<Arc<str>, TaskRange>,
    config: &StreamsConfig,
) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut slots = slots(members, subtopologies);
    let processes = Processes::new(members, &config.rack_tags);
    let loads = Actives::new(&processes, slots.len()).place(&mut slots);
    let copies = 1 + config.standby_replicas.min(processes.members.len() - 1);
    Standbys::new(&processes, loads, &slots, copies).place(&mut slots);

    let mut targets = vec![Tasks::new(); members.len()];
    for slot in slots {
        for (position, member) in slot.holders.into_iter().enumerate() {
            targets[member].insert(slot.task.with_role(if position == 0 { Role::Active } else { Role::Standby }));
        }
    }
    targets
}

/// One task. Members are indexes into the assignor's input.
struct Slot {
    task: Task,
    is_stateful: bool,
    last_active: Option<usize>,
    /// The members that have its state, the most recent state first.
    warm: Vec<(State, usize)>,
    /// The result: the active member, and then the standbys.
    holders: Vec<usize>,
}

/// A member's state of a task. A greater one is more recent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    OnDisk { position: i64 },
    Standby,
    Active,
}

/// In order of subtopology, so that dealing them out in turn spreads each subtopology.
fn slots(members: &[Assignee<'_>], subtopologies: &BTreeMap<Arc<str>, TaskRange>) -> Vec<Slot> {
    let mut slots = Vec::new();
    let mut ranges = BTreeMap::new();
    for (id, &TaskRange { count, is_stateful }) in subtopologies {
        let start = slots.len();
        slots.extend((0..count).map(|partition| {
            let task = Task { role: Role::Active, subtopology: Arc::clone(id), partition };
            Slot { task, is_stateful, last_active: None, warm: Vec::new(), holders: Vec::new() }
        }));
        ranges.insert(id, start..slots.len());
    }
    let index_of = |task: &Task| ranges.get(&task.subtopology)?.clone().nth(task.partition.try_into().ok()?);
    for (index, (member, positions)) in members.iter().enumerate() {
        let assigned = member
            .target
            .iter()
            .map(|task| (task, if task.role == Role::Active { State::Active } else { State::Standby }));
        let on_disk = positions.iter().copied().flatten().map(|(task, &position)| (task, State::OnDisk { position }));
        for (slot, state) in assigned.chain(on_disk).filter_map(|(task, state)| Some((index_of(task)?, state))) {
            slots[slot].warm.push((state, index));
        }
    }
    for slot in &mut slots {
        slot.warm.sort_by_key(|(state, _)| Reverse(*state));
        slot.last_active = slot.warm.first().filter(|(state, _)| *state == State::Active).map(|(_, member)| *member);
    }
    slots
}

/// The application's instances.
struct Processes<'a> {
    /// For each process.
    members: Vec<Vec<usize>>,
    /// For each process, its values of the rack tags.
    tags: Vec<Vec<Option<&'a String>>>,
    /// For each member, its process.
    of: Vec<usize>,
}

impl<'a> Processes<'a> {
    fn new(members: &[Assignee<'a>], rack_tags: &[String]) -> Self {
        let mut processes = Self { members: Vec::new(), tags: Vec::new(), of: Vec::new() };
        let mut by_id = BTreeMap::new();
        for (index, &(member, _)) in members.iter().enumerate() {
            let process = *by_id.entry(&member.metadata.process_id).or_insert(processes.members.len());
            if process == processes.members.len() {
                processes.members.push(Vec::new());
                processes.tags.push(rack_tags.iter().map(|tag| member.metadata.client_tags.get(tag)).collect());
            }
            processes.members[process].push(index);
            processes.of.push(process);
        }
        processes
    }

    /// A count for each of a process's members, as a fixed-point number.
    fn per_member(&self, process: usize, count: usize) -> u64 {
        ((count as u64) << 20) / self.members[process].len() as u64
    }

    fn has_copy(&self, process: usize, slot: &Slot) -> bool {
        slot.holders.iter().any(|holder| self.of[*holder] == process)
    }

    /// The number of tags in which a process equals one that has a copy of the task.
    fn shared_tags(&self, process: usize, slot: &Slot) -> usize {
        let is_shared = |tag: usize, value| slot.holders.iter().any(|holder| self.tags[self.of[*holder]][tag] == value);
        self.tags[process].iter().enumerate().filter(|(tag, value)| is_shared(*tag, **value)).count()
    }
}

/// The numbers of tasks on members and processes.
struct Loads<'a> {
    processes: &'a Processes<'a>,
    of_member: Vec<usize>,
    of_process: Vec<usize>,
    /// For each process, pairs of load and member.
    members_by_load: Vec<BTreeSet<(usize, usize)>>,
}

impl<'a> Loads<'a> {
    fn new(processes: &'a Processes<'a>) -> Self {
        let unloaded = |members: &Vec<usize>| members.iter().map(|member| (0, *member)).collect();
        Self {
            processes,
            of_member: vec![0; processes.of.len()],
            of_process: vec![0; processes.members.len()],
            members_by_load: processes.members.iter().map(unloaded).collect(),
        }
    }

    fn add(&mut self, member: usize) {
        let process = self.processes.of[member];
        self.members_by_load[process].remove(&(self.of_member[member], member));
        self.of_member[member] += 1;
        self.of_process[process] += 1;
        self.members_by_load[process].insert((self.of_member[member], member));
    }

    fn least_loaded_member(&self, process: usize) -> usize {
        self.members_by_load[process].first().expect("a process has a member").1
    }

    fn per_member(&self, process: usize) -> u64 {
        self.processes.per_member(process, self.of_process[process])
    }
}

/// Places the active tasks. Each member gets `quota` of them, and some get one extra task.
///
/// The extra tasks are spread over the processes in proportion to their members. Where that leaves a choice of process
/// or member, the first to need an extra task gets it, so that it goes where the state is.
struct Actives<'a> {
    processes: &'a Processes<'a>,
    loads: Loads<'a>,
    quota: usize,
    /// For each process, the extra tasks that it has yet to get in any case.
    reserved: Vec<usize>,
    /// For each process, whether it may still take one of the `unreserved` extra tasks.
    is_eligible: Vec<bool>,
    unreserved: usize,
}

impl<'a> Actives<'a> {
    fn new(processes: &'a Processes<'a>, tasks: usize) -> Self {
        let quota = tasks / processes.of.len();
        let extra = tasks % processes.of.len();
        // A process's turn for another extra task comes at the fraction of its members that already have one.
        let mut turns = Vec::new();
        for (process, members) in processes.members.iter().enumerate() {
            turns.extend((0..members.len()).map(|taken| (processes.per_member(process, taken), process)));
        }
        turns.sort_unstable();
        let (cutoff, _) = turns[extra];
        let mut reserved = vec![0; processes.members.len()];
        let mut is_eligible = vec![false; processes.members.len()];
        for (fraction, process) in turns {
            reserved[process] += usize::from(fraction < cutoff);
            is_eligible[process] |= fraction == cutoff;
        }
        let unreserved = extra - reserved.iter().sum::<usize>();
        Self { processes, loads: Loads::new(processes), quota, reserved, is_eligible, unreserved }
    }

    fn place(mut self, slots: &mut [Slot]) -> Loads<'a> {
        // Only the number of tasks that each member gives up is fixed here. The state of others decides which ones.
        let mut surplus = vec![0_usize; self.processes.of.len()];
        for owner in slots.iter().filter_map(|slot| slot.last_active) {
            if self.has_room(owner) {
                self.add(owner);
            } else {
                surplus[owner] += 1;
            }
        }
        let mut try_release = |slot: &Slot| match slot.last_active {
            Some(owner) if surplus[owner] == 0 => false,
            Some(owner) => {
                surplus[owner] -= 1;
                true
            }
            None => true,
        };

        // By partition, so that a member gives up tasks of all its subtopologies.
        let mut by_partition: Vec<&mut Slot> = slots.iter_mut().collect();
        by_partition.sort_by_key(|slot| Reverse(slot.task.partition));
        for slot in &mut by_partition {
            if let Some(member) = self.best_warm_member(slot)
                && try_release(slot)
            {
                self.add(member);
                slot.holders.push(member);
            }
        }
        for slot in by_partition {
            if slot.holders.is_empty() && !try_release(slot) {
                slot.holders.extend(slot.last_active);
            }
        }

        let levels = self.loads.of_member.iter().map(|load| *load..=self.quota);
        let mut turns: Vec<_> =
            levels.enumerate().flat_map(|(member, levels)| levels.map(move |load| (load, member))).collect();
        turns.sort_unstable();
        let mut turns = turns.into_iter().map(|(_, member)| member);
        for slot in slots.iter_mut().filter(|slot| slot.holders.is_empty()) {
            let member = turns.find(|member| self.has_room(*member)).expect("the members have room for all tasks");
            self.add(member);
            slot.holders.push(member);
        }
        self.loads
    }

    /// A member with room, in the process with the most recent state, and then with the least load.
    fn best_warm_member(&self, slot: &Slot) -> Option<usize> {
        let candidates = slot.warm.iter().filter_map(|&(state, member)| {
            let process = self.processes.of[member];
            let member = [member, self.loads.least_loaded_member(process)].into_iter().find(|it| self.has_room(*it))?;
            Some((Reverse(state), self.loads.per_member(process), member))
        });
        candidates.min().map(|(.., member)| member)
    }

    fn has_room(&self, member: usize) -> bool {
        let process = self.processes.of[member];
        let may_take_extra = self.reserved[process] > 0 || (self.is_eligible[process] && self.unreserved > 0);
        self.loads.of_member[member] < self.quota + usize::from(may_take_extra)
    }

    fn add(&mut self, member: usize) {
        let process = self.processes.of[member];
        self.loads.add(member);
        if self.loads.of_member[member] <= self.quota {
            return;
        }
        if self.reserved[process] > 0 {
            self.reserved[process] -= 1;
        } else {
            self.is_eligible[process] = false;
            self.unreserved -= 1;
        }
    }
}

/// Places the standby tasks. A load counts both roles.
struct Standbys<'a> {
    processes: &'a Processes<'a>,
    /// Of each stateful task, with the active one.
    copies: usize,
    /// The sum of all loads in the end.
    total: usize,
    loads: Loads<'a>,
    /// Pairs of load for each member and process.
    processes_by_load: BTreeSet<(u64, usize)>,
    /// For each process, its number of active tasks.
    actives: Vec<usize>,
    /// For each process, how many standbys of its active tasks each other process has.
    successors: Vec<BTreeMap<usize, usize>>,
}

impl<'a> Standbys<'a> {
    fn new(processes: &'a Processes<'a>, loads: Loads<'a>, slots: &[Slot], copies: usize) -> Self {
        Self {
            processes,
            copies,
            total: slots.iter().map(|slot| if slot.is_stateful { copies } else { 1 }).sum(),
            processes_by_load: (0..processes.members.len()).map(|it| (loads.per_member(it), it)).collect(),
            actives: loads.of_process.clone(),
            successors: vec![BTreeMap::new(); processes.members.len()],
            loads,
        }
    }

    /// Warm copies are placed first, so that cold ones do not take their room.
    fn place(&mut self, slots: &mut [Slot]) {
        let processes = self.processes;
        let copies = self.copies;
        for slot in slots.iter_mut().filter(|slot| slot.is_stateful) {
            for (_, member) in slot.warm.clone() {
                let process = processes.of[member];
                if slot.holders.len() < copies
                    && self.may_keep(process, slot)
                    && processes.shared_tags(process, slot) == 0
                {
                    self.give(slot, process);
                }
            }
        }
        for slot in slots.iter_mut().filter(|slot| slot.is_stateful) {
            while slot.holders.len() < copies {
                self.give(slot, self.best_process(slot));
            }
        }
    }

    /// A process's part of the total load, rounded down and rounded up.
    fn share(&self, process: usize) -> [usize; 2] {
        let scaled = self.total * self.processes.members[process].len();
        let members = self.processes.of.len();
        [scaled / members, scaled.div_ceil(members)]
    }

    fn may_keep(&self, process: usize, slot: &Slot) -> bool {
        let [_, share] = self.share(process);
        self.loads.of_process[process] < share && !self.processes.has_copy(process, slot)
    }

    /// Different tags count most, then state, then balance, and then room to take the task over.
    fn best_process(&self, slot: &Slot) -> usize {
        let processes = self.processes;
        let mut warm = slot.warm.iter().map(|(_, member)| processes.of[*member]).filter(|it| self.may_keep(*it, slot));
        let cold = self.processes_by_load.iter().map(|(_, it)| *it).filter(|it| !processes.has_copy(*it, slot));
        let cold = cold.take(MAX_TAG_CANDIDATES);
        let shared_tags = |process: &usize| processes.shared_tags(*process, slot);
        let counts = warm.clone().chain(cold.clone()).map(|it| shared_tags(&it));
        let fewest = counts.clone().find(|count| *count == 0).or_else(|| counts.min());
        let is_diverse = |process: &usize| Some(shared_tags(process)) == fewest;
        let cold = cold.filter(is_diverse).take(MAX_SUCCESSOR_CANDIDATES);
        let best = warm.find(is_diverse).or_else(|| cold.min_by_key(|it| self.cold_rank(*it, slot)));
        best.expect("a task has no more copies than there are processes")
    }

    /// How far a process is past its share, and its active tasks for each member if the task's active process left.
    fn cold_rank(&self, process: usize, slot: &Slot) -> (usize, u64) {
        let [share, _] = self.share(process);
        let excess = (self.loads.of_process[process] + 1).saturating_sub(share);
        let inherited = self.successors[self.processes.of[slot.holders[0]]].get(&process).unwrap_or(&0);
        (excess, self.processes.per_member(process, self.actives[process] + inherited))
    }

    fn give(&mut self, slot: &mut Slot, process: usize) {
        let processes = self.processes;
        let has_room = |member: &usize| {
            processes.of[*member] == process && self.loads.of_member[*member] < self.total.div_ceil(processes.of.len())
        };
        let warm = slot.warm.iter().map(|(_, member)| *member).find(has_room);
        let member = warm.unwrap_or_else(|| self.loads.least_loaded_member(process));
        self.processes_by_load.remove(&(self.loads.per_member(process), process));
        self.loads.add(member);
        self.processes_by_load.insert((self.loads.per_member(process), process));
        *self.successors[processes.of[slot.holders[0]]].entry(process).or_default() += 1;
        slot.holders.push(member);
    }
}

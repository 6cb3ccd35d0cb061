//! The sticky assignor. It takes O(n log n) time in the number of members and task copies.
//!
//! - Each task is active on one member, and the members' counts differ by at most one.
//! - Within that balance a task goes where its state is: to its last owner, to a standby, or to a process that reports
//!   state on disk.
//! - A stateful task gets its standbys on other processes, as far as there are any.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::StreamsConfig;
use super::members::Member;
use super::partitioning::TaskRange;
use crate::records::streams_group::{Role, Task, Tasks};

/// How many of the least loaded processes are examined for one whose tags differ from those of a task's other copies.
const MAX_TAG_CANDIDATES: usize = 64;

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
    let mut actives = Actives::new(&processes, &slots);
    actives.place(&mut slots);
    let copies = 1 + config.standby_replicas.min(processes.members.len() - 1);
    Standbys::new(&processes, actives.loads, &slots, copies).place(&mut slots);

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
    warm: Vec<usize>,
    /// The result: the active member, and then the standbys.
    holders: Vec<usize>,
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
    let mut claims = Vec::new();
    for (index, (member, positions)) in members.iter().enumerate() {
        // Assigned copies rank before state on disk, which ranks by its position.
        let assigned = member.target.iter().map(|task| (task, (Some(Reverse(task.role)), 0)));
        let on_disk = positions.iter().copied().flatten().map(|(task, position)| (task, (None, *position)));
        claims.extend(assigned.chain(on_disk).filter_map(|(task, rank)| Some((Reverse(rank), index_of(task)?, index))));
    }
    claims.sort_unstable();
    for (Reverse((role, _)), slot, member) in claims {
        if role == Some(Reverse(Role::Active)) {
            slots[slot].last_active.get_or_insert(member);
        }
        slots[slot].warm.push(member);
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

/// Places the active tasks.
struct Actives<'a> {
    processes: &'a Processes<'a>,
    /// For each member, how many it gets in the end.
    quotas: Vec<usize>,
    loads: Vec<usize>,
    /// Triples of process, load and member, for the members below their quota.
    open: BTreeSet<(usize, usize, usize)>,
}

impl<'a> Actives<'a> {
    /// The remainder of the tasks is spread over the processes, and goes first to the members that have state.
    fn new(processes: &'a Processes<'a>, slots: &[Slot]) -> Self {
        let count = processes.of.len();
        let mut claims = vec![0_usize; count];
        slots.iter().filter_map(|slot| slot.warm.first()).for_each(|member| claims[*member] += 1);
        let mut order = Vec::new();
        for (process, members) in processes.members.iter().enumerate() {
            let mut members = members.clone();
            members.sort_by_key(|member| Reverse(claims[*member]));
            let ranked = members.into_iter().enumerate();
            order.extend(
                ranked.map(|(rank, member)| (processes.per_member(process, rank), Reverse(claims[member]), member)),
            );
        }
        order.sort_unstable();
        let mut quotas = vec![slots.len() / count; count];
        order.iter().take(slots.len() % count).for_each(|(.., member)| quotas[*member] += 1);
        let open =
            (0..count).filter(|member| quotas[*member] > 0).map(|member| (processes.of[member], 0, member)).collect();
        Self { processes, quotas, loads: vec![0; count], open }
    }

    fn place(&mut self, slots: &mut [Slot]) {
        // By partition, so that a member above its quota gives up tasks of all its subtopologies.
        let mut by_partition: Vec<&mut Slot> = slots.iter_mut().collect();
        by_partition.sort_by_key(|slot| slot.task.partition);
        for slot in by_partition {
            if let Some(member) = slot.last_active.filter(|member| self.has_room(*member)) {
                self.give(slot, member);
            }
        }
        for slot in slots.iter_mut().filter(|slot| slot.holders.is_empty()) {
            if let Some(member) = slot.warm.iter().find_map(|member| self.near(*member)) {
                self.give(slot, member);
            }
        }
        let members =
            self.open.iter().map(|&(_, load, member)| (load..self.quotas[member]).map(move |load| (load, member)));
        let mut turns: Vec<(usize, usize)> = members.flatten().collect();
        turns.sort_unstable();
        for (slot, (_, member)) in slots.iter_mut().filter(|slot| slot.holders.is_empty()).zip(turns) {
            self.give(slot, member);
        }
    }

    fn has_room(&self, member: usize) -> bool {
        self.loads[member] < self.quotas[member]
    }

    /// The member itself or another one of its process, whichever has room.
    fn near(&self, member: usize) -> Option<usize> {
        let process = self.processes.of[member];
        let sibling = || self.open.range((process, 0, 0)..(process + 1, 0, 0)).next().map(|(.., sibling)| *sibling);
        self.has_room(member).then_some(member).or_else(sibling)
    }

    fn give(&mut self, slot: &mut Slot, member: usize) {
        let process = self.processes.of[member];
        self.open.remove(&(process, self.loads[member], member));
        self.loads[member] += 1;
        if self.has_room(member) {
            self.open.insert((process, self.loads[member], member));
        }
        slot.holders.push(member);
    }
}

/// Places the standby tasks. A load counts both roles.
struct Standbys<'a> {
    processes: &'a Processes<'a>,
    /// Of each stateful task, with the active one.
    copies: usize,
    /// The sum of all loads in the end.
    total: usize,
    loads: Vec<usize>,
    process_loads: Vec<usize>,
    /// Triples of process, load and member.
    members_by_load: BTreeSet<(usize, usize, usize)>,
    /// Pairs of load for each member and process.
    processes_by_load: BTreeSet<(u64, usize)>,
}

impl<'a> Standbys<'a> {
    fn new(processes: &'a Processes<'a>, loads: Vec<usize>, slots: &[Slot], copies: usize) -> Self {
        let process_loads: Vec<usize> =
            processes.members.iter().map(|members| members.iter().map(|member| loads[*member]).sum()).collect();
        Self {
            processes,
            copies,
            total: slots.iter().map(|slot| if slot.is_stateful { copies } else { 1 }).sum(),
            members_by_load: loads
                .iter()
                .enumerate()
                .map(|(member, load)| (processes.of[member], *load, member))
                .collect(),
            processes_by_load: process_loads
                .iter()
                .enumerate()
                .map(|(it, load)| (processes.per_member(it, *load), it))
                .collect(),
            loads,
            process_loads,
        }
    }

    /// Warm copies are placed first, so that cold ones do not take their room.
    fn place(&mut self, slots: &mut [Slot]) {
        let (processes, copies) = (self.processes, self.copies);
        for slot in slots.iter_mut().filter(|slot| slot.is_stateful) {
            for member in slot.warm.clone() {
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

    fn may_keep(&self, process: usize, slot: &Slot) -> bool {
        let share = (self.total * self.processes.members[process].len()).div_ceil(self.loads.len());
        self.process_loads[process] < share && !self.processes.has_copy(process, slot)
    }

    /// Different tags count most, then state, then load.
    fn best_process(&self, slot: &Slot) -> usize {
        let warm = slot.warm.iter().map(|member| self.processes.of[*member]).filter(|it| self.may_keep(*it, slot));
        let cold = self.processes_by_load.iter().map(|(_, it)| *it).filter(|it| !self.processes.has_copy(*it, slot));
        let candidates = warm.chain(cold.take(MAX_TAG_CANDIDATES));
        let shared_tags = |process: &usize| self.processes.shared_tags(*process, slot);
        let best = candidates.clone().find(|it| shared_tags(it) == 0).or_else(|| candidates.min_by_key(shared_tags));
        best.expect("a task has no more copies than there are processes")
    }

    fn give(&mut self, slot: &mut Slot, process: usize) {
        let processes = self.processes;
        let has_room = |member: &usize| {
            processes.of[*member] == process && self.loads[*member] < self.total.div_ceil(self.loads.len())
        };
        let least_loaded = self.members_by_load.range((process, 0, 0)..).next().map(|(.., member)| *member);
        let member = slot.warm.iter().copied().find(has_room).or(least_loaded).expect("a process has a member");
        self.members_by_load.remove(&(process, self.loads[member], member));
        self.processes_by_load.remove(&(processes.per_member(process, self.process_loads[process]), process));
        self.loads[member] += 1;
        self.process_loads[process] += 1;
        self.members_by_load.insert((process, self.loads[member], member));
        self.processes_by_load.insert((processes.per_member(process, self.process_loads[process]), process));
        slot.holders.push(member);
    }
}

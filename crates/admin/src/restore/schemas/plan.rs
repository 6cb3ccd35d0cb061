//! Decides which saved versions are imported under which numbers, and which become live.
//!
//! Every saved id is to resolve. A deleted topic's subject that has no live version returns as it was in the topic's last point,
//! and so do the subjects that it refers to. A subject that is in use keeps its latest version.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// A subject and a version.
pub type Name = (String, i32);

/// The registry's versions, each with its id and whether it is live.
pub type Present = BTreeMap<Name, (i32, bool)>;

/// Some subjects in one backup point, with all that they refer to.
#[derive(Default)]
pub struct Snapshot {
    /// The subjects of the deleted topics whose last point this is.
    pub own: BTreeSet<String>,
    pub versions: BTreeMap<Name, SavedVersion>,
}

pub struct SavedVersion {
    pub references: Vec<Name>,
    id: i32,
    is_live: bool,
    /// The value of its record in `_schemas`.
    value: Value,
}

#[derive(Default)]
pub struct Plan {
    /// Each follows those that it refers to.
    pub imports: Vec<Import>,
    pub undeleted: Vec<Name>,
}

/// A version under the numbers that it and its references get.
pub struct Import {
    pub name: Name,
    pub references: Vec<Name>,
    /// Of the request.
    pub body: Value,
}

impl SavedVersion {
    pub fn new(value: Value) -> Option<Self> {
        Some(Self {
            references: references(&value),
            id: integer(&value["id"])?,
            is_live: value["deleted"] != true,
            value,
        })
    }
}

impl Snapshot {
    /// The id and the schema of each version of a subject.
    pub fn texts(&self, subject: &str) -> impl Iterator<Item = (i32, &str)> {
        of(&self.versions, subject).filter_map(|(_, version)| Some((version.id, version.value["schema"].as_str()?)))
    }

    /// Keeps the versions that no newer snapshot has and what they refer to, or all if subjects may return from this one.
    pub fn keep_new(&mut self, seen: &mut BTreeSet<(Name, i32)>) {
        let new =
            self.versions.iter().filter(|(name, it)| seen.insert(((*name).clone(), it.id)) || !self.own.is_empty());
        let mut pending = Vec::from_iter(new.map(|(name, _)| name));
        let mut kept = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if kept.insert(name.clone()) {
                pending.extend(self.versions.get(name).into_iter().flat_map(|it| &it.references));
            }
        }
        self.versions.retain(|name, _| kept.contains(name));
    }
}

impl Plan {
    /// `snapshots` are newest first.
    pub fn new(snapshots: &[Snapshot], mut present: Present) -> Self {
        let mut plan = Self::default();
        for snapshot in snapshots {
            let (numbers, mut lost) = assign_numbers(snapshot, &mut present);
            snapshot.versions.keys().for_each(|name| plan.import(snapshot, name, &numbers, &mut lost));
            plan.revive(snapshot, &numbers, &mut present);
        }
        plan
    }

    fn import(&mut self, snapshot: &Snapshot, name: &Name, numbers: &BTreeMap<&Name, i32>, lost: &mut BTreeSet<&Name>) {
        if !lost.remove(name) {
            return;
        }
        let version = &snapshot.versions[name];
        version.references.iter().for_each(|reference| self.import(snapshot, reference, numbers, lost));
        let mut body = version.value.clone();
        body["version"] = numbers[name].into();
        for reference in body.get_mut("references").and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(number) = referenced(reference).and_then(|name| numbers.get(&name).copied()) {
                reference["version"] = number.into();
            }
        }
        self.imports.push(Import { name: (name.0.clone(), numbers[name]), references: references(&body), body });
    }

    fn revive(&mut self, snapshot: &Snapshot, numbers: &BTreeMap<&Name, i32>, present: &mut Present) {
        let latest = |subject: &str| of(present, subject).rfind(|(_, (_, is_live))| *is_live).map(|(name, _)| name.1);
        let saved_live =
            |subject: &str| of(&snapshot.versions, subject).filter(|(_, it)| it.is_live).map(|(name, _)| name);
        let unused = snapshot.own.iter().filter(|subject| latest(subject).is_none());
        let mut pending = Vec::from_iter(unused.flat_map(|subject| saved_live(subject)));
        let mut live = BTreeSet::new();
        while let Some(name @ (subject, _)) = pending.pop() {
            let Some(&number) = numbers.get(name) else { continue };
            if latest(subject).is_none_or(|latest| number <= latest) && live.insert((subject.clone(), number)) {
                pending.extend(&snapshot.versions[name].references);
                pending.extend(saved_live(subject).filter(|_| latest(subject).is_none()));
            }
        }
        for name in live {
            if let Some((_, is_live @ false)) = present.get_mut(&name) {
                *is_live = true;
                self.undeleted.push(name);
            }
        }
    }
}

/// Finds each saved version in `present`, or adds it there as soft-deleted. Returns their numbers, and those that were added.
/// If a number is taken, the subject's later versions move up too, so that they keep their order.
fn assign_numbers<'a>(snapshot: &'a Snapshot, present: &mut Present) -> (BTreeMap<&'a Name, i32>, BTreeSet<&'a Name>) {
    let mut numbers = BTreeMap::<&Name, i32>::new();
    let mut lost = BTreeSet::new();
    for (name @ (subject, saved), version) in &snapshot.versions {
        let previous = numbers.last_key_value().filter(|(it, _)| it.0 == *subject).map_or(0, |(_, number)| *number);
        let same = Vec::from_iter(of(present, subject).filter(|(_, (id, _))| *id == version.id).map(|(it, _)| it.1));
        let found = same.iter().find(|it| *it == saved).or_else(|| same.iter().find(|it| previous < **it)).copied();
        let number = found.unwrap_or_else(|| {
            let last = of(present, subject).next_back().map_or(0, |(it, _)| it.1);
            if previous < *saved && !present.contains_key(name) { *saved } else { last.saturating_add(1) }
        });
        if found.is_none() {
            present.insert((subject.clone(), number), (version.id, false));
            lost.insert(name);
        }
        numbers.insert(name, number);
    }
    (numbers, lost)
}

fn of<'a, T>(versions: &'a BTreeMap<Name, T>, subject: &str) -> std::collections::btree_map::Range<'a, Name, T> {
    versions.range((subject.to_owned(), i32::MIN)..=(subject.to_owned(), i32::MAX))
}

fn references(value: &Value) -> Vec<Name> {
    value["references"].as_array().into_iter().flatten().filter_map(referenced).collect()
}

fn referenced(reference: &Value) -> Option<Name> {
    Some((reference["subject"].as_str()?.to_owned(), integer(&reference["version"])?))
}

fn integer(value: &Value) -> Option<i32> {
    i32::try_from(value.as_i64()?).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `a1=5>b2` is version 1 of subject `a`, with the id 5 and a reference. Upper case is soft-deleted.
    fn parse(text: &str) -> BTreeMap<Name, SavedVersion> {
        let name = |text: &str| (text[..1].to_lowercase(), text[1..2].parse::<i32>().unwrap());
        let version = |text: &str| {
            let references = text.split('>').skip(1).map(name).map(|it| json!({ "subject": it.0, "version": it.1 }));
            let id = text[3..4].parse::<i32>().unwrap();
            let deleted = text.starts_with(char::is_uppercase);
            let value = json!({ "id": id, "deleted": deleted, "references": Vec::from_iter(references) });
            (name(text), SavedVersion::new(value).unwrap())
        };
        text.split_whitespace().map(version).collect()
    }

    /// The topics' subjects are `a` and `b`, and their last point is the first. Every interrupted run must lead to the same registry.
    fn check(points: &[&str], registry: &str, expected: &str) {
        let mut snapshots =
            Vec::from_iter(points.iter().map(|it| Snapshot { versions: parse(it), ..Snapshot::default() }));
        snapshots[0].own = ["a", "b"].map(str::to_owned).into();
        let mut seen = BTreeSet::new();
        snapshots.iter_mut().for_each(|snapshot| snapshot.keep_new(&mut seen));
        for imported in 0..6 {
            let mut registry = parse(registry);
            for is_interrupted in [true, false, false] {
                let present = registry.iter().map(|(name, it)| (name.clone(), (it.id, it.is_live))).collect();
                let plan = Plan::new(&snapshots, present);
                for Import { name, body, .. } in
                    plan.imports.into_iter().take(if is_interrupted { imported } else { 9 })
                {
                    assert_eq!(Some(name.1), integer(&body["version"]));
                    let version = SavedVersion { is_live: false, ..SavedVersion::new(body).unwrap() };
                    assert!(version.references.iter().all(|it| registry.contains_key(it)));
                    assert!(registry.insert(name, version).is_none());
                }
                for name in plan.undeleted.iter().filter(|_| !is_interrupted) {
                    registry.get_mut(name).unwrap().is_live = true;
                }
            }
            let shown = registry.iter().map(|((subject, number), it)| {
                let subject = if it.is_live { subject.clone() } else { subject.to_uppercase() };
                let references = it.references.iter().map(|(subject, number)| format!(">{subject}{number}"));
                format!("{subject}{number}={}{}", it.id, String::from_iter(references))
            });
            assert_eq!(Vec::from_iter(shown).join(" "), expected, "interrupted after {imported}");
        }
    }

    #[test]
    fn an_unused_subject_returns_as_it_was_in_the_last_point() {
        check(&["a1=1 A2=2 a3=3"], "", "a1=1 A2=2 a3=3");
        check(&["a1=1 a2=2"], "A1=1 A2=2", "a1=1 a2=2");
        check(&["b1=3", "A1=1 A2=2 b1=3", "a1=1 a2=2"], "b1=3", "A1=1 A2=2 b1=3");
        check(&["a1=1 a2=2"], "A1=9", "A1=9 a2=1 a3=2");
    }

    #[test]
    fn a_subject_in_use_keeps_its_latest_version() {
        check(&["a1=1 a2=2"], "a1=1", "a1=1 A2=2");
        check(&["a1=1 a2=2"], "a1=1 A2=2", "a1=1 A2=2");
        check(&["a1=2", "a1=1"], "a1=2", "a1=2 A2=1");
        check(&["a1=2", "a1=1"], "", "a1=2 A2=1");
        check(&["a1=2>m1 m1=1"], "m1=9", "a1=2>m2 m1=9 M2=1");
    }

    #[test]
    fn referenced_subjects_return_and_others_only_resolve() {
        check(&["a1=4>b1 b1=1 b2=2 b3=3"], "", "a1=4>b1 b1=1 b2=2 b3=3");
        check(&["a1=3>m1 m1=1 m2=2 r1=4"], "M1=1 M2=2", "a1=3>m1 m1=1 m2=2 R1=4");
        check(&["m1=1", "m1=1 r1=2>m1"], "m1=9", "m1=9 M2=1 R1=2>m2");
        check(&["a1=3>m1 m1=1 m2=2"], "M1=1 m2=2", "a1=3>m1 m1=1 m2=2");
    }
}

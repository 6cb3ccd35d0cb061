//! Decides which rows a [`Marker`](vltava_connect_api::marker::Marker) removes, from the records around its cut.

use std::collections::{HashMap, HashSet};

use vltava_connect_api::table_sink::Row;

/// A partition and an offset.
pub(super) type Place = (i32, i64);

/// Takes the records before the cut, and then those after it. It holds no key, but about 100 bytes for each row.
#[derive(Default)]
pub(super) struct StaleRows {
    /// By a row's id, the last record of the marker's table that wrote it.
    written: HashMap<u128, Written>,
    /// The hashes of the records' keys whose last change was a delete. The sink has applied that, or was told not to.
    deleted: HashMap<u128, i32>,
    /// Those of the records after the cut.
    key_forms: HashSet<u128>,
    /// Whether a row's records have changed their partition, so that an older one may have been applied last.
    pub(super) is_disordered: bool,
}

struct Written {
    place: Place,
    key: u128,
    key_form: u128,
}

impl StaleRows {
    /// `key` is a hash of the bytes of the record's key.
    pub(super) fn on_write(&mut self, row: Row, key: u128, place: Place) {
        self.deleted.remove(&key);
        self.written.insert(row.id, Written { place, key, key_form: row.key_form });
    }

    pub(super) fn on_delete(&mut self, key: u128, partition: i32) {
        self.deleted.insert(key, partition);
    }

    pub(super) fn on_write_by_other_table(&mut self, id: u128) {
        self.written.remove(&id);
    }

    pub(super) fn on_change_after_cut(&mut self, row: Row, partition: i32) {
        self.key_forms.insert(row.key_form);
        let earlier = self.written.remove(&row.id);
        self.is_disordered |= earlier.is_some_and(|earlier| earlier.place.0 != partition);
    }

    /// The records whose rows are gone. A key with other columns than the present one could select present rows.
    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        let is_stale = |it: &&Written| {
            self.deleted.get(&it.key) != Some(&it.place.0)
                && (self.key_forms.is_empty() || self.key_forms.contains(&it.key_form))
        };
        self.written.values().filter(is_stale).map(|written| written.place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each event is a letter and a row. A row from 10 on has another form of key. Returns the stale events' indexes.
    fn check(events: &str) -> Vec<i64> {
        let mut rows = StaleRows::default();
        for (event, offset) in events.split(' ').zip(0..) {
            let id: u128 = event[1..].parse().unwrap();
            let row = Row { id, key_form: id / 10, is_delete: false, is_complete: true };
            match &event[..1] {
                "w" => rows.on_write(row, id, (0, offset)),
                "d" => rows.on_delete(id, 0),
                "o" => rows.on_write_by_other_table(id),
                _ => rows.on_change_after_cut(row, 0),
            }
        }
        let mut offsets = Vec::from_iter(rows.places().map(|(_, offset)| offset));
        offsets.sort_unstable();
        offsets
    }

    #[test]
    fn only_rows_that_the_table_wrote_last_and_has_not_mentioned_since_are_stale() {
        assert_eq!(check("w1 w2 w1 a2"), [2]);
        assert_eq!(check("w1 d1 w2 d2 w2"), [4]);
        assert_eq!(check("w1 o1 o2 w2 o3"), [3]);
        assert_eq!(check("w11 w1 a2"), [1]);
    }
}

//! Finds the columns of the stream's description in the catalog, which may be several migrations newer.
//!
//! The stream has the columns' names and their order, and not their numbers. Their order alone identifies them, unless
//! columns were dropped or are not published. Known names then decide among the columns that fit a place.

use std::ops::Range;

use super::CatalogTable;
use super::known::KnownTable;
use crate::cdc::records::definition::TableName;

/// A column that the table has had.
struct Slot<'a> {
    number: i16,
    present_name: Option<&'a str>,
    names: Vec<&'a str>,
    /// Where a description can have it.
    places: Range<usize>,
}

/// For each of the `sent` names, the numbers of the columns that may have had it. `table` is `None` if it was dropped.
pub(super) fn candidates(table: Option<&CatalogTable>, known: &KnownTable, sent: &[&str]) -> Vec<Vec<i16>> {
    let slots = slots(table, known);
    let present = |(place, name): (usize, &&str)| {
        let slot = slots.iter().find(|slot| slot.present_name == Some(name) && slot.places.contains(&place))?;
        Some(vec![slot.number])
    };
    if let Some(unchanged) = sent.iter().enumerate().map(present).collect() {
        return unchanged;
    }
    let numbers = |is_wanted: &dyn Fn(&Slot<'_>) -> bool| -> Vec<i16> {
        slots.iter().filter(|slot| is_wanted(slot)).map(|slot| slot.number).collect()
    };
    let namesakes: Vec<_> = sent.iter().map(|name| numbers(&|slot| slot.names.contains(name))).collect();
    let is_taken =
        |slot: &Slot<'_>| slot.places.clone().any(|at| namesakes.get(at).is_some_and(|it| *it == [slot.number]));
    let free = numbers(&|slot| !is_taken(slot));
    let of_place = |(place, namesakes): (usize, &Vec<i16>)| {
        let named = numbers(&|slot| slot.places.contains(&place) && namesakes.contains(&slot.number));
        if !named.is_empty() {
            return named;
        }
        numbers(&|slot| {
            (slot.places.contains(&place) && free.contains(&slot.number)) || namesakes.contains(&slot.number)
        })
    };
    namesakes.iter().enumerate().map(of_place).collect()
}

/// The table under the names that the stream has sent, as far as those identify its columns.
pub(super) fn rewind(table: &CatalogTable, known: &KnownTable, name: &TableName, sent: &[&str]) -> CatalogTable {
    let mut earlier = CatalogTable { name: name.clone(), ..table.clone() };
    for (name, candidates) in sent.iter().zip(candidates(Some(table), known, sent)) {
        let column = earlier.columns.iter_mut().find(|column| candidates == [column.number]);
        if let Some(present) = column.and_then(|column| column.name.as_mut()) {
            (*name).clone_into(present);
        }
    }
    earlier
}

fn slots<'a>(table: Option<&'a CatalogTable>, known: &'a KnownTable) -> Vec<Slot<'a>> {
    let slot = |number: i16, present_name: Option<&'a str>, first_place| {
        let names = known.columns.get(&number).into_iter().flat_map(|column| column.names());
        let places = first_place..usize::from(number.unsigned_abs());
        Slot { number, present_name, names: names.chain(present_name).collect(), places }
    };
    let Some(table) = table else { return known.columns.keys().map(|number| slot(*number, None, 0)).collect() };
    let mut slots = Vec::new();
    let mut first_place = 0;
    for column in &table.columns {
        slots.push(slot(column.number, column.name.as_deref(), first_place));
        first_place += usize::from(column.is_always_sent);
    }
    slots
}

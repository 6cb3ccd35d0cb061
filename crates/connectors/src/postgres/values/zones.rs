//! Finds the times that a change of the clocks in `db.timezone` would move. The server decides, by its own rules.

use std::ops::Range;

use anyhow::Context as _;
use tokio_postgres::types::Type as Sql;

use super::calendar::Moment;
use crate::postgres::connection::Connection;

/// Converts each time to the other kind and back.
const MOVED: &str = "SELECT n FROM unnest($1, $2) WITH ORDINALITY u(t, is_instant, n) WHERE CASE WHEN is_instant \
    THEN t::timestamptz::timestamp::timestamptz <> t::timestamptz \
    ELSE t::timestamp::timestamptz::timestamp <> t::timestamp END ORDER BY n";

/// Near the ends of PostgreSQL's range, one conversion could fail the whole query. Such a time fails its own record.
const CHECKED_DAYS: Range<i64> = -2_440_000..106_760_000;

pub(crate) const SKIPPED_TIME: &str = "the clocks of db.timezone skip this local time";
pub(crate) const REPEATED_TIME: &str = "the local time of this instant occurs twice in db.timezone";

/// The indexes of the local times that the zone skips, and of the instants whose local time is read as another instant.
pub(crate) async fn moved(connection: &Connection, times: &[Moment]) -> anyhow::Result<Vec<usize>> {
    let checked: Vec<_> =
        times.iter().copied().enumerate().filter(|(_, time)| CHECKED_DAYS.contains(&time.days)).collect();
    if checked.is_empty() {
        return Ok(Vec::new());
    }
    let (texts, kinds): (Vec<_>, Vec<_>) =
        checked.iter().map(|(_, time)| (time.zoned_text(), time.is_instant())).unzip();
    let rows = connection
        .alone(connection.client.query_typed(MOVED, &[(&texts, Sql::TEXT_ARRAY), (&kinds, Sql::BOOL_ARRAY)]))
        .await;
    let rows = rows.context("cannot convert times to db.timezone")?;
    rows.iter().map(|row| Ok(checked[row.try_get::<_, i64>(0)? as usize - 1].0)).collect()
}

//! `[billing]`: the time zone of billing days.

use holdline_model::Calendar;
use holdline_routing::Schedule;

use super::rules::unknown_zone;
use crate::reader::{Table, keys, ty};

pub(super) fn read(table: &Table<'_>) -> Option<Calendar> {
    keys! { table:
        /// The IANA time zone in which a billing day starts at midnight, such as `Europe/Berlin`.
        /// It applies to `daily_limit`, to summaries by day, and to dates that select CDRs.
        time_zone: ty::string(), or("UTC".to_owned());
    }
    let calendar = Schedule::calendar(&time_zone);
    if calendar.is_none() {
        table.error("time_zone", unknown_zone(time_zone));
    }
    calendar
}

//! Tests of the encoding of everything that is stored or sent: round trips and hostile input.

mod golden;
mod hostile;
mod round_trip;
pub(crate) mod samples;

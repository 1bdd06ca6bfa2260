//! Runs a call that an application or the API controls, and one in which the switch itself is a party.
//!
//! | module | decides |
//! |---|---|
//! | `interpreter` | what a programmed call does next: ask its application, dial, wait or end |
//! | `audio` | when a verb that plays, collects digits or streams has ended |
//! | `answer` | when the switch itself answers or gives early media, for its own audio |
//! | `announcement` | when a call whose rejection is announced gets that rejection |
//! | `vacancy` | which response a request gets while no other party is connected |
//! | `orders` | whether an order of the API is accepted, and when its digits are sent |

pub(super) mod announcement;
pub(super) mod answer;
pub(super) mod audio;
pub(super) mod interpreter;
pub(super) mod orders;
pub(super) mod vacancy;
